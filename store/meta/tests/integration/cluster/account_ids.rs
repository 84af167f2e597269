//! IDs of accounts in a directory that is reverted.

use std::collections::BTreeSet;

use mailrook_meta::{
    FeatureLevels, MetaAnswer, MetaCommand, MetaQuery, MetaReply, NewAccount, NodeDescription,
};
use mailrook_types::{AccountId, Address, Domain, Feature};

use crate::cluster::rig::{Group, node, set_shards};

const LEVEL: u32 = Feature::TimedAccountIds.level();
const NOW_MS: i64 = 1_800_000_000_000;

/// Creates a directory, and adds an account at each of these times.
fn with_accounts(nodes: u64, level: u32, times_ms: &[i64]) -> (Group, Vec<AccountId>) {
    let levels = FeatureLevels { lowest: 1, highest: LEVEL };
    let (mut group, node) = (Group::new(), |id| NodeDescription { levels, ..node(id) });
    group.done(MetaCommand::AnnounceNode(node(1)));
    group.done(set_shards(&[1]));
    (2..=nodes).for_each(|id| drop(group.join(node(id))));
    group.done(MetaCommand::RaiseFeatureLevel { to: level });
    group.done(MetaCommand::AddDomain(Domain::parse("a.test").unwrap()));
    let ids = Vec::from_iter(times_ms.iter().enumerate().map(|(number, time_ms)| {
        group.time_ms = *time_ms;
        match group.done(MetaCommand::AddAccount(NewAccount {
            address: Address::parse(&format!("u{number}@a.test")).unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        })) {
            MetaReply::Account(record) => record.id,
            other => panic!("{other:?}"),
        }
    }));
    assert!(ids.is_sorted_by(|one, next| one < next), "{ids:?}");
    (group, ids)
}

#[test]
fn reverted_directory_of_a_cluster_assigns_no_id_again() {
    for shared_ms in [NOW_MS - 1_000, NOW_MS + 365 * 86_400_000] {
        let history = |time_ms| with_accounts(3, LEVEL, &[shared_ms, time_ms, time_ms, time_ms]).1;
        let ids = BTreeSet::from_iter([NOW_MS + 5_000, NOW_MS + 61_234].map(history).concat());
        assert_eq!(ids.len(), 7, "{ids:?}");
    }
}

#[test]
fn single_node_and_previous_level_count_their_accounts() {
    for (nodes, level) in [(1, LEVEL), (3, LEVEL - 1)] {
        assert_eq!(with_accounts(nodes, level, &[NOW_MS; 2]).1, [1, 2].map(AccountId));
    }
}

#[test]
fn first_account_of_a_cluster_is_its_postmaster() {
    let (group, _) = with_accounts(3, LEVEL, &[NOW_MS; 2]);
    let answer = group.ask(MetaQuery::Aliases { domain: None, after: None, limit: 1 });
    let MetaAnswer::Aliases(aliases) = answer else { panic!("{answer:?}") };
    assert_eq!(aliases[0].targets, [Address::parse("u0@a.test").unwrap()]);
}
