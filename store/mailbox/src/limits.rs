//! Limits of a shard, with their reasons.

use std::time::Duration;

use crate::BodyChunk;

/// 10,000 mailboxes in an account: ten times the largest archives that import tools report. LIST of
/// all of them, and RENAME or DELETE of all of them in one log entry, take some tens of
/// milliseconds.
pub const MAILBOXES_MAX: u32 = 10_000;

/// 10,000 subscriptions in an account: one for each possible mailbox.
pub const SUBSCRIPTIONS_MAX: u32 = 10_000;

/// 1,000 entries in the access control list of a mailbox: 12 KB that each change rewrites. To share
/// with more users, grant the rights to `anyone`.
pub const ACCESS_ENTRIES_MAX: usize = 1_000;

/// 100,000 access control entries in an account: 1.2 MB that LIST reads for each user it is shared
/// with. Enough for a hundred mailboxes with a thousand users, or ten thousand with ten.
pub const ACCOUNT_ACCESS_ENTRIES_MAX: u32 = 100_000;

/// 10,000 annotations in an account, as many as mailboxes. Kolab sets one or two for each folder,
/// other clients a handful in all.
pub const ANNOTATIONS_MAX: u32 = 10_000;

/// 2 MiB of annotations in an account, including names, so that all of them fit into one answer.
pub const ANNOTATION_BYTES_MAX: u64 = 2 << 20;

/// 64 KiB in the value of an annotation: two of them fit into one IMAP command. RFC 5464 §4.1
/// requires at least 1,024 bytes.
pub const ANNOTATION_LEN_MAX: usize = 64 << 10;

/// 1,000 bytes in the name of an annotation, as for mailbox names: it is part of a key.
pub const ANNOTATION_NAME_MAX: usize = 1_000;

/// 10,000,000 messages in a mailbox: their UIDs fit into 10,000 records, which one command may
/// rewrite.
pub const MESSAGES_MAX: u64 = 10_000_000;

/// 250,000 messages in one STORE, COPY or MOVE. Its writes are held in memory, some 400 bytes for
/// each message, and every replica repeats the work when it replays the log.
pub const MESSAGES_PER_COMMAND_MAX: u64 = 250_000;

/// 1,000 copies of a message in all mailboxes. Its record lists them, so that each further one costs more.
pub const COPIES_MAX: u64 = 1_000;

/// 1,000 emails in one update: twice what JMAP clients are told to change at a time.
pub const EMAIL_UPDATES_MAX: usize = 1_000;

/// 10,000 operations on flags, and mailboxes named, in one update: ten for each email. Each of them may
/// write a copy.
pub const EMAIL_UPDATE_STEPS_MAX: usize = 10_000;

/// 512 keywords in a mailbox. Dovecot's mdbox and maildir support between 26 and some hundreds. A
/// client that invents a keyword for each message is stopped before the keywords take more space
/// than the messages.
pub const KEYWORDS_MAX: usize = 512;

/// 64 unanswered operations in a sequence: as many as a pipelining client has in progress. A client
/// that needs more uses another sequence.
pub const UNANSWERED_OPERATIONS_MAX: usize = 64;

/// 24 hours of log time for which replies are cached after the last operation of a sequence, far
/// longer than any retry takes.
pub const REPLY_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// 7 days for which the deduplication key of an unconfirmed delivery is kept: longer than the 5
/// days for which senders retry (RFC 5321 §4.5.4.1).
pub const DEDUPLICATION_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// 2 minutes for which the key of a confirmed delivery is kept: an earlier attempt of the same
/// message may arrive so much later. A front end repairs the cause of a refusal up to three times,
/// each time with two calls to the store, and gives each call up after 20 seconds.
pub const CONFIRMED_KEY_RETENTION: Duration = Duration::from_secs(120);

/// One hour for which a body without references stays readable, for a FETCH in progress.
pub const UNREFERENCED_BODY_RETENTION: Duration = Duration::from_secs(3600);

/// 5 minutes for which it stays readable when the disk is nearly full: 25 MB take less over a line
/// of 1 Mbit/s. A client that needs the body for longer has to send it again or start over.
pub const UNREFERENCED_BODY_RETENTION_LOW_DISK: Duration = Duration::from_secs(300);

/// 10,000 expiry queue entries that one command searches for such bodies, which takes some
/// milliseconds.
pub const FREE_BODIES_SCAN_MAX: u32 = 10_000;

/// 2,000 such bodies, or chunks of them, that one command removes. This takes about 20 ms, and the
/// command does nothing else.
pub const FREE_BODIES_UNITS: u32 = 2_000;

