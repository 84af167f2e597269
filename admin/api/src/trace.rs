//! Message traces, the logins of an account, and the audit log.

use std::net::IpAddr;

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{Permission, Target, operation::operations};

/// Maximum number of messages in one trace.
pub const TRACED_MESSAGES_MAX: u32 = 500;

operations! {
    command: "trace" => Trace;
    replies: TraceReply in Trace { trace_reply } => *trace_reply;

    /// Request about past events. Times are milliseconds since 1970, and inclusive.
    pub enum TraceRequest {
        /// Shows the traces of the latest matching messages.
        Search {
            /// Address, domain, `Message-ID`, log ID, queue ID or IP address. May be empty if
            /// `subject` is given.
            query: String,
            /// Words that the subject must contain, in any order and letter case.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            subject: Option<String>,
            #[serde(default)]
            since_ms: Option<i64>,
            #[serde(default)]
            until_ms: Option<i64>,
            /// Maximum number of messages to show, at most 500.
            limit: u32,
        } => {
            operation: read "search" in Trace;
            call: search -> TraceResult;
            reply: Trace(trace) => trace;
            permission: Lookup;
            targets: [];
            audit: true;
            subject: Some(match subject {
                Some(words) => format!("{query:?}, subject {words:?}"),
                None => format!("{query:?}"),
            });
            log_name: "trace";
            argument_permission: subject.as_ref().map(|_| (Permission::Manage, "searching by subject"));
        }

        /// Shows the retention of trace events, or sets it; 0 turns tracing off.
        Retention {
            #[serde(default)]
            days: Option<u32>,
        } => {
            operation: write "retention" in Trace;
            call: retention -> TraceRetention;
            reply: Retention(retention) => retention;
            permission: Lookup;
            targets: [];
            audit: days.is_some();
            subject: days.map(|days| match days {
                0 => "off".to_owned(),
                days => format!("{days}d"),
            });
            argument_permission: days.map(|_| (Permission::Site, "changing the trace retention"));
        }

        /// Shows an account's last logins and recent failed logins.
        Logins { address: Address } => {
            operation: read "logins" in Trace;
            call: logins -> AccountLoginsInfo;
            reply: Logins(logins) => logins;
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
            log_name: "account-logins";
        }

        /// Lists a page of the audit log, the newest entries first.
        Audit {
            /// Text that an entry must contain, in any letter case.
            #[serde(default)]
            text: Option<String>,
            #[serde(default)]
            since_ms: Option<i64>,
            /// Pagination cursor: `next_until_ms` from the previous page.
            #[serde(default)]
            until_ms: Option<i64>,
        } => {
            operation: read "audit" in Trace;
            call: audit -> (Vec<AuditEntryInfo>, Option<i64>);
            reply: Audit { entries, next_until_ms } => (entries, next_until_ms);
            permission: Lookup;
            targets: [];
            log_name: "audit";
            next_page: Audit { next_until_ms, .. } => *until_ms = Some(next_until_ms?);
        }
    }
}

/// Reply to a [`TraceRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TraceReply {
    /// Message traces.
    Trace(TraceResult),
    /// Retention of trace events.
    Retention(TraceRetention),
    /// Logins of an account.
    Logins(AccountLoginsInfo),
    /// Page of the audit log.
    Audit {
        entries: Vec<AuditEntryInfo>,
        /// Cursor for the next page. Set if older entries may follow, even after an empty page.
        next_until_ms: Option<i64>,
    },
}

/// Result of searching the message traces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceResult {
    /// Matching messages, the oldest first.
    pub messages: Vec<MessageTrace>,
    /// True if older messages match too.
    pub more: bool,
    /// True if the search stopped at a limit or omitted an unavailable shard, so that events may be missing.
    pub incomplete: bool,
    /// Number of events about accepted mail that went unrecorded in the hours searched.
    pub dropped_events: u64,
    /// Number of rejections that went unrecorded in the hours searched.
    pub dropped_refusals: u64,
    /// Current retention; 0 if tracing is off.
    pub retention_days: u32,
}

/// Trace of a single message, with its bounces and automatic replies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MessageTrace {
    pub log_id: String,
    /// Events of the SMTP session, then those of the queue.
    pub events: Vec<TraceEventInfo>,
    /// Latest state of each recipient's copy. The targets of an alias stand for it.
    #[serde(default)]
    pub outcomes: Vec<RecipientOutcomeInfo>,
}

/// Latest state of one recipient's copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RecipientOutcomeInfo {
    pub recipient: String,
    /// `stored`, `accepted`, `bounced`, `discarded`, `held` or `expired`; otherwise `forwarded`,
    /// `returned`, `queued`, `bouncing`, `failed` or `refused`.
    pub outcome: String,
    /// Mailbox, remote reply, rule or reason.
    pub detail: String,
}

/// An event in the processing of a message on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceEventInfo {
    /// Time of the event (RFC 3339).
    pub at: String,
    pub node: String,
    /// Log ID of the message, with a suffix for a bounce or an automatic reply.
    pub log_id: String,
    pub queue_id: Option<String>,
    pub client: Option<TraceClientInfo>,
    /// Envelope sender; empty for the null sender.
    pub sender: Option<String>,
    /// Address in the `From` field.
    pub author: Option<String>,
    pub message_id: Option<String>,
    pub subject: Option<String>,
    pub bytes: Option<u64>,
    pub steps: Vec<TraceStepInfo>,
}

/// Client that sent, or tried to send, a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceClientInfo {
    /// Name of the listener that the client used, or `sendmail` or `jmap`.
    pub service: String,
    pub ip: Option<IpAddr>,
    pub helo: Option<String>,
    /// TLS version.
    pub tls: Option<String>,
    pub user: Option<String>,
}

/// One step within a trace event: a check on the message, or a processing result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceStepInfo {
    /// Kind of the step, such as `filter`, `stored` or `rejected`.
    pub step: String,
    pub recipient: Option<String>,
    pub text: String,
}

/// Retention of trace events, in days; 0 if tracing is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceRetention {
    pub retention_days: u32,
    /// True if the request changed the retention.
    pub changed: bool,
}

/// Logins of an account, the newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountLoginsInfo {
    /// Last successful login for each protocol.
    pub last: Vec<LoginInfo>,
    pub failed: Vec<FailedLoginInfo>,
}

/// A successful login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoginInfo {
    /// Time of the login (RFC 3339).
    pub at: String,
    pub protocol: String,
    pub client: Option<IpAddr>,
    /// Description of the password or token.
    pub credential: String,
}

/// Failed logins with the same protocol, client and cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailedLoginInfo {
    /// Time of the most recent failed login (RFC 3339).
    pub at: String,
    pub protocol: String,
    pub client: Option<IpAddr>,
    pub cause: String,
    pub count: u64,
}

/// Entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditEntryInfo {
    /// Time at which the command began (RFC 3339).
    pub at: String,
    pub node: String,
    /// Issuer of the command: a Unix user, or `token from ADDRESS`.
    pub actor: String,
    /// User who originally logged in, if the command was run through sudo or su.
    pub login_user: Option<String>,
    /// True if the kernel reported `login_user`, false if only the client claimed it.
    pub login_user_verified: bool,
    pub command: String,
    pub subject: Option<String>,
    /// Outcome of the command: `done`, `refused`, `failed` or `started`.
    pub outcome: String,
    pub error: Option<String>,
}
