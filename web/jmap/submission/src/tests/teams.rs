//! The shared name and signature of a team mailbox.

use mailrook_directory::display_name::DisplayName;
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::{SendAs, Share, grant_key};
use mailrook_store_api::meta::{PolicyKind, PolicySubject};
use mailrook_types::Rights;

use super::*;

const TEAM: &str = "info@a.test";

async fn disable_team_account(rig: &Rig) {
    rig.command(MetaCommand::SetEnabled { address: address(TEAM), enabled: false }).await;
}

/// Names the team, and lets the rig's user access it and send from it.
async fn join(rig: &Rig, team: AccountId, name: &str, rights: Rights) {
    let [owner, member] = [team, rig.account].map(PolicySubject::Account);
    let key = |kind| grant_key(kind, &owner, &member);
    let changes = vec![
        DisplayName::change(team, DisplayName::sanitize(name).as_ref()),
        policies::put(key(PolicyKind::SEND_AS), &SendAs {}),
        policies::put(key(PolicyKind::ACCOUNT_SHARE), &Share::Account(rights)),
    ];
    rig.change_policies(changes).await;
}

async fn team_identity(rig: &Rig) -> Value {
    let all = rig.get("Identity/get").await;
    all.into_iter().find(|one| one["email"] == TEAM).unwrap()
}

async fn name_and_signature(rig: &Rig) -> [String; 2] {
    let identity = team_identity(rig).await;
    ["name", "textSignature"].map(|key| identity[key].as_str().unwrap().to_owned())
}

/// Updates the team's identity, and returns the error type, or `null`.
async fn update(rig: &Rig, patch: Value) -> Value {
    let identity = team_identity(rig).await;
    let id = identity["id"].as_str().unwrap();
    let answer = rig.try_call("Identity/set", json!({"update": {id: patch}})).await.unwrap();
    answer["notUpdated"][id]["type"].clone()
}

#[tokio::test]
async fn members_share_the_name_and_signature_of_a_team() {
    let mut rig = Rig::new().await;
    let (first, team) = (rig.account, rig.add_account(TEAM, None).await);
    disable_team_account(&rig).await;
    join(&rig, team, "Info", Rights::ALL).await;
    assert_eq!(name_and_signature(&rig).await, ["Info", ""]);
    let patch = json!({"textSignature": "Bye", "bcc": [{"email": "u@a.test"}]});
    update(&rig, patch).await;

    rig.jmap.account = rig.add_account("v@a.test", None).await;
    join(&rig, team, "Support", Rights::ALL).await;
    assert_eq!(name_and_signature(&rig).await, ["Support", "Bye"]);
    assert!(team_identity(&rig).await["bcc"].is_null());
    update(&rig, json!({"name": "Help desk"})).await;
    let huge = json!({"textSignature": "x".repeat(200_000)});
    assert_eq!(update(&rig, huge).await, "tooLarge");

    rig.jmap.account = first;
    assert_eq!(name_and_signature(&rig).await, ["Help desk", "Bye"]);
    assert!(team_identity(&rig).await["bcc"].is_array());
}

#[tokio::test]
async fn identity_stays_personal_for_enabled_accounts_and_readers() {
    for (is_disabled, rights) in [(false, Rights::ALL), (true, Rights::READ)] {
        let mut rig = Rig::new().await;
        let (first, team) = (rig.account, rig.add_account(TEAM, None).await);
        if is_disabled {
            disable_team_account(&rig).await;
        }
        join(&rig, team, "Info", rights).await;
        update(&rig, json!({"name": "Uma", "textSignature": "Mine"})).await;

        disable_team_account(&rig).await;
        join(&rig, team, "Info", Rights::ALL).await;
        assert_eq!(name_and_signature(&rig).await, ["Uma", "Mine"]);
        rig.jmap.account = rig.add_account("v@a.test", None).await;
        join(&rig, team, "Info", Rights::ALL).await;
        assert_eq!(name_and_signature(&rig).await, ["Info", ""]);

        update(&rig, json!({"textSignature": "Ours"})).await;
        rig.jmap.account = first;
        assert_eq!(name_and_signature(&rig).await, ["Info", "Ours"]);
    }
}
