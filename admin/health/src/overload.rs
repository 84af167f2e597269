//! Reports overloaded shards with their busiest accounts. Only roles that cover the whole site can
//! read the status, so it may name any address.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_cluster::group_name;
use mailrook_cluster::{AccountWork, GroupLoad, NodeHealth};
use mailrook_store_api::{AccountDirectory, DirectoryCalls as _, meta::meta_query};
use mailrook_types::{AccountId, Address};
use parking_lot::Mutex;
use tokio::time::timeout;

/// Timeout for looking up the addresses, well within that of a health report.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// Share of a shard's work from which the advice is to stop an account.
const DOMINANT_PERCENT: u8 = 50;

/// Overload check, with the last known addresses of the busiest accounts.
#[derive(Default)]
pub struct OverloadHealth(Mutex<BTreeMap<AccountId, Address>>);

impl OverloadHealth {
    /// Looks up the busiest accounts of the overloaded shards. No shard is queried.
    pub async fn refresh(&self, loads: &[GroupLoad], directory: &dyn AccountDirectory) {
        let mut lookups = Vec::new();
        for load in loads.iter().filter(|load| load.is_overloaded) {
            lookups.extend(load.busiest.iter().map(|work| self.look_up(work.account, directory)));
        }
        let addresses = join_all(lookups).await;
        *self.0.lock() = addresses.into_iter().flatten().collect();
    }

    /// Returns a finding for each overloaded shard, unless a fault of the node explains the waits.
    pub fn problems(&self, loads: &[GroupLoad], health: &NodeHealth) -> Vec<Finding> {
        if health.degraded.is_some() || health.stalled().is_some() {
            return Vec::new();
        }
        let addresses = self.0.lock();
        let overloaded = loads.iter().filter(|load| load.is_overloaded);
        overloaded.map(|load| problem(load, &addresses)).collect()
    }

    async fn look_up(
        &self,
        id: AccountId,
        directory: &dyn AccountDirectory,
    ) -> Option<(AccountId, Address)> {
        let lookup = directory.read(meta_query::account_by_id(id));
        let address = match timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(record)) => record?.address,
            Ok(Err(_)) | Err(_) => self.0.lock().get(&id)?.clone(),
        };
        Some((id, address))
    }
}

fn problem(load: &GroupLoad, addresses: &BTreeMap<AccountId, Address>) -> Finding {
    let describe = |work: &AccountWork| {
        let name = match addresses.get(&work.account) {
            Some(address) => address.to_string(),
            None => format!("account {}", work.account),
        };
        format!("{name} ({}, {}%)", work.command, work.share_percent)
    };
    let shard = group_name(load.shard);
    let mut found = format!(
        "Overload of {shard}: commands have waited up to {} s, with {} refused.",
        load.longest_wait.as_secs(),
        load.refusals
    );
    if !load.busiest.is_empty() {
        let busiest: Vec<String> = load.busiest.iter().map(describe).collect();
        found.push_str(&format!(" Busiest accounts: {}.", busiest.join(", ")));
    }
    let dominant = (load.busiest.first())
        .filter(|work| work.share_percent >= DOMINANT_PERCENT)
        .and_then(|work| Some((addresses.get(&work.account)?, work.command)));
    let advice = match dominant {
        Some((address, "delivery")) => format!(
            "Find the senders with `mailrook trace {address}`, and block a flood with \
             `mailrook rule add`."
        ),
        Some((address, _)) => format!(
            "If the work is unwanted, run `mailrook session kill --account {address}`, or \
             `mailrook account disable {address}` if its client returns. In a cluster, \
             `mailrook cluster move {address} --to shard:N` gives it a quieter shard."
        ),
        None => "If this lasts, add CPU capacity or, in a cluster, spread the accounts with \
                 `mailrook cluster move ADDRESS --to shard:N`."
            .to_owned(),
    };
    let finding = Finding::new(Severity::Warning, "node", &shard, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Load)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::{MetaCommand, MetaReply, NewAccount};
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::{Domain, ShardId};

    use super::*;

    async fn add_alice(directory: &dyn AccountDirectory) -> AccountId {
        let domain = MetaCommand::AddDomain(Domain::parse("a.test").unwrap());
        directory.command(domain).await.unwrap();
        let new = NewAccount {
            address: Address::parse("alice@a.test").unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        match directory.command(MetaCommand::AddAccount(new)).await {
            Ok(MetaReply::Account(record)) => record.id,
            other => panic!("{other:?}"),
        }
    }

    fn overloaded(account: AccountId, command: &'static str, share_percent: u8) -> GroupLoad {
        GroupLoad {
            is_overloaded: true,
            longest_wait: Duration::from_secs(7),
            busiest: vec![AccountWork { account, command, share_percent }],
            ..GroupLoad::idle(ShardId(2))
        }
    }

    #[tokio::test]
    async fn overload_names_the_shard_the_address_and_the_command() {
        let (directory, check) = (MemoryCluster::new(), OverloadHealth::default());
        let alice = add_alice(&directory).await;
        let loads = [GroupLoad::idle(ShardId(1)), overloaded(alice, "COPY", 97)];
        for is_reachable in [true, false] {
            directory.set_reachable(is_reachable);
            check.refresh(&loads, &directory).await;
            let problems = check.problems(&loads, &NodeHealth::default());
            assert_eq!(problems.len(), 1);
            assert_eq!(
                problems[0].found,
                "Overload of shard 2: commands have waited up to 7 s, with 0 refused. \
                 Busiest accounts: alice@a.test (COPY, 97%)."
            );
        }
        for (command, percent, step) in [
            ("COPY", 97, "session kill --account alice@a.test"),
            ("delivery", 97, "mailrook trace"),
            ("COPY", 5, "spread the accounts"),
        ] {
            let problem = problem(&overloaded(alice, command, percent), &check.0.lock());
            assert!(problem.advice.unwrap().contains(step), "{step}");
        }
    }

    #[test]
    fn stalled_disk_is_not_blamed_on_an_account() {
        let (check, mut health) = (OverloadHealth::default(), NodeHealth::default());
        let loads = [overloaded(AccountId(7), "COPY", 100)];
        assert!(check.problems(&loads, &health)[0].found.contains("account a7"));
        health.latencies.fsync_ms = 45_000;
        assert_eq!(check.problems(&loads, &health), []);
    }
}
