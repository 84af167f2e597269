//! The account's display name in its identities.

use mailrook_directory::display_name::DisplayName;
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::{SendAs, grant_key};
use mailrook_store_api::meta::{PolicyKind, PolicySubject};

use super::*;

async fn set_name(rig: &Rig, name: &str) {
    let name = DisplayName::parse(name).unwrap();
    rig.change_policies(vec![DisplayName::change(rig.account, name.as_ref())]).await;
}

/// Lists the identities as `email name`, sorted.
async fn names(rig: &Rig) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let line = |one: &Value| format!("{} {}", text(&one["email"]), text(&one["name"]));
    let mut lines = Vec::from_iter(rig.get("Identity/get").await.iter().map(line));
    lines.sort();
    lines
}

#[tokio::test]
async fn own_addresses_get_the_display_name_and_granted_ones_do_not() {
    let rig = Rig::new().await;
    let ceo = address("ceo@a.test");
    rig.add_alias("ceo@a.test", &["far@b.test"]).await;
    let (ceo, user) = (PolicySubject::Alias(ceo), PolicySubject::Account(rig.account));
    let grant = policies::put(grant_key(PolicyKind::SEND_AS, &ceo, &user), &SendAs {});
    rig.change_policies(vec![grant]).await;
    let [alias, primary] = ["old.test", "a.test"].map(|name| Domain::parse(name).unwrap());
    rig.command(MetaCommand::AddDomainAlias { alias, primary }).await;
    set_name(&rig, "Uma").await;
    let expected = [
        "ceo@a.test ",
        "ceo@old.test ",
        "sales@a.test Uma",
        "sales@old.test Uma",
        "u@a.test Uma",
        "u@old.test Uma",
    ];
    assert_eq!(names(&rig).await, expected);
}

#[tokio::test]
async fn identity_follows_the_display_name_until_the_user_changes_it() {
    let rig = Rig::new().await;
    set_name(&rig, "Uma Berg").await;
    let sales = rig.get("Identity/get").await[1]["id"].clone();
    let set = json!({
        "update": {sales.as_str().unwrap(): {"name": ""}},
        "create": {"new": {"email": "u@a.test"}},
    });
    let answer = rig.call("Identity/set", set).await;
    assert_eq!(answer["created"]["new"]["name"], "Uma Berg");
    set_name(&rig, "Uma Stone").await;
    let expected = ["sales@a.test ", "u@a.test Uma Berg", "u@a.test Uma Stone"];
    assert_eq!(names(&rig).await, expected);
}

#[tokio::test]
async fn identity_with_a_signature_still_follows_the_display_name() {
    let rig = Rig::new().await;
    let own = rig.get("Identity/get").await[0]["id"].clone();
    let set = json!({"update": {own.as_str().unwrap(): {"name": "", "textSignature": "Bye"}}});
    rig.call("Identity/set", set).await;
    set_name(&rig, "Uma").await;
    let identities = rig.get("Identity/get").await;
    assert_eq!(identities[0]["name"], "Uma");
    assert_eq!(identities[0]["textSignature"], "Bye");
}
