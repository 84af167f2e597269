//! Reports expunged mail that occupies a disk which is short of space.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_cluster::{Node, UnfreedMail};
use mailrook_store_api::{AccountDirectory, DirectoryCalls as _, meta::meta_query};
use mailrook_types::{AccountId, Address, Domain};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

/// Timeout for looking up the addresses, well within that of a health report.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of accounts that are named.
const NAMED_MAX: usize = 3;

const MB: u64 = 1_000_000;

/// Check of unfreed mail, with the last known addresses of the accounts that it names.
#[derive(Default)]
pub struct UnfreedMailHealth(Mutex<BTreeMap<AccountId, Address>>);

impl UnfreedMailHealth {
    /// Looks up the accounts to be named.
    pub async fn refresh(&self, node: &Node, directory: &dyn AccountDirectory) {
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let mut addresses = BTreeMap::new();
        for mail in
            reportable(node.unfreed_mail(), node.status().disk_full).into_iter().take(NAMED_MAX)
        {
            let lookup = directory.read(meta_query::account_by_id(mail.account));
            if let Ok(Ok(Some(record))) = timeout_at(deadline, lookup).await {
                addresses.insert(mail.account, record.address);
            }
        }
        *self.0.lock() = addresses;
    }

    /// Returns a finding if an account has exceeded its allowance, or a full disk holds unfreed mail.
    pub fn problem(
        &self,
        host: &Domain,
        unfreed: Vec<UnfreedMail>,
        is_disk_full: bool,
    ) -> Option<Finding> {
        let unfreed = reportable(unfreed, is_disk_full);
        let expires_in = unfreed.iter().map(|mail| mail.expires_in).max()?;
        let addresses = self.0.lock();
        let describe = |mail: &UnfreedMail| {
            let name = match addresses.get(&mail.account) {
                Some(address) => address.to_string(),
                None => format!("account {}", mail.account),
            };
            if mail.bytes == 0 {
                return format!("{name} (uploads limited until space is freed)");
            }
            let limited =
                if mail.is_limited && !is_disk_full { ", over its upload limit" } else { "" };
            format!("{name} ({} MB{limited})", mail.bytes.div_ceil(MB))
        };
        let accounts: Vec<String> = unfreed.iter().take(NAMED_MAX).map(describe).collect();
        let (expiry, advice) = match is_disk_full {
            true => (
                "early because the disk is full".to_owned(),
                "Reclaiming starts within 15 minutes, or run `mailrook cluster erase-deleted`.",
            ),
            false => (
                format!("within {} min", expires_in.as_secs() / 60 + 1),
                "Look for a mail client that keeps saving and deleting messages. Incoming mail is \
                 not affected. `mailrook cluster erase-deleted` frees the space sooner.",
            ),
        };
        let amount = match total_bytes(&unfreed).div_ceil(MB) {
            0 => "The disk is still short of space after expunged mail expired".to_owned(),
            mb => {
                format!("Expunged mail still takes up to {mb} MB of the disk, and expires {expiry}")
            }
        };
        let found = format!("{amount}. Accounts: {}.", accounts.join(", "));
        let finding = Finding::new(Severity::Warning, "node", host, found);
        Some(finding.with_advice(advice).in_subsystem(Subsystem::Disk))
    }
}

/// Sorts limited accounts first, then by size. Returns nothing if there is no problem.
fn reportable(mut unfreed: Vec<UnfreedMail>, is_disk_full: bool) -> Vec<UnfreedMail> {
    // A full disk refuses the uploads of all accounts.
    unfreed.retain(|mail| mail.bytes > 0 || !is_disk_full);
    let fills_disk = is_disk_full && total_bytes(&unfreed) >= MB;
    if !fills_disk && !unfreed.iter().any(|mail| mail.is_limited) {
        return Vec::new();
    }
    unfreed.sort_by_key(|mail| Reverse((mail.is_limited && !is_disk_full, mail.bytes)));
    unfreed
}

fn total_bytes(unfreed: &[UnfreedMail]) -> u64 {
    unfreed.iter().map(|mail| mail.bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfreed_mail_is_reported_with_amount_expiry_and_account() {
        let health = UnfreedMailHealth::default();
        let address = Address::parse("a@m.test").unwrap();
        health.0.lock().insert(AccountId(7), address);
        let found = |is_limited, is_disk_full| {
            let mail = UnfreedMail {
                account: AccountId(7),
                bytes: 36 * MB,
                expires_in: Duration::from_secs(3_000),
                is_limited,
            };
            let finding =
                health.problem(&Domain::parse("m.test").unwrap(), vec![mail], is_disk_full);
            finding.map(|finding| finding.found)
        };
        assert_eq!(found(false, false), None);
        assert_eq!(
            found(true, false).unwrap(),
            "Expunged mail still takes up to 36 MB of the disk, and expires within 51 min. \
             Accounts: a@m.test (36 MB, over its upload limit)."
        );
        assert!(found(false, true).unwrap().ends_with("a@m.test (36 MB)."));
    }

    #[test]
    fn account_at_its_floor_is_named() {
        let mail = UnfreedMail {
            account: AccountId(7),
            bytes: 0,
            expires_in: Duration::ZERO,
            is_limited: true,
        };
        let (health, host) = (UnfreedMailHealth::default(), Domain::parse("m.test").unwrap());
        let finding = health.problem(&host, vec![mail.clone()], false).unwrap();
        assert!(finding.found.contains("7 (uploads limited until"));
        assert!(finding.advice.unwrap().contains("erase-deleted"));
        assert_eq!(health.problem(&host, vec![mail], true), None);
    }
}
