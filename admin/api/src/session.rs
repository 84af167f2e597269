//! Sessions: who is connected.

use serde::{Deserialize, Serialize};

/// Protocol of a session, with or without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum SessionProtocol {
    /// IMAP
    Imap,
    /// POP3
    Pop3,
    /// SMTP, of other servers and of those who send mail
    Smtp,
    /// LMTP
    Lmtp,
}

/// Sessions, node by node, each node's oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionPage {
    pub sessions: Vec<SessionInfo>,
    /// Nodes whose sessions are missing.
    #[serde(default)]
    pub unreached: Vec<UnreachedNode>,
    /// Cursor for the next page; none if nothing follows.
    #[serde(default)]
    pub next: Option<String>,
    /// Browsers that are logged in, which belong to no node. On the first page only.
    #[serde(default)]
    pub browsers: Vec<BrowserSessionInfo>,
    /// Reason why browsers may be missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub browsers_incomplete: Option<String>,
}

/// A browser that is logged in, whether or not it is connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrowserSessionInfo {
    /// `browser-`, the account's number and the session's id.
    pub id: String,
    pub user: String,
    /// Address of the login.
    pub peer: Option<String>,
    /// `User-Agent` of the login.
    pub device: String,
    /// RFC 3339.
    pub since: String,
    /// RFC 3339, give or take an hour.
    pub last_used: String,
}

/// A node that did not answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachedNode {
    pub node: String,
    pub why: String,
}

/// A session of a mail client, or of one that sends mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionInfo {
    /// The node's name, and what the session is called in its log: `mail1-5kx0c2m9rt`.
    pub id: String,
    pub node: String,
    /// `imaps`
    pub service: String,
    pub peer: String,
    pub tls: bool,
    /// User who has logged in.
    pub user: Option<String>,
    /// RFC 3339.
    pub since: String,
    /// The mailbox that is selected.
    pub mailbox: Option<String>,
    /// The command under way.
    pub command: Option<String>,
    /// Duration of that command, or of the silence since the last one.
    pub lasting_ms: u64,
    /// The shard that holds the account, as far as the node has heard.
    pub shard: Option<u32>,
    /// The name of the node that leads the shard, as far as the node has heard.
    pub leader: Option<String>,
    /// Without TLS's own.
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Commands that were held up by a fail-over or a move, and went on.
    pub resumed: u32,
    /// Calls to the store that were sent again.
    pub replayed: u32,
    /// Text that it was ended with; it is on its way out.
    pub ended: Option<String>,
}

/// A session, and what it lived through.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionDetail {
    pub session: SessionInfo,
    /// Last few interruptions, the oldest first.
    pub stalls: Vec<SessionStall>,
}

/// Interruption of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionStall {
    /// Time at which it went on or was given up, RFC 3339.
    pub at: String,
    pub command: Option<String>,
    /// `fail-over` or `move`
    pub cause: String,
    pub shard: u32,
    /// The names of nodes, where known.
    pub leader_before: Option<String>,
    pub leader_after: Option<String>,
    pub stalled_ms: u64,
    /// Calls that were sent again meanwhile.
    pub replays: u32,
    /// `done` or `given up`
    pub outcome: String,
}

/// Sessions that were told to end. They are gone some seconds later at the latest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionsEnded {
    /// Number of sessions.
    pub ended: u64,
    /// Which, but for those beyond the first thousand.
    pub ids: Vec<String>,
    /// Nodes that may have more of them.
    #[serde(default)]
    pub unreached: Vec<UnreachedNode>,
}

impl SessionProtocol {
    /// Protocol of a service's sessions.
    pub fn of_service(service: &str) -> Option<SessionProtocol> {
        Some(match service {
            "imap" | "imaps" => SessionProtocol::Imap,
            "pop3" | "pop3s" => SessionProtocol::Pop3,
            "smtp" | "submission" | "submissions" => SessionProtocol::Smtp,
            "lmtp" => SessionProtocol::Lmtp,
            _ => return None,
        })
    }

    /// In a word, as in the figures: `imap`.
    pub fn name(self) -> &'static str {
        match self {
            SessionProtocol::Imap => "imap",
            SessionProtocol::Pop3 => "pop3",
            SessionProtocol::Smtp => "smtp",
            SessionProtocol::Lmtp => "lmtp",
        }
    }
}

impl SessionInfo {
    /// Describes its activity: `INBOX: UID FETCH for 12s`.
    pub fn doing(&self) -> String {
        let lasting = format_duration_ms(self.lasting_ms);
        let doing = match (&self.command, &self.ended) {
            (_, Some(_)) => "told to end".to_owned(),
            (Some(command), None) => format!("{command} for {lasting}"),
            (None, None) => format!("waits for {lasting}"),
        };
        match &self.mailbox {
            Some(mailbox) => format!("{mailbox}: {doing}"),
            None => doing,
        }
    }
}

/// A time in its largest unit.
pub fn format_duration_ms(ms: u64) -> String {
    const UNITS: [(&str, u64); 4] = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1_000),
    ];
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
        for (ms, text) in [
            (0, "0ms"),
            (143, "143ms"),
            (12_900, "12s"),
            (61_000, "1m"),
            (200_000_000, "2d"),
        ] {
            assert_eq!(format_duration_ms(ms), text);
        }
    }
}
