//! The revocation log.

use mailrook_kv::KvStore;
use mailrook_meta::{
    MetaAnswer, MetaCommand, MetaQuery, REVOCATIONS_KEPT, Revocations, directory_revision,
};
use mailrook_types::{AccountId, Feature};

use crate::cluster::{
    rig::Group,
    second_factor::{directory, put, user},
};

const ACCOUNT: AccountId = AccountId(1);

fn read(group: &Group, after: u64) -> Revocations {
    match group.ask(MetaQuery::Revocations { after: Some(after) }) {
        MetaAnswer::Revocations(revocations) => revocations,
        other => panic!("{other:?}"),
    }
}

#[test]
fn log_is_not_written_below_its_feature_level() {
    let mut group = directory(Feature::Revocations.level() - 1);
    group.done(put("main", &[]));
    assert_eq!(read(&group, 0).last, 0);
}

#[test]
fn reader_learns_of_entries_that_it_cannot_get() {
    let mut group = directory(Feature::Revocations.level());
    assert_eq!(read(&group, 0).accounts, Some(Vec::new()));
    for _ in 0..=REVOCATIONS_KEPT {
        group.done(MetaCommand::RecheckSessions(ACCOUNT));
    }
    let last = read(&group, 0).last;
    assert_eq!(read(&group, 0).accounts, None, "overwritten");
    assert_eq!(read(&group, 1).accounts.unwrap().len() as u64, REVOCATIONS_KEPT);
    assert_eq!(read(&group, last + 1).accounts, None, "ahead of the log");
    group.done(MetaCommand::RemoveAccount(user()));
    assert_eq!(read(&group, last).accounts, Some(vec![ACCOUNT]));
    group.done(MetaCommand::SkipIds { by: 10 });
    assert_eq!(read(&group, last + 1).accounts, None, "after a recovery");
}

#[test]
fn a_recovery_skips_revisions_from_the_level_of_leases_on() {
    for (level, step) in [(Feature::ReadLeases.level() - 1, 1), (Feature::ReadLeases.level(), 11)] {
        let mut group = directory(level);
        let before = directory_revision(&group.store.snapshot()).unwrap();
        group.done(MetaCommand::SkipIds { by: 10 });
        let after = directory_revision(&group.store.snapshot()).unwrap();
        assert_eq!(after - before, step);
    }
}
