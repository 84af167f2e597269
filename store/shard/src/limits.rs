//! Limits of a shard, with their reasons.

use std::time::Duration;

use crate::BodyChunk;

/// Maximum mailboxes per account: ten times the largest archives that import tools report. A LIST
/// of all of them, or a RENAME or DELETE of all of them in one log entry, takes tens of
/// milliseconds.
pub const MAILBOXES_MAX: u32 = 10_000;

/// Maximum subscriptions per account: one for each possible mailbox.
pub const SUBSCRIPTIONS_MAX: u32 = 10_000;

/// Maximum entries in a mailbox's ACL: 12 KB, which each change rewrites. To share with more users,
/// grant the rights to `anyone`.
pub const ACCESS_ENTRIES_MAX: usize = 1_000;

/// Maximum ACL entries per account: 1.2 MB, which LIST reads for each user that the account shares
/// with. Enough for a hundred mailboxes with a thousand users each, or ten thousand with ten.
pub const ACCOUNT_ACCESS_ENTRIES_MAX: u32 = 100_000;

/// Maximum annotations per account, equal to the mailbox limit. Kolab sets one or two per folder,
/// other clients a handful in total.
pub const ANNOTATIONS_MAX: u32 = 10_000;

/// Maximum total size of an account's annotations, including their names, so that all of them fit
/// in one query response.
pub const ANNOTATION_BYTES_MAX: u64 = 2 << 20;

/// Maximum size of an annotation's value, such that two values fit in one IMAP command.
/// RFC 5464 §4.1 requires at least 1,024 bytes.
pub const ANNOTATION_LEN_MAX: usize = 64 << 10;

/// Maximum length of an annotation's name, which is part of a storage key. Mailbox names have the
/// same limit.
pub const ANNOTATION_NAME_MAX: usize = 1_000;

/// Maximum Sieve scripts per account: twice as many as one script may include.
pub const SCRIPTS_MAX: u32 = 500;

/// Maximum total size of an account's Sieve scripts (3 MiB), so that all of them fit in one
/// response.
pub const SCRIPTS_BYTES_MAX: u64 = 3 << 20;

/// Maximum chunks in an uploaded Sieve script: 1 MiB, as in Dovecot's Pigeonhole.
pub const SCRIPT_CHUNKS_MAX: usize = 4;

/// Maximum size of an account's script names, vacation and forwarding settings (512 KiB): more than
/// proposers allow, and small enough to fit in one response together with the scripts.
pub const SIEVE_RECORD_BYTES_MAX: usize = 512 << 10;

/// Maximum contact cards per account: twice the 25,000 of Google Contacts.
pub const CARDS_MAX: u32 = 50_000;

/// Maximum total size of an account's cards: enough for 25,000 typical cards and 2,000 small
/// photos.
pub const CARDS_BYTES_MAX: u64 = 64 << 20;

/// Maximum size of a card: enough for a 180 KB photo, or a group with 5,000 members.
pub const CARD_BYTES_MAX: usize = 256 << 10;

/// Maximum cards that one operation writes, or one query reads by key.
pub const CARD_BATCH_MAX: usize = 1_000;

/// Maximum size of the cards in one operation: three quarters of the size limit of a log entry, which
/// leaves room for their keys.
pub const CARD_BATCH_BYTES_MAX: usize = 384 << 10;

/// Maximum card changes in one response.
pub const CARD_CHANGES_MAX: u32 = 5_000;

/// Number of destroyed cards that are remembered. A client that has missed more resynchronises fully.
pub const DESTROYED_CARDS_MAX: u32 = 5_000;

/// Maximum messages per mailbox. Their UIDs fit in 10,000 records, which one command may have to
/// rewrite.
pub const MESSAGES_MAX: u64 = 10_000_000;

/// Maximum messages in one STORE, COPY or MOVE. The command's writes are held in memory, about 400
/// bytes per message, and every replica repeats the work when it replays the log.
pub const MESSAGES_PER_COMMAND_MAX: u64 = 250_000;