/// One day for which an upload is kept at most, whatever its proposer requests.
pub const UPLOAD_RETENTION_MAX: Duration = Duration::from_secs(24 * 3600);

/// 10 minutes for which a session may lock a maildrop at most: no session lives longer without a
/// command of its client (RFC 1939 §3).
pub const MAILDROP_LEASE_MAX: Duration = Duration::from_secs(600);

/// 2 seconds between renewals of a maildrop lock. The takeover delay requires it, not the lease:
/// log time may jump over a lease at any moment, and the holder is not told that another session is
/// waiting.
pub const MAILDROP_RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// 5 seconds after which a renewal sent to a leader that died reaches the new one: the duration of
/// one attempt.
const RENEWAL_UNDER_WAY_MAX: Duration = Duration::from_secs(5);

/// 8 seconds for which a session that finds the lease expired has to wait before it may take over
/// the maildrop. A holder that is alive and can reach the shard renews its lock in that time.
pub const MAILDROP_TAKEOVER_DELAY: Duration = Duration::from_secs(8);

const _: () = assert!(
    MAILDROP_RENEWAL_INTERVAL.as_millis() + RENEWAL_UNDER_WAY_MAX.as_millis()
        < MAILDROP_TAKEOVER_DELAY.as_millis(),
    "a live holder must be able to renew within the takeover delay"
);

/// One minute after which a takeover request is void. The session that made it is gone, and the
/// holder may have been unable to renew meanwhile.
pub const MAILDROP_TAKEOVER_REQUEST_RETENTION: Duration = Duration::from_secs(60);

/// One hour for which an expired lock still belongs to its holder unless another session takes it:
/// longer than any time without a leader that a session would survive.
pub const MAILDROP_LOCK_RETENTION: Duration = Duration::from_secs(3600);

/// Number of chunks in the largest body whose size fits into the 32 bits of RFC822.SIZE.
pub const CHUNKS_MAX: u32 = (u32::MAX as u64).div_ceil(BodyChunk::RAW_LEN as u64) as u32;

/// 10 MiB of metadata in one APPEND: a thousand messages, each with ten times the usual envelope
/// and structure. It is held in memory while it is applied.
pub const APPEND_CHUNKS_MAX: usize = 40;

/// Number of UIDs that each mailbox skips when its shard is restored: far more than it can have
/// assigned in the lost time, and 4,000 times less than the 32 bits hold. Like the next three, it
/// is part of how the state machine interprets the log and must never change.
pub const SKIPPED_UIDS: u32 = 1 << 20;

/// Number of MODSEQs that each account skips when its shard is restored.
pub const SKIPPED_MODSEQS: u64 = 1 << 40;

/// Number of mailbox and message IDs that each account skips when its shard is restored.
pub const SKIPPED_IDS: u64 = 1 << 32;

/// Number of UIDVALIDITY values that each account skips when its shard is restored. They are mostly
/// seconds, so this is a day and a half.
pub const SKIPPED_UID_VALIDITIES: u64 = 1 << 17;

/// Number of records of 1,024 UIDs in the history of expunged messages. One command expunges at
/// most [`MESSAGES_MAX`], which makes 9,767 records, so the history always includes the last one
/// completely.
pub const HISTORY_RECORDS_MAX: u32 = 16_384;

/// 4,096 records of removed emails, each of those that one command purged. JMAP clients that were away
/// for longer read the account anew.
pub const REMOVED_EMAIL_RECORDS_MAX: u32 = 4_096;

/// 1,000 deleted mailboxes that JMAP clients are told of by name: 10 KB that each deletion rewrites.
pub const DELETED_MAILBOXES_MAX: usize = 1_000;

/// 100 emails in a thread, as in Gmail. Later ones start another, so that mail which always refers to the
/// same message, as some machines send it, does not rewrite an ever longer list.
pub const THREAD_MESSAGES_MAX: usize = 100;

/// 200 keys of a thread's deleted emails, two for each email that it may have.
pub const THREAD_KEYS_KEPT_MAX: usize = 200;

/// 8 keys by which an email joins a thread. Proposers send at most 6.
pub const THREAD_KEYS_MAX: usize = 8;

/// 500 messages whose copies or threads one command carries over, so that it delays no other for long.
pub const CARRIED_EMAILS_MAX: usize = 500;

/// 50,000 changes that one answer is computed from. A client that has missed more reads the account
/// anew, which costs it less.
pub const EMAIL_CHANGES_MAX: usize = 50_000;

