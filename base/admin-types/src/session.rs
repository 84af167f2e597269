//! Client sessions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Protocol of a session, with or without TLS.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum SessionProtocol {
    /// IMAP
    Imap,
    /// POP3
    Pop3,
    /// SMTP, including submission
    Smtp,
    /// LMTP
    Lmtp,
    /// ManageSieve
    #[value(name = "managesieve")]
    ManageSieve,
}

/// A page of sessions, ordered by node, then oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionPage {
    pub sessions: Vec<SessionInfo>,
    /// Unreachable nodes, whose sessions are missing.
    #[serde(default)]
    pub unreached: Vec<UnreachedNode>,
    /// Cursor for the next page; `None` on the last page.
    #[serde(default)]
    pub next: Option<String>,
    /// Browser sessions, which are not tied to a node. Included on the first page only.
    #[serde(default)]
    pub browsers: Vec<BrowserSessionInfo>,
    /// Reason why the list of browser sessions may be incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub browsers_incomplete: Option<String>,
}

/// A browser that is logged in, whether or not it is connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BrowserSessionInfo {
    /// `browser-` followed by the account number and the session ID.
    pub id: String,
    pub user: String,
    /// Client address at login.
    pub peer: Option<String>,
    /// `User-Agent` of the login.
    pub device: String,
    /// Start time (RFC 3339).
    pub since: String,
    /// Time of last use (RFC 3339), accurate to an hour.
    pub last_used: String,
}

/// A node that did not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnreachedNode {
    pub node: String,
    pub why: String,
}

/// An IMAP, POP3, ManageSieve, SMTP or LMTP session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionInfo {
    /// Node name and the session's ID in that node's log, such as `mail1-5kx0c2m9rt`.
    pub id: String,
    pub node: String,
    /// Service name, such as `imaps`.
    pub service: String,
    pub peer: String,
    /// Address that the peer, a front end, has named as that of its client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub originating_ip: Option<String>,
    pub tls: bool,
    /// Authenticated user.
    pub user: Option<String>,
    /// Start time (RFC 3339).
    pub since: String,
    /// External back end to which the session is proxied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backend: Option<String>,
    /// Selected mailbox.
    pub mailbox: Option<String>,
    /// Command in progress.
    pub command: Option<String>,
    /// Duration of the current command, or idle time since the last one.
    pub lasting_ms: u64,
    /// Shard that holds the account, according to the node's cache.
    pub shard: Option<u32>,
    /// Name of the shard's leader, according to the node's cache.
    pub leader: Option<String>,
    /// Bytes received, excluding TLS overhead.
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Number of commands that stalled during a failover or account move and then completed.
    pub resumed: u32,
    /// Number of retried store requests.
    pub replayed: u32,
    /// Reason given for closing the session; set while it is closing.
    pub ended: Option<String>,
}

/// A session and its recent stalls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionDetail {
    pub session: SessionInfo,
    /// Most recent stalls, oldest first.
    pub stalls: Vec<SessionStall>,
}

/// A period during which a command was stalled by a failover or an account move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionStall {
    /// Time at which the command resumed or failed (RFC 3339).
    pub at: String,
    pub command: Option<String>,
    /// Cause of the stall: `fail-over` or `move`.
    pub cause: String,
    pub shard: u32,
    /// Name of the shard's leader before the stall, if known. The next field has the leader after
    /// it.
    pub leader_before: Option<String>,
    pub leader_after: Option<String>,
    pub stalled_ms: u64,
    /// Number of store requests retried during the stall.
    pub replays: u32,
    /// Outcome of the stalled command: `done` or `given up`.
    pub outcome: String,
}

/// Sessions that were asked to close. They end within a few seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionsEnded {
    /// Number of sessions.
    pub ended: u64,
    /// IDs of the first 1,000 sessions.
    pub ids: Vec<String>,
    /// Unreachable nodes, which may have more matching sessions.
    #[serde(default)]
    pub unreached: Vec<UnreachedNode>,
}

impl SessionProtocol {
    /// Returns the protocol that sessions of the given service use.
    pub fn of_service(service: &str) -> Option<SessionProtocol> {
        Some(match service {
            "imap" | "imaps" => SessionProtocol::Imap,
            "pop3" | "pop3s" => SessionProtocol::Pop3,
            "smtp" | "submission" | "submissions" => SessionProtocol::Smtp,
            "lmtp" => SessionProtocol::Lmtp,
            "managesieve" => SessionProtocol::ManageSieve,
            _ => return None,
        })
    }

    /// Protocol name as used in metrics, such as `imap`.
    pub fn name(self) -> &'static str {
        match self {
            SessionProtocol::Imap => "imap",
            SessionProtocol::Pop3 => "pop3",
            SessionProtocol::Smtp => "smtp",
            SessionProtocol::Lmtp => "lmtp",
            SessionProtocol::ManageSieve => "managesieve",
        }
    }
}

impl SessionInfo {
    /// Describes the session's activity, such as `INBOX: UID FETCH for 12s`.
    pub fn doing(&self) -> String {
        let lasting = format_duration_ms(self.lasting_ms);
        let doing = match (&self.command, &self.ended) {
            (_, Some(_)) => "closing".to_owned(),
            (Some(command), None) => format!("{command} for {lasting}"),
            (None, None) => match &self.backend {
                Some(backend) => format!("proxied to {backend} for {lasting}"),
                None => format!("idle for {lasting}"),
            },
        };
        match &self.mailbox {
            Some(mailbox) => format!("{mailbox}: {doing}"),
            None => doing,
        }
    }
}

/// Formats a duration, using only the largest unit that fits.
pub fn format_duration_ms(ms: u64) -> String {
    const UNITS: [(&str, u64); 4] =
        [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
    match UNITS.iter().find(|(_, factor)| ms >= *factor) {
        Some((unit, factor)) => format!("{}{unit}", ms / factor),
        None => format!("{ms}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_at_a_glance() {
        for (ms, text) in
            [(0, "0ms"), (143, "143ms"), (12_900, "12s"), (61_000, "1m"), (200_000_000, "2d")]
        {
            assert_eq!(format_duration_ms(ms), text);
        }
    }
}
