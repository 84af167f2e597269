//! The loads, one file for each kind.

mod append;
mod bodies;
mod cold_search;
mod delivery;
mod disk;
mod filtered;
mod first_sync;
mod half_core;
mod headers;
mod idle;
mod listing;
pub(super) mod logins;
mod long_download;
mod mixed;
mod pop3;
mod rare_word;
mod search;
mod sieve;
mod single_reads;
mod sustained;
mod tail_latency;
mod tls;

use std::io;
use std::path::Path;

use mailrook_tests::client::Imap;
use mailrook_tests::corpus::Message;

use super::callgrind::Count;
use super::mail_sets::realistic_mail;
use super::sample::Sample;
use super::system::{ACCOUNTS, Kind, System};
pub(super) use delivery::Templates;

/// Time at which the mailboxes are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fresh {
    /// Before each round: the load fills them.
    EachRound,
    /// Once, for loads that only read: to fill them each time would take longer than the load.
    Once,
    /// Before the only round, for sizes, which do not depend on the machine's speed.
    SingleRound,
}

/// A load.
pub struct Load {
    /// Name for `--only`.
    pub name: &'static str,
    /// Description for `--list`.
    pub what: &'static str,
    /// Variants of the peer that are measured; the better one counts.
    pub peers: &'static [Kind],
    /// Variant of Mailrook that is measured.
    pub own: Kind,
    /// Number of accounts that the load uses.
    pub accounts: usize,
    /// Time at which the mailboxes are made.
    pub fresh: Fresh,
    /// Fills the mailboxes of a load that is prepared once; `true` asks for a tenth.
    pub prepare: fn(&mut System, bool) -> io::Result<()>,
    /// Runs one round; the number is the round's, for seeds.
    pub run: fn(&mut System, bool, u64) -> io::Result<Vec<Sample>>,
}

/// Both mailbox formats, with default processes.
const FORMATS: &[Kind] = &[Kind::Maildir, Kind::Mdbox];
/// Both mailbox formats, with reused processes: the fastest variants of the peer.
const FASTEST: &[Kind] = &[Kind::MaildirReused, Kind::MdboxReused];
/// Mdbox without and with compression: one is faster, and the other smaller.
const MDBOX: &[Kind] = &[Kind::Mdbox, Kind::MdboxZstd];

/// Command with which a client lists a mailbox.
const LIST_MESSAGES: &str = "UID FETCH 1:* (FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODYSTRUCTURE)";

/// Loads of the main table, which run unless others are chosen.
pub const MAIN: &[&str] = &[
    "smtp-4k-three",
    "lmtp-4k",
    "lmtp-real",
    "append",
    "mixed",
    "reading",
    "reading-three",
    "p99-three",
    "tls",
    "headers",
    "bodies",
    "pop3",
    "first-sync-three",
    "idle",
    "disk",
    "disk-text",
    "migrate",
    "import",
];

/// Loads whose rounds are so long that the main table runs only one.
pub(super) const LONG: &[&str] = &["lmtp-real", "import"];

