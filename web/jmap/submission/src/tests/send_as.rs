//! Identities for addresses that an administrator has granted.

use mailrook_store_api::{
    delegation::{SendAs, grant_key},
    meta::{PolicyKind, PolicySubject},
    policies,
};

use super::*;

#[tokio::test]
async fn a_granted_address_is_an_identity_until_it_is_revoked() {
    let rig = Rig::new().await;
    let mut keys = Vec::new();
    for name in ["ceo", "cfo", "cto", "press"] {
        let alias = address(&format!("{name}@a.test"));
        let add = meta_command::add_alias(alias.clone(), vec![address("far@b.test")]);
        rig.cluster.write(add).await.unwrap().unwrap();
        let (alias, user) = (PolicySubject::Alias(alias), PolicySubject::Account(rig.account));
        keys.push(grant_key(PolicyKind::SEND_AS, &alias, &user));
    }
    let grants = keys.iter().map(|key| policies::put(key.clone(), &SendAs {}));
    let granted = policies::change(&rig.cluster, grants.collect());
    granted.await.unwrap().unwrap();

    let identities = rig.get("Identity/get").await;
    assert_eq!(identities.len(), 6);
    assert_eq!(identities[0]["email"], "u@a.test", "the default identity");
    let ceo = identities.iter().find(|one| one["email"] == "ceo@a.test");
    let email = rig.draft("ceo@a.test", "u@a.test").await;
    let send = async |identity: &Value| {
        let create = json!({"create": {"s": {"identityId": identity["id"], "emailId": email}}});
        rig.call("EmailSubmission/set", create).await[0][1].take()
    };
    let answer = send(ceo.unwrap()).await;
    assert_eq!(answer["created"]["s"]["undoStatus"], "final", "{answer}");

    let revoked = policies::change(&rig.cluster, vec![policies::delete(keys[0].clone())]);
    revoked.await.unwrap().unwrap();
    assert_eq!(rig.get("Identity/get").await.len(), 5);
    let answer = send(ceo.unwrap()).await;
    assert_eq!(answer["notCreated"]["s"]["type"], "invalidProperties");
    let answer = send(&identities[0]).await;
    assert_eq!(answer["notCreated"]["s"]["type"], "forbiddenFrom");
}
