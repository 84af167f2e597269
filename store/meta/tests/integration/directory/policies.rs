//! Policy records, and the references that they hold.

use mailrook_kv::KeySpace;
use mailrook_meta::{
    LIST_MAX, POLICY_LOG_ENTRIES, PolicyChange, PolicyKey, PolicyKind, PolicyRecord,
    PolicySelection, PolicySubject,
};
use mailrook_types::Feature;

use super::*;

const KIND: PolicyKind = PolicyKind::RULE;

fn key(owner: &PolicySubject, target: Option<&PolicySubject>, name: &str) -> PolicyKey {
    PolicyKey { kind: KIND, owner: owner.clone(), target: target.cloned(), name: name.to_owned() }
}

fn change(key: &PolicyKey, version_before: Option<u64>, value: Option<&str>) -> PolicyChange {
    PolicyChange {
        key: key.clone(),
        version_before,
        value: value.map(|text| text.as_bytes().to_vec()),
    }
}

impl Directory {
    fn change_policies(&mut self, changes: Vec<PolicyChange>) -> Vec<bool> {
        match self.apply(MetaCommand::ChangePolicies(changes)) {
            MetaReply::PoliciesChanged(changed) => changed,
            other => panic!("{other:?}"),
        }
    }

    fn all_policies(&self, selection: PolicySelection) -> Vec<PolicyRecord> {
        let mut all: Vec<PolicyRecord> = Vec::new();
        loop {
            let after = all.last().map(|last| last.key.clone());
            let selection = selection.clone();
            match self.ask(MetaQuery::Policies { selection, after }) {
                MetaAnswer::Policies(page) if page.is_empty() => return all,
                MetaAnswer::Policies(page) => all.extend(page),
                other => panic!("{other:?}"),
            }
        }
    }

    fn policy_names(&self) -> Vec<String> {
        let all = self.all_policies(PolicySelection::Kind(KIND)).into_iter();
        all.map(|record| record.key.name).collect()
    }

    /// Lists the changed names since a [`Directory::policy_version`], with `-` for a deletion.
    fn changes_since(&self, version: &MetaAnswer) -> Option<String> {
        let MetaAnswer::Setting(Some(since)) = version.clone() else {
            panic!("{version:?}");
        };
        let delta = match self.ask(MetaQuery::PolicyChanges { kind: KIND, since }) {
            MetaAnswer::PolicyChanges(delta) => delta?,
            other => panic!("{other:?}"),
        };
        let names = delta.records.into_iter();
        Some(names.map(|(key, record)| key.name + record.map_or("-", |_| "+")).collect())
    }

    fn policy_version(&self) -> MetaAnswer {
        self.ask(MetaQuery::Setting(KIND.version_setting()))
    }
}

#[test]
fn the_reply_and_the_version_show_only_real_changes() {
    let mut directory = Directory::new();
    let [a, b] = ["a", "b"].map(|name| key(&PolicySubject::Site, None, name));
    let both = || vec![change(&a, None, Some("1")), change(&b, None, None)];
    assert_eq!(directory.change_policies(both()), [true, false]);
    let version = directory.policy_version();
    assert_eq!(directory.change_policies(both()), [false, false]);
    assert_eq!(directory.policy_version(), version);
    assert_eq!(directory.change_policies(vec![change(&a, None, None)]), [true]);
    assert_ne!(directory.policy_version(), version);
}

#[test]
fn a_stale_version_or_a_missing_subject_refuses_all_changes() {
    let mut directory = Directory::new();
    let [a, b] = ["a", "b"].map(|name| key(&PolicySubject::Site, None, name));
    directory.change_policies(vec![change(&a, Some(0), Some("1"))]);
    let gone = key(&PolicySubject::Account(AccountId(99)), None, "c");
    for (bad, why) in [
        (change(&a, Some(0), Some("2")), "changed concurrently"),
        (change(&gone, None, Some("2")), "was removed"),
        (change(&b, None, None), "only once"),
    ] {
        let changes = vec![change(&b, None, Some("2")), bad];
        let refusal = directory.refused(MetaCommand::ChangePolicies(changes));
        assert!(refusal.contains(why), "{refusal}");
    }
    let version = directory.all_policies(PolicySelection::Key(a.clone()))[0].version;
    directory.change_policies(vec![change(&a, Some(version), Some("2"))]);
}