/// Fixed number of slots over which the entries of the cluster-wide tables are hashed.
pub const TABLE_SLOTS: u16 = 4_096;

/// 64 slots in one move: a command that fences them writes as many records. The controller moves
/// fewer at a time.
pub const SLOTS_PER_MOVE_MAX: usize = 64;

/// 1,000 entries of moving slots in one command or answer, which take some milliseconds to write or
/// remove.
pub const SLOT_ENTRIES_MAX: usize = 1_000;

/// 256 KiB of entries of moving slots in one command or answer: half of what a log entry holds,
/// which leaves room for the small fields of a thousand entries.
pub const SLOT_BYTES_MAX: usize = 256 << 10;

/// 384 KiB of key-value pairs of a moving account in one command or answer: three quarters of what
/// a log entry holds, which leaves room for lengths and names.
pub const MOVED_BYTES_MAX: usize = 384 << 10;

/// 8 MiB of key-value batch of key-value pairs before the step that uses them: what nodes can send
/// each other at once.
pub const MOVED_CHUNKS_MAX: usize = 32;

/// 2,000 keys that one step of an account move deletes, which takes some ten milliseconds.
pub const MOVE_DELETED_KEYS_MAX: usize = 2_000;

/// 448 KiB in the key and value of a table entry, so that it always fits into a log entry. The
/// largest in use are the 256 KiB chunks of queued messages.
pub const TABLE_ENTRY_BYTES_MAX: usize = 448 << 10;

/// 100 recipients in a job, which every server accepts in one transaction (RFC 5321 §4.5.3.1.8).
/// 1,000 recipients at one destination make several jobs.
pub const RECIPIENTS_PER_JOB_MAX: usize = 100;

/// 1,000 jobs of one message: as many as a submission may have recipients.
pub const JOBS_PER_MESSAGE_MAX: usize = 1_000;

/// 256 jobs in one claim: what a runner sends in the few seconds it plans ahead, and some hundred
/// KiB of reply.
pub const JOBS_CLAIMED_MAX: u32 = 256;

/// 1,000 claims in one renewal, many more than a runner has on a shard.
pub const CLAIMS_MAX: usize = 1_000;

/// 1,000 jobs in one change by an administrator, which takes some ten milliseconds.
pub const JOBS_CHANGED_MAX: usize = 1_000;

/// 100 years for which a recalled job is not due: a repeated recall has the same result, and an
/// administrator who releases all held jobs does not send it.
pub const RECALL_POSTPONEMENT: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// 10,000 recipients of unconfirmed transmissions with the same key: 160 KB, which move with their
/// slot in one step, and ten times the most that one transmission can have. Beyond that the oldest
/// are dropped, and their retries count as new messages.
pub const TRANSMISSION_RECIPIENTS_MAX: usize = 10_000;

/// 500 jobs on one page of a list.
pub const JOBS_LISTED_MAX: u32 = 500;

/// 100 destinations in a summary: as many as an operator can read.
pub const SUMMARY_DESTINATIONS_MAX: usize = 100;

/// 1 KiB of the last diagnostic of a recipient: some lines of a reply, each with up to 512 octets
/// (RFC 5321 §4.5.3.1.5).
pub const LAST_TEXT_MAX: usize = 1024;

/// 10 minutes for which a claim may be leased at most: as long as a sender waits for the reply
/// after the final dot (RFC 5321 §4.5.3.2.6).
pub const CLAIM_LEASE_MAX: Duration = Duration::from_secs(600);

/// 2 seconds between finding that a claim's lease has expired and releasing its jobs. With a lease
/// of 1.5 seconds and at most a second to find it, the jobs of a dead runner continue within five
/// seconds.
pub const CLAIM_TAKEOVER_DELAY: Duration = Duration::from_secs(2);

/// One second of log time between searches for expired entries, while none are overdue.
pub const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Number of expired records or chunks that a command removes besides its own work, which takes
/// about a millisecond.
pub const EXPIRY_UNITS_PER_COMMAND: u32 = 256;

/// Number of expunged messages that a command purges besides its own work, which takes about a
/// millisecond.
pub const PURGED_MESSAGES_PER_COMMAND: u32 = 64;

/// Number of expunged messages that a tick purges, as it does nothing else: about 20 ms, so that
/// 1,000,000 messages are gone after 500 ticks.
pub const PURGED_MESSAGES_PER_TICK: u32 = 2_000;

/// Converts a duration to milliseconds of log time.
pub(crate) const fn millis(span: Duration) -> i64 {
    span.as_millis() as i64
}
