//! The client sends a command only if all nodes can decode it.

use mailrook_mailbox::{AccountOperation, CommandRefusal, MailboxRef};
use mailrook_meta::{AliasTarget, DirectoryEdit, MetaCommand, Transaction};
use mailrook_store_api::{AccountDirectory, Mailstore, StoreError};
use mailrook_store_client::StoreClientOptions;
use mailrook_types::{Address, Feature, FeatureDisabled, MailboxId, MailboxName, UidSet};

use crate::client::rig::{add_account, client_of, open, raise_level};

#[tokio::test]
async fn directory_command_is_refused_below_its_level_and_sent_despite_a_stale_cache() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = || node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups(), StoreClientOptions::default()).await;
    let other = client_of(groups(), StoreClientOptions::default()).await;
    let account = add_account(&client, "a").await;
    // Every release decodes this command of level 2, so a new directory accepts it.
    client.command(MetaCommand::SkipIds { by: 1 }).await.unwrap();

    let edit = DirectoryEdit::AddAlias {
        address: Address::parse("list@example.test").unwrap(),
        targets: vec![AliasTarget::Remote(Address::parse("b@remote.test").unwrap())],
    };
    let transact =
        MetaCommand::Transact { epoch_before: 0, transactions: vec![Transaction(vec![edit])] };
    for (command, feature) in [
        (MetaCommand::RecheckSessions(account), Feature::Revocations),
        (transact, Feature::ExtendedLdapSync),
    ] {
        let early = client.command(command.clone()).await;
        let expected = FeatureDisabled(feature).to_string();
        assert!(
            matches!(&early, Err(StoreError::Unacceptable(why)) if *why == expected),
            "{early:?}"
        );
        raise_level(&other, feature.level()).await;
        client.command(command).await.unwrap();
    }
    node.shutdown().await;
}

#[tokio::test]
async fn copy_to_the_trash_is_downgraded_unless_the_name_has_a_wildcard() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups, StoreClientOptions::default()).await;
    let account = add_account(&client, "a").await;
    let refusal = async |name: &str| {
        let copy = AccountOperation::CopyWithTrashRoom {
            mailbox: MailboxId(999),
            uids: UidSet::default(),
            to: MailboxRef::Name(MailboxName::parse(name).unwrap()),
        };
        let mut sequence = client.open_operation_sequence().await.unwrap();
        let copied = client.execute_operation(&mut sequence, account, copy);
        copied.await.unwrap().unwrap_err()
    };
    // Only the shard knows that the mailbox is missing.
    assert_eq!(refusal("Bin").await, CommandRefusal::NoSuchMailbox);
    let disabled = FeatureDisabled(Feature::WildcardNames);
    assert_eq!(refusal("100%").await, CommandRefusal::Limit(disabled.to_string()));
    raise_level(&client, Feature::WildcardNames.level()).await;
    assert_eq!(refusal("100%").await, CommandRefusal::NoSuchMailbox);
    node.shutdown().await;
}
