//! Selection and description of the requests that the audit log records.

use std::fs;

use crate::{AdminReply, AdminRequest, LimitSetting, RestoreStep, RuleInfo, RuleReply};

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

impl AdminRequest {
    /// True if the request may change something, or reads users' mail or scripts. A request that is
    /// not listed here is audited.
    pub fn is_audited(&self) -> bool {
        match self {
            AdminRequest::Trace(request) => request.is_audited(),
            AdminRequest::Rule(request) => request.is_audited(),
            AdminRequest::AccountSync(request) => request.is_audited(),
            AdminRequest::Delegation(request) => request.is_audited(),
            AdminRequest::Lifecycle(request) => request.is_audited(),
            AdminRequest::Report(request) => request.is_audited(),
            AdminRequest::DkimRotation(request) => request.is_audited(),
            AdminRequest::Quota(request) => request.is_audited(),
            AdminRequest::Sending(request) => request.is_audited(),
            AdminRequest::Administrator(request) => request.is_audited(),
            AdminRequest::Journal(request) => request.is_audited(),
            AdminRequest::Message(request) => request.is_audited(),
            AdminRequest::FolderRestore(request) => request.is_audited(),
            AdminRequest::Restore { step, .. } => !matches!(
                step,
                RestoreStep::List { .. }
                    | RestoreStep::FindRestored { .. }
                    | RestoreStep::Policy { add: false, .. }
                    | RestoreStep::Cards { add: false, .. }
            ),
            AdminRequest::AccountImport { dry_run, .. }
            | AdminRequest::MailboxMove { dry_run, .. }
            | AdminRequest::MigrationStart { dry_run, .. }
            | AdminRequest::MigrationChange { dry_run, .. }
            | AdminRequest::BackupPrune { dry_run, .. }
            | AdminRequest::Rebalance { plan: dry_run } => !dry_run,
            AdminRequest::DomainList { .. }
            | AdminRequest::DomainDns { .. }
            | AdminRequest::DomainDnsCheck { .. }
            | AdminRequest::BackendList
            | AdminRequest::BackendShow { .. }
            | AdminRequest::BackendCheck { user: None, .. }
            | AdminRequest::DkimList { .. }
            | AdminRequest::AccountList { .. }
            | AdminRequest::AccountShow { .. }
            | AdminRequest::PasswordList { .. }
            | AdminRequest::AppPasswordList { .. }
            | AdminRequest::AliasList { .. }
            | AdminRequest::MailboxList { .. }
            | AdminRequest::MailboxWhere { .. }
            | AdminRequest::MailboxShares { .. }
            | AdminRequest::MoveList { .. }
            | AdminRequest::MoveShow { .. }
            | AdminRequest::MovePins { .. }
            | AdminRequest::MigrationList { .. }
            | AdminRequest::NodeList
            | AdminRequest::ClusterVerify
            | AdminRequest::BayesStats { .. }
            | AdminRequest::BayesScore { .. }
            | AdminRequest::SessionList { .. }
            | AdminRequest::SessionShow { .. }
            | AdminRequest::QueueList { .. }
            | AdminRequest::QueueShow { .. }
            | AdminRequest::QueueFind { .. }
            | AdminRequest::QueueSummary { .. }
            | AdminRequest::Doctor { .. }
            | AdminRequest::BackupRun { .. }
            | AdminRequest::Status
            | AdminRequest::Health
            | AdminRequest::Overview
            | AdminRequest::MetricHistory { .. }
            | AdminRequest::SieveShow { .. }
            | AdminRequest::SieveList { .. } => false,
            _ => true,
        }
    }

    /// True if one CLI command sends many requests of this kind, which then share an audit entry.
    pub fn is_part_of_series(&self) -> bool {
        matches!(
            self,
            AdminRequest::Restore { .. }
                | AdminRequest::QueueRead { .. }
                | AdminRequest::Message(crate::MessageRequest::Read { .. })
                | AdminRequest::BayesLearn { .. }
                | AdminRequest::BayesLearnMailbox { .. }
        )
    }

    /// Like [`AdminRequest::subject`], but also includes the new quota or rate limit values.
    pub fn audit_subject(&self) -> Option<String> {
        let limit = |value: &Option<u64>| value.map_or("unlimited".to_owned(), |n| n.to_string());
        match self {
            AdminRequest::AccountQuota {
                address,
                quota_bytes,
                quota_messages,
            } => {
                let [bytes, messages] =
                    [*quota_bytes, *quota_messages].map(LimitSetting::from_stored);
                Some(format!("{address}: bytes {bytes}, messages {messages}"))
            }
            AdminRequest::MoveRate { bytes_per_second }
            | AdminRequest::MigrationRate { bytes_per_second } => {
                Some(format!("{} B/s", limit(bytes_per_second)))
            }
            _ => self.subject(),
        }
    }
}

impl AdminReply {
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
