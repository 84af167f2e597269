//! IDs of the cluster-wide tables. The IDs are stored, so they are never reused. Each table's
//! comment names the crate that defines its content.

use mailrook_shard::SharedTableId;

/// Recent transmissions of queued mail, by deduplication key. Each entry is kept until the sender
/// has received the acknowledgement. Written by the shards; other code only reads the table.
pub const TRANSMISSIONS: SharedTableId = SharedTableId(1);

/// Greylisted senders, and senders that have passed greylisting: `filter/inbound`.
pub const GREYLIST: SharedTableId = SharedTableId(2);
/// Results of earlier mail by sender domain and network: `filter/inbound`.
pub const REPUTATION: SharedTableId = SharedTableId(3);
/// Failed logins by account and network: `auth`.
pub const LOGIN_FAILURES: SharedTableId = SharedTableId(4);
/// Counters of the rate limits: `smtp/server`.
pub const RATES: SharedTableId = SharedTableId(5);
/// Token frequencies in spam and ham: `bayes`.
pub const BAYES: SharedTableId = SharedTableId(6);
/// Data of the daily reports to other domains (DMARC, TLSRPT).
pub const REPORTS: SharedTableId = SharedTableId(7);
/// Senders of forwarded mail whose addresses are too long to be rewritten: `smtp/server`.
pub const FORWARDED_SENDERS: SharedTableId = SharedTableId(8);
/// Cluster broadcasts about high-volume SMTP clients: `smtp/server`.
pub const BUSY_CLIENTS: SharedTableId = SharedTableId(9);
/// Accounts that share mailboxes: [`crate::SharingOwners`].
pub const SHARING_OWNERS: SharedTableId = SharedTableId(10);
/// Broadcasts about addresses and users with many connections: `mailrook`.
pub const CONNECTION_COUNTS: SharedTableId = SharedTableId(11);
/// Last use of app passwords: `auth`.
pub const APP_PASSWORD_USES: SharedTableId = SharedTableId(12);
/// Sessions of users in a browser: `auth`.
pub const BROWSER_SESSIONS: SharedTableId = SharedTableId::BROWSER_SESSIONS;
/// Recently used or wrong second-factor codes: `auth`.
pub const SECOND_FACTOR_CODES: SharedTableId = SharedTableId::SECOND_FACTOR_CODES;
/// Files that users have uploaded to compose mail: [`crate::UploadedFiles`].
pub const UPLOADED_FILES: SharedTableId = SharedTableId(15);
/// Responses to JMAP requests that clients may not have received: `web/server`.
pub const JMAP_ANSWERS: SharedTableId = SharedTableId(16);
/// JMAP submissions that can still be cancelled (undo send): `web/jmap/submission`.
pub const HELD_SUBMISSIONS: SharedTableId = SharedTableId::HELD_SUBMISSIONS;
/// Certificates with their private keys, and pending ACME orders: `web/acme`.
pub const CERTIFICATES: SharedTableId = SharedTableId(18);
/// Migrations from external back ends: `migrate/service`.
pub const MIGRATIONS: SharedTableId = SharedTableId(20);
/// Checkpoints of the accounts that are being migrated: `migrate/sync`.
pub const SYNC_CHECKPOINTS: SharedTableId = SharedTableId(21);
/// Events of message traces: `store/trace`.
pub const TRACE_SEGMENTS: SharedTableId = SharedTableId(22);
/// Index of the message traces: `store/trace`.
pub const TRACE_INDEX: SharedTableId = SharedTableId(23);
/// Last logins and recent failed logins of accounts: `auth`.
pub const LOGIN_HISTORY: SharedTableId = SharedTableId(24);
/// Audit log of administrative commands: `store/trace`.
pub const AUDIT_LOG: SharedTableId = SharedTableId(25);
/// Hit counts of access rules: `filter/rules`.
pub const RULE_HITS: SharedTableId = SharedTableId(26);
/// Quota warnings that have been sent to users: `admin/server`.
pub const QUOTA_WARNINGS: SharedTableId = SharedTableId(27);
/// Progress of the quota sweep, and the clock of autoexpunge: `admin/server`.
pub const QUOTA_SWEEP: SharedTableId = SharedTableId(28);
/// Totals of the DMARC and TLS reports that other domains send: `smtp/reports`.
pub const RECEIVED_REPORTS: SharedTableId = SharedTableId(31);
/// Progress of reading the accounts that receive those reports: `smtp/reports`.
pub const REPORT_CURSORS: SharedTableId = SharedTableId(32);
/// Lease and results of the LDAP sync: `accounts/sync`.
pub const LDAP_SYNC: SharedTableId = SharedTableId(33);
/// Login names of synced accounts that differ from the account's address: `auth`.
pub const LDAP_LOGIN_NAMES: SharedTableId = SharedTableId(34);
/// Hashes of the passwords that LDAP last accepted or refused: `auth`.
pub const LDAP_PASSWORDS: SharedTableId = SharedTableId::LDAP_PASSWORDS;
/// OpenID Connect sign-ins: `auth`.
pub const OIDC_SIGN_INS: SharedTableId = SharedTableId::OIDC_SIGN_INS;
/// JMAP push subscriptions, the VAPID key, and the lease of the node that sends push messages:
/// `web/server`.
pub const PUSH: SharedTableId = SharedTableId(40);
/// Tickets with which browsers open a JMAP WebSocket: `web/server`.
pub const WEBSOCKET_TICKETS: SharedTableId = SharedTableId(41);
/// Time series for the admin console's graphs: `admin/health`.
pub const METRIC_HISTORY: SharedTableId = SharedTableId(42);
/// Progress of folder restores, and the lease of the running restore: `admin/server`.
pub const FOLDER_RESTORES: SharedTableId = SharedTableId(45);
