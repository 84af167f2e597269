//! Transactions, and the edits of aliases that only they can make.

use mailrook_meta::{AliasTarget, DirectoryEdit, Transaction};

use super::*;

fn transact(epoch_before: u64, all: Vec<Vec<DirectoryEdit>>) -> MetaCommand {
    MetaCommand::Transact { epoch_before, transactions: all.into_iter().map(Transaction).collect() }
}

fn add(text: &str, members: &[AccountId]) -> DirectoryEdit {
    DirectoryEdit::AddAlias {
        address: address(text),
        targets: members.iter().copied().map(AliasTarget::Account).collect(),
    }
}

#[test]
fn a_refused_transaction_leaves_no_trace_and_the_others_apply() {
    let mut directory = Directory::new();
    let ann = directory.account("ann@example.test");
    let reply = directory.apply(transact(
        0,
        vec![
            vec![add("a@example.test", &[ann]), add("ann@example.test", &[])],
            vec![add("b@example.test", &[ann])],
        ],
    ));
    let taken = MetaRefusal::AddressTaken(address("ann@example.test"));
    let outcomes = vec![Err(taken), Ok(Default::default())];
    assert_eq!(reply, MetaReply::Transacted(outcomes));
    assert_eq!(directory.resolve("a@example.test"), "NoSuchUser");
    assert_eq!(directory.resolve("b@example.test"), ann.to_string());
}

#[test]
fn a_stale_epoch_refuses_all_transactions() {
    let mut directory = Directory::new();
    directory.done(transact(0, Vec::new()));
    let refusal = directory.refused(transact(0, vec![vec![add("a@example.test", &[])]]));
    assert!(refusal.contains("its epoch is 1, expected 0"), "{refusal}");
    directory.done(transact(1, Vec::new()));
}

#[test]
fn references_follow_a_renamed_alias_and_end_with_it() {
    let mut directory = Directory::new();
    let ann = directory.account("ann@example.test");
    directory.done(transact(0, vec![vec![add("a@example.test", &[ann])]]));
    directory.alias("outer@example.test", &["a@example.test"]);
    let (from, to) = (address("a@example.test"), address("b@example.test"));
    let rename = DirectoryEdit::RenameAlias { from, to };
    directory.done(transact(1, vec![vec![rename]]));
    assert_eq!(directory.resolve("a@example.test"), "NoSuchUser");
    assert_eq!(directory.resolve("outer@example.test"), ann.to_string());

    let remove = DirectoryEdit::RemoveAlias { address: address("b@example.test"), successor: None };
    directory.done(transact(2, vec![vec![remove]]));
    // The domain can be removed only if its aliases were counted correctly.
    directory.done(MetaCommand::RemoveAccount(address("ann@example.test")));
    directory.done(MetaCommand::RemoveDomain(domain("example.test")));
}

#[test]
fn remote_target_must_be_outside_the_local_domains() {
    let mut directory = Directory::new();
    let with_target = |target| {
        vec![DirectoryEdit::AddAlias {
            address: address("a@example.test"),
            targets: vec![AliasTarget::Remote(address(target))],
        }]
    };
    let all = ["far@example.test", "far@remote.test"].map(with_target);
    let reply = directory.apply(transact(0, all.to_vec()));
    assert!(
        matches!(&reply, MetaReply::Transacted(outcomes) if matches!(outcomes[..], [Err(_), Ok(_)])),
        "{reply:?}"
    );
}
