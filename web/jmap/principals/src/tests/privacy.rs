//! Principals outside the lookup: other domains, disabled accounts, and sites without a lookup.

use mailrook_shared_state::policies;
use mailrook_sharing::delegation::{Share, acl_group_key};
use mailrook_store_api::{
    meta::{MetaCommand, PolicySubject},
    shard::{AccountOperation, AclGrantee, MailboxRef},
};
use mailrook_test_jmap::address;
use mailrook_types::{Domain, MailboxName, Rights, RightsUpdate};
use serde_json::json;

use super::rig::{Rig, id_of};
use crate::{account_principal_id, find_account, group_principal_id};

#[tokio::test]
async fn another_domain_is_reached_only_by_a_complete_address() {
    let rig = Rig::new().await;
    let carol = rig.add_named("carol@b.test", "Carol Secret").await;
    assert_eq!(rig.query(json!({})).await, ["alice@a.test"]);
    for text in ["carol", "carol@b.tes", "arol@b.test", "@b.test", "secret"] {
        assert!(rig.search(text).await.is_empty(), "{text}");
    }
    let by_account = json!({"filter": {"accountIds": [carol.id.to_string()]}});
    assert!(rig.query(by_account).await.is_empty());
    assert_eq!(rig.search(" Carol@B.test").await, ["carol@b.test"]);

    let number = carol.id.0;
    let other_address = account_principal_id(carol.id, &address("x@b.test"));
    let without_address = json!([carol.id.to_string(), format!("p{number}-"), other_address]);
    assert!(rig.names(without_address).await.is_empty());
}

#[tokio::test]
async fn an_id_does_not_reveal_a_new_address() {
    let rig = Rig::new().await;
    let id = id_of(&rig.add("carol@b.test").await);
    assert!(find_account(&rig.cluster, &id).await.unwrap().is_some());
    let (from, to) = (address("carol@b.test"), address("new@b.test"));
    rig.command(MetaCommand::RenameAccount { from, to }).await;
    rig.add("carol@b.test").await;
    assert!(find_account(&rig.cluster, &id).await.unwrap().is_none());
}

#[tokio::test]
async fn without_the_lookup_only_addresses_and_sharing_accounts_resolve() {
    let mut rig = Rig::new().await;
    rig.add_named("bob@a.test", "Bob Builder").await;
    rig.add_alias("all@a.test", &["alice@a.test", "bob@a.test"]).await;
    let alias = Domain::parse("old.test").unwrap();
    let primary = Domain::parse("a.test").unwrap();
    rig.command(MetaCommand::AddDomainAlias { alias, primary }).await;
    let carol = rig.add("carol@b.test").await;
    rig.set_sharing(&[carol]);
    assert_eq!(rig.search("bob").await, ["Bob Builder"]);

    rig.turn_lookup_off();
    let listed = ["alice@a.test", "carol@b.test"];
    assert_eq!(rig.query(json!({})).await, listed);
    assert_eq!(rig.names(json!(null)).await, listed);
    for text in ["bob", "builder", "all@a.test"] {
        assert!(rig.search(text).await.is_empty(), "{text}");
    }
    for text in ["bob@a.test", "bob@old.test"] {
        let found = rig.query(json!({"filter": {"email": text}})).await;
        assert_eq!(found, ["bob@a.test"], "{text}");
    }

    let ids = json!([group_principal_id(&address("all@a.test"))]);
    assert!(rig.names(ids.clone()).await.is_empty());
    let key = acl_group_key(rig.alice.id, &PolicySubject::Alias(address("all@a.test")));
    rig.change_policies(vec![policies::put(key, &Share::AclGroup(7))]).await;
    assert_eq!(rig.names(ids).await, ["all@a.test"]);
}

#[tokio::test]
async fn disabled_accounts_appear_only_as_parties_of_a_share() {
    let mut rig = Rig::new().await;
    let former = rig.add_disabled("former@a.test").await;
    let team = rig.add_disabled("team@a.test").await;
    let ids = json!([id_of(&former), id_of(&team)]);
    assert_eq!(rig.query(json!({})).await, ["alice@a.test"]);
    assert!(rig.search("former@a.test").await.is_empty());
    assert!(rig.names(ids.clone()).await.is_empty());

    rig.set_sharing(&[team]);
    let share = AccountOperation::SetAcl {
        mailbox: MailboxRef::Name(MailboxName::parse("INBOX").unwrap()),
        grantee: AclGrantee::Account(former.id),
        update: RightsUpdate::Replace,
        rights: Rights::ALL,
    };
    rig.operate(share).await;
    assert_eq!(rig.names(ids).await, ["former@a.test", "team@a.test"]);
    assert_eq!(rig.query(json!({})).await, ["alice@a.test", "team@a.test"]);
}