/// All loads, in the order of the table.
pub const ALL: &[Load] = &[
    Load {
        name: "smtp-4k",
        what: "SMTP in until the last message can be read over IMAP, 4 KiB, 20 sessions, 100 mailboxes",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: delivery::smtp_4k,
    },
    Load {
        name: "smtp-4k-three",
        what: "the same with three nodes, replicated; the peer is one and is not",
        peers: &[Kind::Mdbox],
        own: Kind::MailrookCluster,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: delivery::smtp_4k_three,
    },
    Load {
        name: "smtp-4k-half",
        what: "the same, while each node and the peer has half a core",
        peers: &[Kind::Mdbox],
        own: Kind::MailrookCluster,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: half_core::smtp_4k,
    },
    Load {
        name: "smtp-64k",
        what: "SMTP in until the last message can be read over IMAP, 64 KiB",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: delivery::smtp_64k,
    },
    Load {
        name: "lmtp-4k",
        what: "LMTP delivery, 4 KiB, 20 sessions, 100 mailboxes",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: delivery::lmtp_4k,
    },
    Load {
        name: "lmtp-64k",
        what: "the same, 64 KiB",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: delivery::lmtp_64k,
    },
    Load {
        name: "lmtp-hot",
        what: "LMTP delivery, 4 KiB, 20 sessions, one mailbox",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: delivery::lmtp_hot,
    },
    Load {
        name: "lmtp-sieve",
        what: "LMTP delivery, 4 KiB, 20 sessions, 100 mailboxes, each with a script of 30 rules",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: sieve::run,
    },
    Load {
        name: "lmtp-real",
        what: "LMTP delivery of realistic mail, one connection each, with flushes and compactions",
        peers: &[Kind::Mdbox],
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: sustained::run,
    },
    Load {
        name: "append",
        what: "APPEND, 20 sessions, real sizes",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: append::SESSIONS,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: append::run,
    },
    Load {
        name: "logins",
        what: "AUTHENTICATE PLAIN and LOGOUT, 20 clients",
        peers: &[Kind::Maildir, Kind::MaildirReused],
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::Once,
        prepare: nothing,
        run: logins::run,
    },
    Load {
        name: "mixed",
        what: "mixed IMAP commands in imaptest's proportions, 30 sessions on 15 mailboxes",
        peers: FASTEST,
        own: Kind::Mailrook,
        accounts: mixed::MAILBOXES,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: mixed::run,
    },
    Load {
        name: "reading",
        what: "IMAP commands of sessions that stay, mostly reading, 30 sessions on 15 mailboxes",
        peers: FASTEST,
        own: Kind::Mailrook,
        accounts: mixed::MAILBOXES,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: mixed::reading,
    },
    Load {
        name: "reading-three",
        what: "the same with realistic mail on three nodes, at the leader, at a follower, and with spam training",
        peers: FASTEST,
        own: Kind::MailrookCluster,
        accounts: 3 * mixed::MAILBOXES,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: mixed::reading_three,
    },
    Load {
        name: "reading-half",
        what: "the same, while each node and the peer has half a core",
        peers: FASTEST,
        own: Kind::MailrookCluster,
        accounts: 3 * mixed::MAILBOXES,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: half_core::reading,
    },
    Load {
        name: "p99",
        what: "latency of those commands at a fixed rate, beside deliveries, without and with a download",
        peers: MDBOX,
        own: Kind::Mailrook,
        accounts: mixed::MAILBOXES + 1,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: tail_latency::run,
    },
    Load {
        name: "p99-three",
        what: "the same with three nodes",
        peers: MDBOX,
        own: Kind::MailrookCluster,
        accounts: mixed::MAILBOXES + 1,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: tail_latency::run,
    },
    Load {
        name: "tls",
        what: "IMAP over TLS: commands, a download, logins",
        peers: &[Kind::MdboxReused, Kind::MdboxZstd],
        own: Kind::Mailrook,
        accounts: mixed::MAILBOXES + 1,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: tls::run,
    },
    Load {
        name: "listing",
        what: "SELECT and FETCH 1:* (UID FLAGS) on 100,000 messages, cold and warm",
        peers: FORMATS,
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::Once,
        prepare: listing::prepare,
        run: listing::run,
    },
    Load {
        name: "headers",
        what: "Thunderbird's listing of 1,000 new messages: time and body reads",
        peers: MDBOX,
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: headers::run,
    },
    Load {
        name: "bodies",
        what: "FETCH BODY.PEEK[] of 98 MB, cold, first and repeated reads",
        peers: &[Kind::Maildir, Kind::Mdbox, Kind::MdboxZstd],
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::Once,
        prepare: bodies::prepare,
        run: bodies::run,
    },
    Load {
        name: "long-download",
        what: "runnable threads during that FETCH, and its reads in flight on a slow disk",
        peers: MDBOX,
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::EachRound,
        prepare: nothing,
        run: long_download::run,
    },
    Load {
        name: "first-sync",
        what: "a client's first sync of 98 MB over a 30 ms link, from a cold page cache",
        peers: MDBOX,
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::Once,
        prepare: bodies::prepare,
        run: first_sync::run,
    },
    Load {
        name: "first-sync-three",
        what: "the same with three nodes, at a follower",
        peers: MDBOX,
        own: Kind::MailrookCluster,
        accounts: 1,
        fresh: Fresh::Once,
        prepare: bodies::prepare,
        run: first_sync::run,
    },
    Load {
        name: "single-reads",
        what: "FETCH of one message at a time, from the server's caches and from the page cache",
        peers: &[Kind::Mdbox],
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::Once,
        prepare: single_reads::prepare,
        run: single_reads::cached,
    },
    Load {
        name: "slow-disk",
        what: "32 clients fetch bodies from a disk that takes 50 ms per read, while another sends NOOP",
        peers: &[Kind::Mdbox],
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::Once,
        prepare: single_reads::prepare,
        run: single_reads::slow_disk,
    },
    Load {
        name: "search",
        what: "SEARCH TEXT and BODY on 10,000 messages, absent and present word",
        peers: &[Kind::MdboxXapian],
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::Once,
        prepare: search::prepare,
        run: search::run,
    },
    Load {
        name: "rare-word",
        what: "SEARCH TEXT for rare words in 100,000 messages, after a restart and repeated",
        peers: &[Kind::MdboxXapian],
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::Once,
        prepare: rare_word::prepare,
        run: rare_word::run,
    },
    Load {
        name: "cold-search",
        what: "SEARCH TEXT in 2,000 realistic messages, after a crash and from a cold page cache",
        peers: &[Kind::Mdbox, Kind::MdboxXapian],
        own: Kind::Mailrook,
        accounts: 1,
        fresh: Fresh::Once,
        prepare: cold_search::prepare,
        run: cold_search::run,
    },
    Load {
        name: "pop3",
        what: "POP3 RETR of all mail, one client and four",
        peers: &[Kind::Maildir, Kind::Mdbox, Kind::MdboxZstd],
        own: Kind::Mailrook,
        accounts: pop3::CLIENTS,
        fresh: Fresh::Once,
        prepare: pop3::prepare,
        run: pop3::run,
    },
    Load {
        name: "idle",
        what: "memory per idle IMAP connection at 1,000 and 10,000, after SELECT and IDLE",
        peers: &[Kind::MdboxHibernating],
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::SingleRound,
        prepare: nothing,
        run: idle::run,
    },
    Load {
        name: "disk",
        what: "disk per GB of mail with attachments, without the Raft log",
        peers: MDBOX,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::SingleRound,
        prepare: nothing,
        run: disk::attachments,
    },
    Load {
        name: "disk-text",
        what: "the same for short text",
        peers: MDBOX,
        own: Kind::Mailrook,
        accounts: ACCOUNTS,
        fresh: Fresh::SingleRound,
        prepare: nothing,
        run: disk::short_text,
    },
];

