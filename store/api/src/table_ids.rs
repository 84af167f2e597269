//! IDs of the cluster-wide tables. They are stored, so none is ever reused. The crate named with
//! each defines its content.

use mailrook_mailbox::SharedTableId;

/// Transmissions of queued mail by deduplication key, each until its sender has seen the
/// acknowledgement. Written by the shards; other code only reads it.
pub const TRANSMISSIONS: SharedTableId = SharedTableId(1);

/// Greylisted senders, and those that have passed: `smtp/filter`.
pub const GREYLIST: SharedTableId = SharedTableId(2);
/// Results of earlier mail by sender domain and network: `smtp/filter`.
pub const REPUTATION: SharedTableId = SharedTableId(3);
/// Failed logins by account and network: `auth`.
pub const LOGIN_FAILURES: SharedTableId = SharedTableId(4);
/// Counters of the rate limits: `smtp/server`.
pub const RATES: SharedTableId = SharedTableId(5);
/// Frequencies of words in junk and in other mail: `bayes`.
pub const BAYES: SharedTableId = SharedTableId(6);
/// Data of the daily reports to other domains (DMARC, TLSRPT).
pub const REPORTS: SharedTableId = SharedTableId(7);
/// Senders of forwarded mail whose addresses are too long to be rewritten: `smtp/server`.
pub const FORWARDED_SENDERS: SharedTableId = SharedTableId(8);
/// Broadcasts about clients that send a lot: `smtp/server`.
pub const BUSY_CLIENTS: SharedTableId = SharedTableId(9);
/// Accounts that share mailboxes: [`crate::SharingOwners`].
pub const SHARING_OWNERS: SharedTableId = SharedTableId(10);
/// Broadcasts about addresses and users with many connections: `mailrook`.
pub const CONNECTION_COUNTS: SharedTableId = SharedTableId(11);
/// Last use of app passwords: `auth`.
pub const APP_PASSWORD_USES: SharedTableId = SharedTableId(12);
/// Sessions of users in a browser: `auth`.
pub const BROWSER_SESSIONS: SharedTableId = SharedTableId::BROWSER_SESSIONS;
/// Codes of the second factor that were used or wrong lately: `auth`.
pub const SECOND_FACTOR_CODES: SharedTableId = SharedTableId::SECOND_FACTOR_CODES;
/// Files that users have uploaded to make mail of them: [`crate::UploadedFiles`].
pub const UPLOADED_FILES: SharedTableId = SharedTableId(15);
/// Answers to JMAP requests that clients may not have seen: `web/server`.
pub const JMAP_ANSWERS: SharedTableId = SharedTableId(16);
/// Messages that JMAP clients have sent and can still take back: `web/submission`.
pub const HELD_SUBMISSIONS: SharedTableId = SharedTableId::HELD_SUBMISSIONS;
/// Certificates with their private keys, and orders under way: `web/acme`.
pub const CERTIFICATES: SharedTableId = SharedTableId(18);
