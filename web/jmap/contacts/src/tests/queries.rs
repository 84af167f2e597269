//! Filters and sorts.

use serde_json::{Value, json};

use super::rig::Rig;

fn name(given: &str, surname: &str) -> Value {
    let components = [("given", given), ("surname", surname)];
    json!({"components": components.map(|(kind, value)| json!({"kind": kind, "value": value}))})
}

/// Creates Zoë Adler, Ann Müller, a company and a group.
async fn book() -> (Rig, Vec<String>) {
    let rig = Rig::new().await;
    let cards = vec![
        json!({
            "uid": "zoe", "name": name("Zoë", "Adler"), "created": "2020-01-01T00:00:00Z",
            "emails": {"e": {"address": "zoe@example.org", "label": "Club"}},
            "phones": {"p": {"number": "+1 (555) 010-0199"}},
        }),
        json!({
            "uid": "ann", "name": name("Ann", "Müller"), "created": "2010-01-01T00:00:00Z",
            "nicknames": {"n": {"name": "Annie"}},
            "notes": {"n": {"note": "Knows Zoe from school"}},
            "titles": {"t": {"name": "Baker"}},
        }),
        json!({
            "kind": "org", "organizations": {"o": {"name": "Bolt Ltd"}},
            "addresses": {"a": {"components": [{"kind": "locality", "value": "Oslo"}]}},
        }),
        json!({"kind": "group", "name": {"full": "choir"}, "members": {"ann": true}}),
    ];
    let ids = rig.create_all(cards).await;
    (rig, ids)
}

fn select(ids: &[String], indexes: &[usize]) -> Value {
    json!(Vec::from_iter(indexes.iter().map(|index| &ids[*index])))
}

#[tokio::test]
async fn each_condition_looks_at_its_own_properties() {
    let (rig, ids) = book().await;
    let not_person = json!({"operator": "NOT", "conditions": [{"kind": "individual"}]});
    let cases: Vec<(Value, &[usize])> = vec![
        (json!({"inAddressBook": "default"}), &[0, 1, 2, 3]),
        (json!({"inAddressBook": "other"}), &[]),
        (json!({"uid": "ann"}), &[1]),
        (json!({"hasMember": "ann"}), &[3]),
        (not_person, &[2, 3]),
        (json!({"createdBefore": "2020-01-01T00:00:00Z"}), &[1]),
        (json!({"createdAfter": "2020-01-01T00:00:00Z"}), &[0, 2, 3]),
        (json!({"updatedBefore": "2020-01-01T00:00:00Z"}), &[]),
        (json!({"text": "ZOE"}), &[0, 1]),
        (json!({"text": "baker muller"}), &[1]),
        (json!({"text": "zoe", "note": "school"}), &[1]),
        (json!({"name": "zoe"}), &[0]),
        (json!({"name": "\"ann mül\""}), &[1]),
        (json!({"name": "\"müller ann\""}), &[]),
        (json!({"name/given": "adler"}), &[]),
        (json!({"name/surname": "adler"}), &[0]),
        (json!({"nickname": "annie"}), &[1]),
        (json!({"organization": "bolt"}), &[2]),
        (json!({"email": "club @example"}), &[0]),
        (json!({"phone": "5550100"}), &[0]),
        (json!({"address": "oslo"}), &[2]),
    ];
    for (filter, expected) in cases {
        let found = rig.query(json!({"filter": filter})).await;
        assert_eq!(found, select(&ids, expected), "{filter}");
    }
    for (filter, error) in [
        (json!({"colour": "red"}), "unsupportedFilter"),
        (json!({"text": "a ".repeat(300)}), "unsupportedFilter"),
        (json!({"text": 5}), "invalidArguments"),
        (json!({"createdAfter": "soon"}), "invalidArguments"),
    ] {
        assert_eq!(rig.query(json!({"filter": filter})).await, error);
    }
}

#[tokio::test]
async fn results_are_sorted_and_paged() {
    let (rig, ids) = book().await;
    let by_name = json!([{"property": "name"}]);
    let by_surname = json!([{"property": "name/surname", "isAscending": false}]);
    let cases: Vec<(Value, &[usize])> = vec![
        (json!({"sort": by_name}), &[1, 2, 3, 0]),
        (json!({"sort": by_surname}), &[1, 0, 2, 3]),
        (json!({"sort": [{"property": "created"}]}), &[1, 0, 2, 3]),
        (json!({"sort": by_name, "position": -1}), &[0]),
        (json!({"anchor": ids[1], "limit": 2}), &[1, 2]),
    ];
    for (query, expected) in cases {
        let found = rig.query(query.clone()).await;
        assert_eq!(found, select(&ids, expected), "{query}");
    }
    let by_age = json!({"sort": [{"property": "age"}]});
    assert_eq!(rig.query(by_age).await, "unsupportedSort");
}

#[tokio::test]
async fn query_changes_move_add_and_remove_results() {
    let (rig, ids) = book().await;
    let mut query = json!({"sort": [{"property": "name"}]});
    let before = rig.call("ContactCard/query", query.clone()).await;
    let set = json!({"update": {&ids[0]: {"name": name("Abe", "Adler")}}, "destroy": [ids[2]]});
    rig.set(set).await;
    let new = rig.create(json!({"name": {"full": "Bea"}})).await;
    let results = json!([ids[0], ids[1], new, ids[3]]);
    assert_eq!(rig.query(query.clone()).await, results);

    query["sinceQueryState"] = before["queryState"].clone();
    let changes = rig.call("ContactCard/queryChanges", query.clone()).await;
    let mut removed = [&ids[0], &ids[2]];
    removed.sort();
    assert_eq!(changes["removed"], json!(removed));
    let added = json!([{"id": ids[0], "index": 0}, {"id": new, "index": 2}]);
    assert_eq!(changes["added"], added);
    query["maxChanges"] = json!(3);
    let changes = rig.call("ContactCard/queryChanges", query).await;
    assert_eq!(changes["type"], "tooManyChanges");
}
