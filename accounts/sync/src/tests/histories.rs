//! Random histories of the source, with runs that are cut off after any transaction.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;

/// Few addresses, so that entries often compete. `root` is a local account.
const ADDRESSES: [&str; 13] =
    ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "A", "root", "z@else.test"];
const USERS: [&str; 6] = ["1", "2", "3", "4", "5", "6"];
const GROUPS: [&str; 3] = ["7", "8", "9"];
const ROUNDS: usize = 20;

struct History {
    rig: Arc<Rig>,
    random: StdRng,
    users: BTreeMap<&'static str, User>,
    groups: BTreeMap<&'static str, Group>,
    /// Account that each entry was first seen with.
    accounts: BTreeMap<String, AccountId>,
    /// Local aliases, each made for one address of a user, and that user's account.
    watchers: Vec<(String, AccountId)>,
}

#[tokio::test]
async fn interrupted_runs_converge_and_no_entry_gets_the_account_of_another() {
    let seeds = if std::env::var_os("MAILROOK_LONG").is_some() { 2000 } else { 40 };
    let mut interrupted = 0;
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut history = History {
            rig: Rig::new().await,
            random: StdRng::seed_from_u64(seed),
            users: BTreeMap::new(),
            groups: BTreeMap::new(),
            accounts: BTreeMap::new(),
            watchers: Vec::new(),
        };
        history.rig.add_local_account("root").await;
        let root = history.rig.account("root").await;
        for _ in 0..ROUNDS {
            interrupted += u64::from(history.round().await);
        }
        assert_eq!(history.rig.account("root").await, root);
    }
    assert!(interrupted > seeds, "only {interrupted} runs were cut off");
}

impl History {
    /// Changes the source and syncs. Returns true if a run was cut off.
    async fn round(&mut self) -> bool {
        for _ in 0..self.random.random_range(1..6) {
            self.mutate();
        }
        let rig = Arc::clone(&self.rig);
        let users = self.users.values().cloned().collect();
        rig.list(users, self.groups.values().cloned().collect());
        let mut was_cut_off = false;
        if self.random.random_bool(0.6) {
            rig.budget.store(self.random.random_range(0..4), Ordering::SeqCst);
            was_cut_off = rig.run(&forced()).await.outcome != Outcome::Completed;
            rig.budget.store(usize::MAX, Ordering::SeqCst);
            self.check_identities().await;
        }
        // Otherwise the source changes again before any run completes.
        if self.random.random_bool(0.7) {
            let report = rig.settle(&forced()).await;
            let records = self.check_identities().await;
            self.check_result(&report, &records).await;
        }
        was_cut_off
    }

    fn mutate(&mut self) {
        let random = &mut self.random;
        let count = random.random_range(1..4);
        let addresses = Vec::from_iter(ADDRESSES.sample(random, count).copied()).join(" ");
        let (user, group) = (*USERS.choose(random).unwrap(), *GROUPS.choose(random).unwrap());
        match random.random_range(0..10) {
            0 => drop(self.users.remove(user)),
            1 => drop(self.groups.remove(group)),
            2 => drop(self.users.insert(user, disabled(person(user, &addresses)))),
            3 => {
                let mut all = Vec::from_iter(self.users.values_mut().map(|one| &mut one.address));
                all.extend(self.groups.values_mut().map(|one| &mut one.address));
                let mut mains = Vec::from_iter(all.iter().map(|main| (**main).clone()));
                mains.rotate_left(usize::from(!all.is_empty()));
                all.into_iter().zip(mains).for_each(|(main, next)| *main = next);
            }
            4 | 5 => {
                let ids = USERS.into_iter().chain(GROUPS);
                let members = Vec::from_iter(ids.filter(|_| random.random_bool(0.3)));
                self.groups.insert(group, team(group, &addresses, &members));
            }
            _ => drop(self.users.insert(user, person(user, &addresses))),
        }
    }

    /// Checks what must hold at any time, and returns the accounts by entry ID.
    async fn check_identities(&mut self) -> BTreeMap<String, AccountRecord> {
        let query = MetaQuery::Accounts { domain: None, after: None, limit: 100 };
        let Ok(MetaAnswer::Accounts(all)) = self.rig.query(query).await else {
            panic!("the accounts cannot be listed");
        };
        let mut records = BTreeMap::new();
        for record in all {
            let Some(id) = record.ldap_id() else { continue };
            assert_eq!(*self.accounts.entry(id.clone()).or_insert(record.id), record.id);
            records.insert(id, record);
        }
        assert_eq!(records.len(), self.accounts.len());
        for (alias, account) in &self.watchers {
            assert_eq!(self.rig.recipients(alias).await, [*account], "{alias}");
        }
        records
    }

    async fn check_result(
        &mut self,
        report: &SyncReport,
        records: &BTreeMap<String, AccountRecord>,
    ) {
        let refused = problems(report).iter().any(|text| text.contains("was not updated"));
        assert!(!refused, "{report:#?}");
        // A group with members who get no mail must still reach the others.
        let is_conflict = |one: &&Problem| !one.text.contains("does not reach");
        let conflicts = Vec::from_iter(report.problems.iter().filter(is_conflict));
        let is_clean = |dn: &str| conflicts.iter().all(|one| one.subject != dn);
        let is_local = |address: &&Address| address.domain == domain("x.test");
        let main_of =
            |user: &User| user.address.iter().chain(&user.aliases).find(is_local).cloned();
        let is_listed = |user: &&User| main_of(user).is_some();
        for (id, record) in records {
            let user = self.users.get(id.as_str()).filter(is_listed);
            assert_eq!(record.enabled, user.is_some_and(|user| !user.disabled), "{id}");
        }
        for user in self.users.values().filter(is_listed).filter(|user| is_clean(&user.dn)) {
            let record = &records[&user.id.0];
            assert_eq!(Some(&record.address), main_of(user).as_ref());
            for address in user.address.iter().chain(&user.aliases).filter(is_local) {
                let address = address.to_string();
                assert_eq!(self.rig.recipients(&address).await, [record.id]);
                if self.random.random_bool(0.1) {
                    let name = format!("watcher{}", self.watchers.len());
                    self.rig.add_local_alias(&name, &address).await;
                    self.watchers.push((name, record.id));
                }
            }
        }
        for (id, group) in &self.groups {
            if !is_clean(&group.dn) {
                continue;
            }
            let members = self.reachable_from(id).into_iter();
            let listed = members.filter(|id| self.users.get(id).filter(is_listed).is_some());
            let mut expected = Vec::from_iter(listed.filter_map(|id| Some(records.get(id)?.id)));
            expected.sort_unstable();
            for address in group.address.iter().chain(&group.aliases).filter(is_local) {
                assert_eq!(self.rig.recipients(&address.to_string()).await, expected);
            }
        }
    }

    /// Lists the IDs below a group.
    fn reachable_from(&self, group: &'static str) -> BTreeSet<&'static str> {
        let mut found = BTreeSet::from([group]);
        for _ in GROUPS {
            let below = found.iter().filter_map(|id| self.groups.get(id));
            let below = Vec::from_iter(below.flat_map(|group| &group.members));
            let ids = USERS.into_iter().chain(GROUPS);
            found.extend(ids.filter(|id| below.iter().any(|member| member.0 == *id)));
        }
        found
    }
}
