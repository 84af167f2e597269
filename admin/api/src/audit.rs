//! Descriptions of requests and replies for the log. They contain what an administrator needs for
//! auditing, and never a password, token or message.

use std::{fmt::Display, fs};

use mailrook_types::Address;

use crate::{AdminReply, LimitSetting, RuleInfo, RuleReply};

/// Maximum number of list items to show.
const NAMED_MAX: usize = 5;

/// HTTP header in which a client on the Unix socket reports its login UID, because a sandboxed
/// server cannot read that UID from the kernel.
pub const LOGIN_UID_HEADER: &str = "mailrook-login-uid";

/// Returns the UID with which the user of a process logged in; sudo and su leave it unchanged.
/// `process` is a PID or `self`.
pub fn login_uid(process: &str) -> Option<u32> {
    let text = fs::read_to_string(format!("/proc/{process}/loginuid")).ok()?;
    // The highest value means that the process belongs to no login.
    text.trim().parse().ok().filter(|uid| *uid != u32::MAX)
}

/// Formats a truncated list, such as `a, b and 40 more`.
pub(crate) fn some(all: &[impl Display]) -> String {
    let named: Vec<String> = all.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    let named = named.join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Describes the limits that `account-quota` sets.
pub(crate) fn describe_quota(
    address: &Address,
    bytes: Option<Option<u64>>,
    messages: Option<Option<u64>>,
) -> String {
    let [bytes, messages] = [bytes, messages].map(|limit| match limit {
        Some(stored) => LimitSetting::from_stored(stored).to_string(),
        None => "unchanged".to_owned(),
    });
    format!("{address}: bytes {bytes}, messages {messages}")
}

/// Describes a rate limit.
pub(crate) fn describe_rate(bytes_per_second: Option<u64>) -> String {
    let rate = bytes_per_second.map_or("unlimited".to_owned(), |rate| rate.to_string());
    format!("{rate} B/s")
}

impl AdminReply {
    /// Returns one text for each audit entry that the reply adds to. A change of queued mail has an
    /// entry for each domain.
    pub fn audit_details(&self) -> Vec<String> {
        match self {
            AdminReply::QueueChanged { audit_details, .. } => audit_details.clone(),
            AdminReply::SettingsOutcome { settings_outcome } => settings_outcome.audit_details(),
            other => Vec::from_iter(other.audit_detail()),
        }
    }

    /// Describes details for the audit log that only the reply contains: the id of a new rule, the
    /// content of removed rules, and the outcome of a sync.
    pub fn audit_detail(&self) -> Option<String> {
        if let AdminReply::AccountSync { account_sync_reply } = self {
            return account_sync_reply.audit_detail();
        }
        let AdminReply::Rule { rule_reply } = self else {
            return None;
        };
        let describe = |rule: &RuleInfo| {
            let (scope, action) = (rule.scope.name(), rule.action.name());
            format!("{scope}: {action} {}", rule.description)
        };
        match &**rule_reply {
            RuleReply::Added { rule, .. } => Some(format!("rule {}", rule.id)),
            RuleReply::Removed { removed } => {
                Some(Vec::from_iter(removed.iter().map(describe)).join("; "))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::AdminRequest;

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