/// A load whose instructions are counted.
pub(super) struct CountedLoad {
    /// Name for `--only`: that of the timed load with the same operations, if there is one.
    pub name: &'static str,
    /// Unit of work.
    pub operation: &'static str,
    /// Counts on a fresh server, and writes the profile to the path; `true` asks for a tenth.
    pub count: fn(&mut System, bool, &Path) -> io::Result<Count>,
}

/// Seed of the counted loads: that of a timed load's first round.
const COUNT_SEED: u64 = 1;

/// All counted loads, in the order of their table.
pub(super) const COUNTED: &[CountedLoad] = &[
    CountedLoad { name: "reading", operation: "command", count: mixed::count_reading },
    CountedLoad { name: "mixed", operation: "command", count: mixed::count },
    CountedLoad { name: "lmtp-4k", operation: "message", count: delivery::count_lmtp_4k },
    CountedLoad { name: "append", operation: "message", count: append::count },
    CountedLoad { name: "lmtp-real", operation: "message", count: sustained::count },
    CountedLoad { name: "smtp-4k", operation: "message", count: delivery::count_smtp_4k },
    CountedLoad { name: "smtp-filter", operation: "message", count: filtered::count_real },
    CountedLoad { name: "smtp-filter-text", operation: "message", count: filtered::count_text },
];

fn nothing(_: &mut System, _: bool) -> io::Result<()> {
    Ok(())
}

/// Amount of work: all of it, or a tenth.
pub(super) fn amount(full: usize, quick: bool) -> usize {
    if quick { full.div_ceil(10) } else { full }
}

/// Appends messages with as few commands as the server accepts, up to 1 MiB each.
pub(super) fn append_all(imap: &mut Imap, mailbox: &str, messages: &[Message]) -> io::Result<()> {
    let mut batch: Vec<(&str, &[u8])> = Vec::new();
    let mut octets = 0;
    for message in messages {
        if !batch.is_empty() && (octets + message.bytes.len() > 1 << 20 || batch.len() >= 500) {
            imap.append_many(mailbox, &batch)?;
            (batch, octets) = (Vec::new(), 0);
        }
        octets += message.bytes.len();
        batch.push(("", &message.bytes));
    }
    if batch.is_empty() { Ok(()) } else { imap.append_many(mailbox, &batch).map(drop) }
}

/// Realistic mail with at least this many octets in all.
fn mail_of(seed: u64, octets: usize) -> Vec<Message> {
    let mut made = 0;
    let is_needed = |message: &Message| {
        let is_needed = made < octets;
        made += message.bytes.len();
        is_needed
    };
    realistic_mail(seed).take_while(is_needed).collect()
}
