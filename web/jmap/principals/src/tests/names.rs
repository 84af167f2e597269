//! Display names that administrators and users set.

use std::time::Duration;

use mailrook_directory::display_name::DisplayName;
use mailrook_store_api::meta::PolicySubject;
use serde_json::{Value, json};

use super::rig::{Rig, id_of};

async fn rename(rig: &Rig, id: &str, name: Value) -> Value {
    let set = json!({"update": {id: {"name": name}}});
    rig.try_call("Principal/set", set).await.unwrap()
}

#[tokio::test]
async fn colleague_is_found_by_the_display_name_unless_ldap_has_one() {
    let rig = Rig::new().await;
    let name = DisplayName::sanitize("Robert Müller");
    for record in [
        rig.add("bob@a.test").await,
        rig.add_named("carol@a.test", "Carol King").await,
        rig.add("bob@b.test").await,
    ] {
        rig.change_policies(vec![DisplayName::change(record.id, name.as_ref())]).await;
    }
    assert_eq!(rig.search("muller").await, ["Robert Müller"]);
    assert_eq!(rig.search("carol").await, ["Carol King"]);
    assert_eq!(rig.search("bob@b.test").await, ["bob@b.test"]);
}

#[tokio::test(start_paused = true)]
async fn user_sets_and_removes_the_own_name() {
    let rig = Rig::new().await;
    let own = id_of(&rig.alice).to_string();
    let set = rename(&rig, &own, json!(" Alice  Berg")).await;
    assert_eq!(set["updated"][&own], json!({"name": "Alice Berg"}));
    assert_ne!(set["newState"], set["oldState"]);
    assert_eq!(rig.names(json!([own])).await, ["Alice Berg"]);
    tokio::time::advance(Duration::from_secs(2)).await;
    assert_eq!(rig.search("berg").await, ["Alice Berg"]);

    rig.turn_lookup_off();
    assert_eq!(rig.names(json!(null)).await, ["Alice Berg"]);
    rename(&rig, &own, json!("")).await;
    assert_eq!(rig.names(json!([own])).await, ["alice@a.test"]);
}

#[tokio::test]
async fn name_is_refused_if_invalid_foreign_or_synced() {
    let rig = Rig::new().await;
    let own = id_of(&rig.alice).to_string();
    let bob = id_of(&rig.add("bob@a.test").await).to_string();
    let refusal = async |id: &str, name: Value| {
        rename(&rig, id, name).await["notUpdated"][id]["type"].clone()
    };
    for name in [json!("A\r\nBcc: x"), json!("a".repeat(257)), json!(7)] {
        assert_eq!(refusal(&own, name).await, "invalidProperties");
    }
    assert_eq!(refusal(&bob, json!("B")).await, "forbidden");
    let alice = PolicySubject::Account(rig.alice.id);
    rig.link(alice, "Alice Berg", false).await;
    assert_eq!(refusal(&own, json!("A")).await, "forbidden");
    assert_eq!(rig.names(json!([own])).await, ["Alice Berg"]);
}