/// Maximum copies of a message across all mailboxes. Its record lists them, so each further copy
/// costs more.
pub const COPIES_MAX: u64 = 1_000;

/// Maximum copies of a message after one more was put into a trash, in an account that has used up
/// the extra room. It allows for a message in four folders whose client expunges late. Copies share
/// their body, so they cost only their index entries.
pub const TRASH_COPIES_MAX: usize = 8;

/// Maximum tracking IDs in each of an account's 256 buckets (16,384 in total). They record the
/// senders that got a vacation reply, and the messages that the Sieve `duplicate` test has seen.
pub const TRACKING_IDS_PER_BUCKET: usize = 64;

/// Maximum emails per update: twice the limit that is advertised to JMAP clients.
pub const EMAIL_UPDATES_MAX: usize = 1_000;

/// Maximum number of flag operations and mailboxes in one update: ten per email. Each may write a
/// copy.
pub const EMAIL_UPDATE_STEPS_MAX: usize = 10_000;

/// Maximum keywords per mailbox. Dovecot's mdbox and maildir support between 26 and a few hundred.
/// A client that invents a keyword for each message is stopped before the keywords take more space
/// than the messages.
pub const KEYWORDS_MAX: usize = 512;

/// Maximum keywords that one reply lists as dropped: 8 KB, which the reply cache stores.
pub const DROPPED_KEYWORDS_MAX: usize = 32;

/// Number of stored UIDLs in one response: at most 1 MB.
pub const UIDLS_PER_PAGE: u32 = 4_096;

/// Maximum unanswered operations per sequence: as many as a pipelining client has in flight. A
/// client that needs more uses another sequence.
pub const UNANSWERED_OPERATIONS_MAX: usize = 64;

/// Log time for which replies are cached after a sequence's last operation: 24 hours, far longer
/// than any retry takes.
pub const REPLY_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Retention of an unconfirmed delivery's deduplication key: 7 days, longer than the 5 days for
/// which senders retry (RFC 5321 §4.5.4.1).
pub const DEDUPLICATION_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Retention of a confirmed delivery's key, which covers the latest arrival of an earlier attempt
/// of the same message: a front end retries a refused delivery up to three times, each time with
/// two store calls that time out after 20 seconds.
pub const CONFIRMED_KEY_RETENTION: Duration = Duration::from_secs(120);

/// Time for which an unreferenced body stays readable, for a FETCH in progress.
pub const UNREFERENCED_BODY_RETENTION: Duration = Duration::from_secs(3600);

/// Time for which an unreferenced body stays readable when the disk is nearly full: enough for 25
/// MB at 1 Mbit/s. A client that needs the body for longer has to send it again or start over.
pub const UNREFERENCED_BODY_RETENTION_LOW_DISK: Duration = Duration::from_secs(300);

/// Maximum expiry queue entries that one command scans for unreferenced bodies, which takes a few
/// milliseconds.
pub const FREE_BODIES_SCAN_MAX: u32 = 10_000;

/// Maximum unreferenced bodies, or chunks, that one command removes. This takes about 20 ms, and
/// the command does nothing else.
pub const FREE_BODIES_UNITS: u32 = 2_000;

/// Maximum retention of an upload, regardless of what its proposer requests.
pub const UPLOAD_RETENTION_MAX: Duration = Duration::from_secs(24 * 3600);

/// Maximum lease of a maildrop lock: the POP3 idle timeout (RFC 1939 §3).
pub const MAILDROP_LEASE_MAX: Duration = Duration::from_secs(600);

/// Interval between renewals of a maildrop lock. It follows from the takeover delay, not from the
/// lease: log time may jump past a lease at any moment, and the holder is not notified that another
/// session is waiting.
pub const MAILDROP_RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum time until a renewal sent to a dead leader reaches the new leader: the timeout of one
/// attempt.
const RENEWAL_UNDER_WAY_MAX: Duration = Duration::from_secs(5);