#[test]
fn records_are_deleted_with_their_owner_or_target() {
    let mut directory = Directory::new();
    let ann = PolicySubject::Account(directory.account("ann@example.test"));
    let bob = PolicySubject::Account(directory.account("bob@example.test"));
    directory.alias("Team@example.test", &["ann@example.test"]);
    let team = PolicySubject::Alias(address("team@example.test"));
    directory.done(MetaCommand::AddDomain(domain("other.test")));
    let other = PolicySubject::Domain(domain("other.test"));
    let keys = [
        key(&other, None, "domain"),
        key(&ann, None, "owner"),
        key(&bob, None, "stays"),
        key(&bob, Some(&ann), "target"),
        key(&bob, Some(&team), "alias"),
    ];
    directory.change_policies(keys.iter().map(|key| change(key, None, Some("1"))).collect());
    let granted = directory.all_policies(PolicySelection::Referring(team));
    let spelled = PolicySubject::Alias(address("Team@example.test"));
    assert_eq!(granted[0].key.target, Some(spelled));

    let version = directory.policy_version();
    directory.done(MetaCommand::RemoveAccount(address("ann@example.test")));
    assert_eq!(directory.policy_names(), ["domain", "stays"]);
    assert_ne!(directory.policy_version(), version);
    directory.done(MetaCommand::RemoveDomain(domain("other.test")));
    assert_eq!(directory.policy_names(), ["stays"]);
    assert_eq!(directory.all_policies(PolicySelection::Referring(bob)).len(), 1);
}

#[test]
fn long_lists_are_paged_without_gaps() {
    let mut directory = Directory::new();
    let owner = PolicySubject::Domain(domain("example.test"));
    let names: Vec<String> = (0..LIST_MAX + 7).map(|n| format!("{n:05}")).collect();
    for part in names.chunks(500) {
        let put = |name: &String| change(&key(&owner, None, name), None, Some("1"));
        directory.change_policies(part.iter().map(put).collect());
    }
    assert_eq!(directory.policy_names(), names);
    let referring = directory.all_policies(PolicySelection::Referring(owner));
    assert_eq!(referring.len(), names.len());
}

#[test]
fn records_keep_their_keys_and_values() {
    let mut directory = Directory::new();
    let ann = PolicySubject::Account(directory.account("ann@example.test"));
    directory.alias("Team@example.test", &["ann@example.test"]);
    let team = PolicySubject::Alias(address("Team@example.test"));
    let example = PolicySubject::Domain(domain("example.test"));
    for (of, stored_key) in [
        (key(&PolicySubject::Site, None, "n"), &b"\x1a\x01\x01\0n"[..]),
        (key(&example, None, ""), b"\x1a\x01\x02example.test\0\0"),
        (key(&ann, Some(&team), "n"), b"\x1a\x01\x03\0\0\0\0\0\0\0\x01\x04example.test\0team\0n"),
    ] {
        directory.change_policies(vec![change(&of, None, Some("1"))]);
        let records = directory.all_policies(PolicySelection::Key(of));
        let snapshot = directory.store.snapshot();
        let stored = snapshot.get(KeySpace::Index, stored_key).unwrap().unwrap();
        assert_eq!(stored[..], mailrook_kv::encode(&(0_u8, &records[0]))[..]);
    }
    let reference = b"\x1b\x01\x1a\x01\x01\0n";
    let snapshot = directory.store.snapshot();
    assert!(snapshot.get(KeySpace::Index, reference).unwrap().is_some());
    assert_eq!(KIND.version_setting(), "policy-version-1");
}

#[test]
fn log_lists_all_changes_since_a_version_or_none() {
    let mut directory = Directory::new();
    let ann = PolicySubject::Account(directory.account("ann@example.test"));
    let put = |name: &str| change(&key(&PolicySubject::Site, None, name), None, Some("1"));
    directory.done(MetaCommand::RaiseFeatureLevel { to: 13 });
    directory.change_policies(vec![put("a")]);
    let unlogged = directory.policy_version();
    directory.change_policies(vec![put("b")]);
    let first = directory.policy_version();
    directory.done(MetaCommand::RaiseFeatureLevel { to: Feature::PolicyLog.level() });
    directory.change_policies(vec![put("c"), change(&key(&ann, None, "d"), None, Some("1"))]);
    let second = directory.policy_version();
    assert_eq!(directory.changes_since(&second).unwrap(), "");
    directory.done(MetaCommand::RemoveAccount(address("ann@example.test")));
    assert_eq!(directory.changes_since(&unlogged), None);
    assert_eq!(directory.changes_since(&first).unwrap(), "d-c+");
    assert_eq!(directory.changes_since(&second).unwrap(), "d-");

    let snapshot = directory.store.snapshot();
    let stored = snapshot.get(KeySpace::Index, b"\x1d\x01\0\0\0\0\0\0\0\x01");
    assert_eq!(stored.unwrap().unwrap(), b"\0\x08\0\0\0\0\0\0\0\x06\x01\0\0\x01c");

    // A version that a recovery of the directory has lost.
    let lost = MetaAnswer::Setting(Some(500_u64.to_be_bytes().to_vec()));
    directory.done(MetaCommand::SkipIds { by: 1_000 });
    directory.change_policies(vec![put("e")]);
    assert_eq!(directory.changes_since(&lost), None);

    // The ring now ends with the first change after `second`.
    let filling: Vec<_> = (2..POLICY_LOG_ENTRIES).map(|n| put(&n.to_string())).collect();
    for part in filling.chunks(1_000) {
        directory.change_policies(part.to_vec());
    }
    assert!(directory.changes_since(&second).unwrap().ends_with("e+d-"));
    assert_eq!(directory.changes_since(&first), None);
}
