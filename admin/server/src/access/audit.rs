//! Filters the audit log for callers whose role is limited to certain domains.
//!
//! An entry names its target only in text. It is visible if its command is about a domain's own
//! records, and its subject begins with a name in the scope and names no other local domain.

use mailrook_admin_api::AuditEntryInfo;
use mailrook_store_api::{AccountDirectory, StoreError};

use super::{DomainScope, scope::domains_in};
use crate::queue::split_audit_subject;

/// Prefixes of the commands whose audit entries a domain-limited caller may see. Commands for
/// journals, searches, relay hosts and roles are excluded.
const COMMANDS: [&str; 19] = [
    "account-",
    "alias-",
    "app-password-",
    "autoexpunge-",
    "dkim-",
    "domain-",
    "forward-",
    "mailbox-",
    "message-remove",
    "password-",
    "quota-",
    "rule-",
    "second-factor-",
    "send-as-",
    "session-",
    "sieve-",
    "sso-",
    "team-",
    "vacation-",
];

/// Commands about outbound mail whose audit entries a domain-limited caller may see.
const SENDING_COMMANDS: [&str; 3] = ["sending-hold", "sending-limits", "sending-release"];

/// Command that has an entry for each domain whose mail it changed. Like the queue, such an entry
/// shows the domain's mail in full, even if the other party is in another local domain.
const QUEUE_COMMAND: &str = "queue-change";

impl DomainScope {
    /// Returns the part of an audit entry that the caller may see, without a directory lookup.
    pub(crate) fn visible_entry(&self, entry: AuditEntryInfo) -> Option<AuditEntryInfo> {
        if self.is_site() {
            return Some(entry);
        }
        // RFC 3339 times in UTC sort as text.
        let scope = self.past(|created| created.rfc3339() <= entry.at);
        scope.own_entry(entry)
    }

    fn own_entry(&self, mut entry: AuditEntryInfo) -> Option<AuditEntryInfo> {
        let mut commands = COMMANDS.iter().chain(&SENDING_COMMANDS);
        if entry.command == QUEUE_COMMAND {
            let (domain, subject) = split_audit_subject(entry.subject.as_deref()?)?;
            entry.subject = Some(self.contains(&domain).then_some(subject)?);
        } else if !commands.any(|prefix| entry.command.starts_with(prefix))
            || !self.owns_subject(entry.subject.as_deref()?)
        {
            return None;
        }
        let name = entry.actor.split(' ').next().unwrap_or_default();
        if self.contains_address(name) {
            return Some(entry);
        }
        if name.contains('@') {
            "another administrator".clone_into(&mut entry.actor);
        }
        // Only a request that succeeded proves that its actor has a role in this domain.
        (entry.outcome == "done").then_some(entry)
    }

    /// Removes the audit entries that also name a local domain outside the caller's scope.
    pub(super) async fn retain_own_entries(
        &self,
        directory: &dyn AccountDirectory,
        entries: &mut Vec<AuditEntryInfo>,
    ) -> Result<(), StoreError> {
        for entry in std::mem::take(entries) {
            let text = [&entry.subject, &entry.error].map(|text| text.as_deref().unwrap_or(""));
            if entry.command == QUEUE_COMMAND
                || !self.mentions_foreign(directory, &text.join(" ")).await?
            {
                entries.push(entry);
            }
        }
        Ok(())
    }

    fn owns_subject(&self, subject: &str) -> bool {
        // Quoted text, such as the name of a password, is not the target.
        let unescaped = subject.replace("\\\\", "").replace("\\\"", "");
        let unquoted: String = unescaped.split('"').step_by(2).collect();
        let is_site_rule = unquoted.split([' ', '(']).any(|word| word == "site:");
        !is_site_rule && domains_in(&unquoted).first().is_some_and(|domain| self.contains(domain))
    }
}