/// Time for which a session that finds the lease expired must wait before it may take over the
/// maildrop. A live holder that can reach the shard renews its lock within this time.
pub const MAILDROP_TAKEOVER_DELAY: Duration = Duration::from_secs(8);

const _: () = assert!(
    MAILDROP_RENEWAL_INTERVAL.as_millis() + RENEWAL_UNDER_WAY_MAX.as_millis()
        < MAILDROP_TAKEOVER_DELAY.as_millis(),
    "a live holder must be able to renew within the takeover delay"
);

/// Time after which a takeover request expires. The requesting session is gone by then, and the
/// holder may have been unable to renew meanwhile.
pub const MAILDROP_TAKEOVER_REQUEST_RETENTION: Duration = Duration::from_secs(60);

/// Time for which an expired lock still belongs to its holder unless another session takes it:
/// longer than any leaderless period that a session would survive.
pub const MAILDROP_LOCK_RETENTION: Duration = Duration::from_secs(3600);

/// Number of chunks in the largest body whose size fits into the 32 bits of RFC822.SIZE.
pub const CHUNKS_MAX: u32 = (u32::MAX as u64).div_ceil(BodyChunk::RAW_LEN as u64) as u32;

/// Maximum chunks of metadata in one APPEND (10 MiB): a thousand messages, each with ten times the
/// usual envelope and structure. The metadata is held in memory while the command is applied.
pub const APPEND_CHUNKS_MAX: usize = 40;

/// Number of UIDs that each mailbox skips when its shard is restored: far more than it can have
/// assigned in the lost time, and 1/4,000 of the 32-bit range. Like the next three constants, it
/// affects how the state machine applies the log and must never change.
pub const SKIPPED_UIDS: u32 = 1 << 20;

/// Number of MODSEQs that each account skips when its shard is restored.
pub const SKIPPED_MODSEQS: u64 = 1 << 40;

/// Number of mailbox and message IDs that each account skips when its shard is restored.
pub const SKIPPED_IDS: u64 = 1 << 32;

/// Number of UIDVALIDITY values that each account skips when its shard is restored. UIDVALIDITY is
/// usually a timestamp in seconds, so this skips a day and a half.
pub const SKIPPED_UID_VALIDITIES: u64 = 1 << 17;

/// Maximum records in the expunge history, each covering 1,024 UIDs. One command expunges at most
/// [`MESSAGES_MAX`], which makes 9,767 records, so the history always includes all of the last
/// command's records.
pub const HISTORY_RECORDS_MAX: u32 = 16_384;

/// Maximum history records of removed emails, each holding the emails that one command purged. JMAP
/// clients that were offline for longer resynchronise fully.
pub const REMOVED_EMAIL_RECORDS_MAX: u32 = 4_096;

/// Maximum deleted mailboxes that are reported individually to JMAP clients: 10 KB, rewritten by
/// each deletion.
pub const DELETED_MAILBOXES_MAX: usize = 1_000;

/// Maximum emails per thread, as in Gmail. Later emails start a new thread, so that automated mail
/// that always refers to the same message does not rewrite an ever longer list.
pub const THREAD_MESSAGES_MAX: usize = 100;

/// Maximum thread keys that a thread keeps from its deleted emails: two for each email that the
/// thread may contain.
pub const THREAD_KEYS_KEPT_MAX: usize = 200;

/// Maximum thread keys per email.
pub const THREAD_KEYS_MAX: usize = 8;

/// Maximum older messages that one command indexes or threads, so that it does not delay other
/// commands for long.
pub const CARRIED_EMAILS_MAX: usize = 500;

/// Maximum number of changes from which one response is computed. A client that has missed more
/// resynchronises fully, which is cheaper.
pub const EMAIL_CHANGES_MAX: usize = 50_000;

/// Fixed number of slots over which the entries of the cluster-wide tables are hashed.
pub const TABLE_SLOTS: u16 = 4_096;

/// Maximum table slots per move. The command that fences them writes one record per slot. The
/// controller moves fewer at a time.
pub const SLOTS_PER_MOVE_MAX: usize = 64;

