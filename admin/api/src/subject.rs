//! Descriptions of requests for the log. They contain what an administrator needs for auditing, and
//! never a password, token or message.

use std::fmt::Display;

use crate::AdminRequest;
use mailrook_types::Address;

/// Maximum number of list items to show.
const NAMED_MAX: usize = 5;

impl AdminRequest {
    /// Describes the request's target in command-line terms; `None` if the command name is
    /// sufficient.
    pub fn subject(&self) -> Option<String> {
        let given = |value: &Option<Address>| value.as_ref().map(ToString::to_string);
        match self {
            AdminRequest::DomainAdd { domain, .. }
            | AdminRequest::DomainRemove { domain }
            | AdminRequest::DomainDns { domain }
            | AdminRequest::DomainDnsCheck { domain }
            | AdminRequest::DkimCreate { domain, .. }
            | AdminRequest::DkimList { domain } => Some(domain.to_string()),
            AdminRequest::BackendAdd { name, .. }
            | AdminRequest::BackendSet { name, .. }
            | AdminRequest::BackendShow { name }
            | AdminRequest::BackendCheck { name, .. }
            | AdminRequest::BackendRemove { name } => Some(format!("{name:?}")),
            AdminRequest::DomainBackend { domain, backend } => {
                Some(format!("{domain}: {:?}", backend.as_deref().unwrap_or("-")))
            }
            AdminRequest::AccountHome {
                address, backend, ..
            } => Some(format!(
                "{address}: {:?}",
                backend.as_deref().unwrap_or("-")
            )),
            AdminRequest::DomainCatchAll { domain, target } => {
                let target = target
                    .as_ref()
                    .map_or("nobody".to_owned(), ToString::to_string);
                Some(format!("{domain} to {target}"))
            }
            AdminRequest::DkimActivate {
                domain, selector, ..
            }
            | AdminRequest::DkimRetire { domain, selector }
            | AdminRequest::DkimRemove { domain, selector } => {
                Some(format!("{selector} of {domain}"))
            }
            AdminRequest::AccountAdd { address, .. }
            | AdminRequest::AccountShow { address }
            | AdminRequest::AccountRemove { address }
            | AdminRequest::AccountEnable { address, .. }
            | AdminRequest::AccountLockout { address, .. }
            | AdminRequest::AccountQuota { address, .. }
            | AdminRequest::PasswordList { address }
            | AdminRequest::AppPasswordList { address }
            | AdminRequest::SecondFactorOff { address }
            | AdminRequest::MailboxList { address }
            | AdminRequest::MailboxWhere { address }
            | AdminRequest::MoveUnpin { address }
            | AdminRequest::SieveShow { address }
            | AdminRequest::SieveActivate {
                address,
                name: None,
            }
            | AdminRequest::VacationSet { address, .. }
            | AdminRequest::VacationOff { address }
            | AdminRequest::Restore { user: address, .. } => Some(address.to_string()),
            AdminRequest::AccountImport { accounts, dry_run } => {
                let users: Vec<&Address> = accounts.iter().map(|new| &new.address).collect();
                let mode = if *dry_run { " (dry run)" } else { "" };
                Some(format!("{}{mode}", some(&users)))
            }
            AdminRequest::AccountRename { from, to } => Some(format!("{from} to {to}")),
            AdminRequest::PasswordAdd { address, name, .. }
            | AdminRequest::PasswordSet { address, name, .. }
            | AdminRequest::PasswordRemove { address, name }
            | AdminRequest::SieveActivate {
                address,
                name: Some(name),
            }
            | AdminRequest::AppPasswordAdd { address, name, .. }
            | AdminRequest::AppPasswordRemove { address, name } => {
                Some(format!("{name:?} of {address}"))
            }
            AdminRequest::AliasAdd { address, targets }
            | AdminRequest::ForwardSet {
                address, targets, ..
            }
            | AdminRequest::AliasRemove { address, targets } => Some(match targets.is_empty() {
                true => address.to_string(),
                false => format!("{address}: {}", some(targets)),
            }),
            AdminRequest::Delegation(request) => request.subject(),
            AdminRequest::Lifecycle(request) => request.subject(),
            AdminRequest::Report(request) => request.subject(),
            AdminRequest::DkimRotation(request) => request.subject(),
            AdminRequest::MailboxShare {
                owner,
                mailbox,
                with,
                rights,
            } => Some(format!("{owner}/{mailbox} with {with}: {rights}")),
            AdminRequest::SieveList { owner } => Some(owner.to_string()),
            AdminRequest::SieveGet { owner, name }
            | AdminRequest::SievePut { owner, name, .. }
            | AdminRequest::SieveRemove { owner, name } => Some(format!("{name:?} of {owner}")),
            AdminRequest::MailboxShares { owner, .. } => Some(owner.to_string()),
            AdminRequest::MailboxSpecialUse {
                address,
                mailbox,
                special_use,
            } => {
                let special_use = special_use.as_deref().unwrap_or("none");
                Some(format!("{address}/{mailbox}: {special_use}"))
            }
            AdminRequest::MailboxMove { users, to, .. } => {
                Some(format!("{} to {}", some(users), String::from(to.clone())))
            }
            AdminRequest::MovePause { ids, .. }
            | AdminRequest::MoveCancel { ids }
            | AdminRequest::MoveShow { ids } => (!ids.is_empty()).then(|| some(ids)),
            AdminRequest::NodeDrain { name, .. }
            | AdminRequest::NodeRemove { name }
            | AdminRequest::NodeReplace { name, .. } => Some(name.clone()),
            AdminRequest::ClusterSet {
                copies,
                heal_after_ms,
                shards,
                preferred_zone,
                auto_rebalance_bytes_per_second,
            } => Some(
                [
                    copies.map(|copies| format!("replicas {copies}")),
                    heal_after_ms.map(|ms| format!("heal-after {ms} ms")),
                    shards.map(|shards| format!("shards {shards}")),
                    (preferred_zone.as_ref()).map(|zone| format!("preferred-zone {zone:?}")),
                    auto_rebalance_bytes_per_second
                        .map(|rate| format!("auto-rebalance {rate} B/s")),
                ]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join(", "),
            ),
            AdminRequest::BayesLearn { user, .. }
            | AdminRequest::BayesStats { user }
            | AdminRequest::BayesScore { user, .. }
            | AdminRequest::BayesForget { user } => given(user),
            AdminRequest::BayesLearnMailbox { user, mailbox, .. } => {
                Some(format!("{user}/{mailbox}"))
            }
            AdminRequest::MigrationStart { accounts, .. } => {
                let users: Vec<_> = accounts.iter().map(|account| &account.user).collect();
                Some(some(&users))
            }
            AdminRequest::MigrationChange { users, action, .. } => {
                Some(format!("{action:?}: {}", some(users)))
            }
            AdminRequest::Trace(request) => request.subject(),
            AdminRequest::SessionShow { id } => Some(id.clone()),
            AdminRequest::SessionKill { id, user, .. } => id.clone().or_else(|| given(user)),
            AdminRequest::QueueFind { log_id } => Some(log_id.clone()),
            AdminRequest::QueueShow { id } | AdminRequest::QueueRead { id, .. } => {
                Some(id.to_string())
            }
            AdminRequest::QueueChange { jobs, change } => {
                Some(format!("{change:?}: {}", some(jobs)))
            }
            AdminRequest::BackupCreate { destination, .. }
            | AdminRequest::BackupPrune { destination, .. } => destination
                .as_ref()
                .map(|destination| destination.to.clone()),
            AdminRequest::CertificateRenew { name, .. } => name.as_ref().map(ToString::to_string),
            AdminRequest::Quota(request) => request.subject(),
            AdminRequest::Administrator(request) => request.subject(),
            AdminRequest::Journal(request) => request.subject(),
            AdminRequest::Message(request) => request.subject(),
            AdminRequest::FolderRestore(request) => request.subject(),
            AdminRequest::Sending(request) => request.subject(),
            AdminRequest::Rule(request) => request.subject(),
            AdminRequest::AccountSync(request) => request.subject(),
            AdminRequest::BackupRun { id } => Some(id.clone()),
            AdminRequest::Doctor { domain, .. } => domain.as_ref().map(ToString::to_string),
            AdminRequest::DomainList { .. }
            | AdminRequest::BackendList
            | AdminRequest::AccountList { .. }
            | AdminRequest::AliasList { .. }
            | AdminRequest::MigrationList { .. }
            | AdminRequest::MigrationRate { .. }
            | AdminRequest::MoveList { .. }
            | AdminRequest::MovePins { .. }
            | AdminRequest::MoveRate { .. }
            | AdminRequest::Rebalance { .. }
            | AdminRequest::NodeToken { .. }
            | AdminRequest::NodeList
            | AdminRequest::ClusterRotateCa
            | AdminRequest::ClusterRewindTime
            | AdminRequest::ClusterUpgrade
            | AdminRequest::ClusterVerify
            | AdminRequest::ClusterScrub
            | AdminRequest::SessionList { .. }
            | AdminRequest::QueueList { .. }
            | AdminRequest::QueueSummary { .. }
            | AdminRequest::Status
            | AdminRequest::Health
            | AdminRequest::Overview
            | AdminRequest::MetricHistory { .. }
            | AdminRequest::Reload
            | AdminRequest::EraseDeleted { .. }
            | AdminRequest::ClearErrors
            | AdminRequest::Stop => None,
        }
    }
}

/// Formats a truncated list, such as `a, b and 40 more`.
pub(crate) fn some(all: &[impl Display]) -> String {
    let named: Vec<String> = all
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .collect();
    let named = named.join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_log_says_whom_and_no_secret() {
        let told = |request| {
            let request: AdminRequest = serde_json::from_value(request).unwrap();
            (request.name(), request.subject().unwrap_or_default())
        };
        assert_eq!(
            told(json!({"command": "account-enable", "address": "a@b.test", "enabled": false})),
            ("account-disable", "a@b.test".to_owned())
        );
        assert_eq!(
            told(
                json!({"command": "password-set", "address": "a@b.test", "name": "phone", "password": "s3cret"})
            ),
            ("password-set", "\"phone\" of a@b.test".to_owned())
        );
        assert_eq!(
            told(json!({"command": "move-cancel", "ids": [1, 2, 3, 4, 5, 6, 7]})),
            ("move-cancel", "1, 2, 3, 4, 5 and 2 more".to_owned())
        );
        assert_eq!(told(json!({"command": "stop"})), ("stop", String::new()));
    }
}
