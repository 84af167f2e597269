//! Identities for addresses that an administrator has granted.

use mailrook_shared_state::policies;
use mailrook_sharing::delegation::{SendAs, grant_key};
use mailrook_store_api::meta::{PolicyKind, PolicySubject};

use super::*;

#[tokio::test]
async fn a_granted_address_is_an_identity_until_it_is_revoked() {
    let rig = Rig::new().await;
    let mut keys = Vec::new();
    for name in ["ceo", "cfo", "cto", "press"] {
        let alias = format!("{name}@a.test");
        rig.add_alias(&alias, &["far@b.test"]).await;
        let (alias, user) =
            (PolicySubject::Alias(address(&alias)), PolicySubject::Account(rig.account));
        keys.push(grant_key(PolicyKind::SEND_AS, &alias, &user));
    }
    let grants = keys.iter().map(|key| policies::put(key.clone(), &SendAs {}));
    rig.change_policies(grants.collect()).await;

    let identities = rig.get("Identity/get").await;
    assert_eq!(identities.len(), 6);
    assert_eq!(identities[0]["email"], "u@a.test", "the default identity");
    let ceo = identities.iter().find(|one| one["email"] == "ceo@a.test");
    let email = rig.draft("ceo@a.test", "u@a.test").await;
    let send = async |identity: &Value| {
        let create = json!({"create": {"s": {"identityId": identity["id"], "emailId": email}}});
        rig.call("EmailSubmission/set", create).await
    };
    let answer = send(ceo.unwrap()).await;
    assert_eq!(answer["created"]["s"]["undoStatus"], "final", "{answer}");

    rig.change_policies(vec![policies::delete(keys[0].clone())]).await;
    assert_eq!(rig.get("Identity/get").await.len(), 5);
    let answer = send(ceo.unwrap()).await;
    assert_eq!(answer["notCreated"]["s"]["type"], "invalidProperties");
    let answer = send(&identities[0]).await;
    assert_eq!(answer["notCreated"]["s"]["type"], "forbiddenFrom");
}
