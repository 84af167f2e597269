//! Searches in the user's own domain.

use mailrook_store_api::meta::PolicySubject;
use mailrook_test_jmap::address;
use serde_json::json;

use super::rig::Rig;

#[tokio::test]
async fn search_ignores_case_accents_and_word_order() {
    let rig = Rig::new().await;
    rig.add_named("jm@a.test", "Jörg  Müller-Straße\r\n").await;
    rig.add_named("blank@a.test", " ").await;
    for text in ["jorg", "MÜLLER", "mu\u{308}l", "strasse, jö", "jm@", " jm müller "] {
        assert_eq!(rig.search(text).await, ["Jörg Müller-Straße"], "{text}");
    }
    assert!(rig.search("jorg meier").await.is_empty());
    assert_eq!(rig.search("blank").await, ["blank@a.test"]);
    assert!(rig.query(json!({"filter": {"name": "jm"}})).await.is_empty());
    assert!(rig.query(json!({"filter": {"email": "jorg"}})).await.is_empty());
}

#[tokio::test]
async fn best_matches_come_first() {
    let rig = Rig::new().await;
    rig.add_named("x1@a.test", "Adam Hannes").await;
    rig.add_named("x2@a.test", "Beth Annis").await;
    rig.add_named("ann@a.test", "Zoe Smith").await;
    rig.add_named("joann@a.test", "Anne Joy").await;
    let ranked = ["Anne Joy", "Zoe Smith", "Beth Annis", "Adam Hannes"];
    assert_eq!(rig.search("ann").await, ranked);
    assert_eq!(rig.search("ann@a.test").await, ["Zoe Smith", "Anne Joy"]);

    let sort = json!([{"property": "email", "isAscending": false}]);
    let page = json!({"filter": {"text": "ann"}, "sort": sort, "position": 1, "limit": 2});
    assert_eq!(rig.query(page).await, ["Adam Hannes", "Anne Joy"]);
    let by_type = rig.try_call("Principal/query", json!({"sort": [{"property": "type"}]}));
    assert_eq!(by_type.await.unwrap_err(), "unsupportedSort");
}

#[tokio::test]
async fn groups_are_listed_and_personal_aliases_are_not() {
    let rig = Rig::new().await;
    rig.add("bob@a.test").await;
    let both = ["alice@a.test", "bob@a.test"];
    rig.add_alias("all@a.test", &both).await;
    rig.add_alias("nickname@a.test", &["bob@a.test"]).await;
    rig.add_alias("forward@a.test", &["bob@a.test", "bob@elsewhere.test"]).await;
    rig.add_alias("all@b.test", &both).await;
    for (alias, name, is_group) in [("Sales@a.test", "Sales", true), ("b@a.test", "Bob", false)] {
        rig.add_alias(alias, &["bob@a.test"]).await;
        rig.link(PolicySubject::Alias(address(alias)), name, is_group).await;
    }
    let groups = rig.query(json!({"filter": {"type": "group"}})).await;
    assert_eq!(groups, ["all@a.test", "Sales"]);
    let others = json!({"operator": "NOT", "conditions": [{"type": "group"}]});
    assert_eq!(rig.query(json!({"filter": others})).await, both);
    assert!(rig.query(json!({"filter": {"timeZone": "UTC"}})).await.is_empty());
}

#[tokio::test]
async fn expensive_filters_are_refused() {
    let rig = Rig::new().await;
    let many = vec![json!({}); 40];
    for filter in [
        json!({"text": "a ".repeat(40)}),
        json!({"operator": "OR", "conditions": many}),
        json!({"accountIds": vec!["a1"; 1_001]}),
    ] {
        let refused = rig.try_call("Principal/query", json!({"filter": filter})).await;
        assert_eq!(refused.unwrap_err(), "unsupportedFilter");
    }
}