/// Maximum table entries in one command or response of a slot move. Writing or removing them takes
/// a few milliseconds.
pub const SLOT_ENTRIES_MAX: usize = 1_000;

/// Maximum size of the table entries in one command or response of a slot move: half the size limit
/// of a log entry, which leaves room for the small fields of a thousand entries.
pub const SLOT_BYTES_MAX: usize = 256 << 10;

/// Maximum size of the key-value pairs in one command or response of an account move: three
/// quarters of the size limit of a log entry, which leaves room for lengths and names.
pub const MOVED_BYTES_MAX: usize = 384 << 10;

/// Maximum chunks of key-value pairs uploaded ahead of the move step that uses them: 8 MiB, the
/// size limit of a message between nodes.
pub const MOVED_CHUNKS_MAX: usize = 32;

/// Maximum keys that one step of an account move deletes, which takes about ten milliseconds.
pub const MOVE_DELETED_KEYS_MAX: usize = 2_000;

/// Maximum size of a table entry's key and value, so that the entry always fits in a log entry. The
/// largest in use are the 256 KiB chunks of queued messages.
pub const TABLE_ENTRY_BYTES_MAX: usize = 448 << 10;

/// Maximum recipients per delivery job: the 100 that every server accepts in one transaction
/// (RFC 5321 §4.5.3.1.8). More recipients at one destination are split into several jobs.
pub const RECIPIENTS_PER_JOB_MAX: usize = 100;

/// Maximum delivery jobs per message, equal to the maximum number of recipients of a submission.
pub const JOBS_PER_MESSAGE_MAX: usize = 1_000;

/// Maximum delivery jobs per claim: as many as a runner sends in the few seconds that it plans
/// ahead. The reply takes a few hundred KiB.
pub const JOBS_CLAIMED_MAX: u32 = 256;

/// Maximum claims in one renewal, far more than a runner holds on a shard.
pub const CLAIMS_MAX: usize = 1_000;

/// Maximum delivery jobs in one administrative action, which takes about ten milliseconds.
pub const JOBS_CHANGED_MAX: usize = 1_000;

/// Time by which a recalled delivery job (undo send) is postponed. This makes the recall
/// idempotent, and keeps the job from being sent if an administrator releases all held jobs.
pub const RECALL_POSTPONEMENT: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Maximum recipients recorded for the unconfirmed transmissions with one deduplication key: ten
/// times the limit of one transmission, or 160 KB, which a slot move copies in one step. Beyond
/// that the oldest are dropped, and their retries count as new messages.
pub const TRANSMISSION_RECIPIENTS_MAX: usize = 10_000;

/// Maximum delivery jobs per page of a queue listing.
pub const JOBS_LISTED_MAX: u32 = 500;

/// Maximum destinations in a queue summary: as many as an operator can read.
pub const SUMMARY_DESTINATIONS_MAX: usize = 100;

/// Maximum length of a recipient's last diagnostic: a few lines of an SMTP reply, each up to 512
/// octets (RFC 5321 §4.5.3.1.5).
pub const LAST_TEXT_MAX: usize = 1024;

/// Maximum lease of a claim: as long as a sender waits for the reply after the final dot
/// (RFC 5321 §4.5.3.2.6).
pub const CLAIM_LEASE_MAX: Duration = Duration::from_secs(600);

/// Delay between detecting that a claim's lease has expired and releasing its jobs. With a lease of
/// 1.5 seconds and at most one second for detection, a dead runner's jobs resume within five
/// seconds.
pub const CLAIM_TAKEOVER_DELAY: Duration = Duration::from_secs(2);

/// Interval in log time between scans for expired entries, while none are overdue.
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

/// Maximum number of messages in one operation on kept mail, which then takes about as long as a tick.
pub const KEPT_MESSAGES_MAX: usize = 1_000;

/// Converts a duration to milliseconds of log time.
pub const fn millis(span: Duration) -> i64 {
    span.as_millis() as i64
}
