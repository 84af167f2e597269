//! The table that tells which replies are limits, and what they name. No standard code says either,
//! so it follows the wording of large providers and common MTAs; `replies` has samples.
//!
//! Phrases are matched against a normalised reply: `^`, the reply code, the status, and the words in
//! lower case without punctuation. `<sender>`, `<recipient>`, `<address>` and `<ip>` replace what
//! they stand for. In a phrase, `*` matches any text.

use Cause::{Client, Connections, Mailbox, Message, RecipientDomain, SenderDomain};
use Meaning::{Limit, LimitOn, Names, NoLimit, Quotation, SessionLimit};

/// Subject of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Our address or login, or nothing in particular.
    Client,
    /// The number of our concurrent connections.
    Connections,
    /// The sender's domain, or its address if the reply names only that.
    SenderDomain,
    RecipientDomain,
    Message,
    Mailbox,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The reply passes on the words of a third host, so no other row applies.
    Quotation,
    NoLimit,
    /// A new connection cures it, so nothing is paused.
    SessionLimit,
    Limit,
    /// Both `Limit` and `Names`.
    LimitOn(Cause),
    /// Subject of a reply that another row finds to be a limit.
    Names(Cause),
}

/// The first matching row other than `Names` decides whether a reply is a limit. The first matching
/// row with a cause says on what.
#[rustfmt::skip]
pub(super) const RULES: &[(Meaning, &[&str])] = &[
    // Address verification by Postfix and Exim, and Exchange as a proxy.
    (Quotation, &[
        " said ", "refused to talk to me", "unverified address", "undeliverable address",
        "while verifying", " callout ", "responded with", "remote server returned",
    ]),
    // Gmail and QQ also reject for good. A pause keeps the remaining mail from bouncing.
    (Limit, &[" 4.7.28 ", " 5.7.28 ", "frequency limited"]),
    (NoLimit, &["^2", "^3", "^5"]),
    (SessionLimit, &[
        "per connection", "per session", "this connection", "this session", "one connection",
        "one session", "single connection", "single session",
    ]),
    (NoLimit, &[
        "greylist", "graylist", "grey list", "gray list", "postgrey", "not in whitelist",
        "too many errors", " tls ", "starttls", "connection expired",
        // A full mailbox (RFC 3463 §3.3).
        " 4.2.2 ", "over quota", "overquota", "box*full", "out of storage", "mailbox quota",
        "mailbox <*> quota", "disk quota", "storage quota", "messages in mailbox",
    ]),
    (LimitOn(Connections), &[
        "too many*connections", "too many*sessions", "concurrent*connection", "concurrent*session",
        "simultaneous*connection", "parallel*connection", "number of connections", " max*connections",
        "connection limit", "connections limit", "connection count", "concurrency", "sender thread",
        "trop de connexions",
    ]),
    // A refused login (RFC 4954 §6).
    (NoLimit, &[" 4.7.8 "]),
    (Limit, &[
        "rate limit", "ratelimit", "rate exceeded", "message rate", "unusual rate", "at a rate",
        "throttl", "slow down", "too fast", "too quickly", "too frequent", "too much mail",
        "too many messages", "too many mails", "too many emails", "too many e mails",
        "message limit", "hourly limit", "daily limit", "this hour", "per hour", "per minute",
        "unexpected volume", "excessive volume", "high volume", "unusual amount", "server busy",
        // Congestion (RFC 3463 §3.5), and a policy that closes the connection.
        " 4.4.5 ", "^421 4.7.",
    ]),
    // Gmail's quota per Message-ID, and the authentication of one message (RFC 7372 §3, and Gmail).
    (Names(Message), &["message id", " 4.7.20 ", " 4.7.21 ", " 4.7.22 ", " 4.7.26 "]),
    // Gmail's requirements for the domains of bulk senders.
    (Names(SenderDomain), &[" 4.7.27 ", " 4.7.30 ", " 4.7.31 ", " 4.7.32 ", " 4.7.40 "]),
    // Comcast's limit per domain.
    (LimitOn(SenderDomain), &["rl000010"]),
    (Names(SenderDomain), &[
        "dkim domain", "spf domain", "url domain", "signing domain", "sending domain",
        "sender domain", "sender s domain", "your domain", "from domain", "from this domain",
        "from the domain", "domain reputation", "domain frequency", "sender frequency",
        "from <sender>", "for <sender>", "sender <sender>", "domain <sender>",
        "<sender>*sending limit", "<sender>*sending quota", "<sender>*sending rate",
    ]),
    // Exchange, and Rspamd's buckets `to`, `to_ip` and `bounce_to`.
    (LimitOn(Mailbox), &["recipient thread", "ratelimit to *exceeded", "ratelimit bounce to "]),
    (Names(Mailbox), &[
        "user you are trying", "this recipient", "this mailbox", "per recipient", "to <recipient>",
        "for <recipient>", "messages to <address>",
    ]),
    (LimitOn(Client), &[
        "sending limit", "sending quota", "sending rate", "submission rate", "relay limit",
        "user complaints",
        // The codes of Microsoft, Yahoo, iCloud, Outlook.com, Comcast and Orange.
        " 4.7.5xx ", " ts0", " tss0", " ipts0", " hcm1", " hcm2", " rp 00", "rl0000",
        " ofr*999 ", "^421*service refus",
    ]),
    (Names(Client), &[
        "<ip>", " ip ", "netblock", "client host", "this client", "your server", "your account",
        "customer", " sasl ", "too many recipients",
    ]),
    // Words that also occur in limits on the client, and so count only in the absence of those.
    (Names(Message), &[
        "this message is", "message content", "the content", "same message", "identical",
        "duplicate",
    ]),
    (Names(SenderDomain), &["<sender>", "this sender", "sender address"]),
    (Names(RecipientDomain), &["recipient domain", "rcpt domain", "destination domain"]),
    // RFC 3463 §3.3: mailbox status.
    (Names(Mailbox), &[
        "<recipient>", " recipient ", "mailbox", " inbox ", "this user", "the user", " 4.2.1 ",
    ]),
];
