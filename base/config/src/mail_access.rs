//! Tables `[imap]` and `[pop3]`.

use mailrook_budget::sizing::MemoryShare;
use serde::Serialize;

use super::{
    HiddenExtension,
    declaration::{defaults, settings},
    value::{ByteSize, TimeSpan, boolean, single_line, size, span, string_list},
};

settings! {
    /// Settings of IMAP.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct ImapConfig(budget: u64) for Plain("imap") {
        /// Maximum size of a message that a client can APPEND.
        append_size_max: ByteSize = "50MB", size("64KB", "1GB"), agree(Proxy);
        /// Memory for message bodies that IMAP and POP3 clients read more than once. `"0B"`
        /// disables this cache.
        body_cache: ByteSize, size("0B", "1TiB"),
            default_is("a share of `memory.budget`"), example("128MiB")
            => |_| ByteSize(MemoryShare::Bodies.of(budget));
        /// Inactivity timeout. RFC 9051 §5.4 requires at least 30 minutes.
        idle_timeout: TimeSpan = "30m", span("30m", "1d");
        /// One-line description of the server that mail clients can display (the annotation
        /// `/shared/comment`).
        #[serde(skip_serializing_if = "Option::is_none")]
        comment: Option<String>, single_line, agree(Proxy),
            example("Questions? Room 5, or phone 123");
        /// Capabilities to [hide](../guides/accounts/mail-clients.md) from all clients, or with
        /// `for` from the client that gives this name in its ID command.
        hidden_capabilities: Vec<HiddenExtension<String>>, string_list(HiddenExtension::parse_imap),
            reloadable, agree(Proxy), example(["NOTIFY", "QRESYNC for Example Mail"]);
        /// Makes `BODY` and `TEXT` [search what people see](../guides/accounts/mail-clients.md): no
        /// markup, but attached documents, and words in spite of their accents.
        search_visible_text: bool = true, boolean, reloadable, agree(Proxy);
        /// Lets users share folders with the groups of their own domain, and with `anyone` in it.
        share_with_groups: bool = false, boolean, reloadable, agree(Proxy);
    }
}

impl Default for ImapConfig {
    fn default() -> ImapConfig {
        defaults(|section| ImapConfig::read(section, u64::MAX))
    }
}

settings! {
    /// Settings of POP3.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct Pop3Config for Plain("pop3") {
        /// Inactivity timeout. RFC 1939 §3 requires at least 10 minutes.
        idle_timeout: TimeSpan = "10m", span("10m", "1d");
        /// Allow only one session per account (RFC 1939 §4). Dovecot's default is `false`.
        lock_session: bool = true, boolean;
        /// Mark retrieved messages as read when the session ends. Dovecot's default is `true`.
        mark_seen: bool = false, boolean;
    }
}

impl Default for Pop3Config {
    fn default() -> Pop3Config {
        defaults(Pop3Config::read)
    }
}
