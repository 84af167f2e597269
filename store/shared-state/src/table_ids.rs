//! IDs of the cluster-wide tables. The IDs are stored, so they are never reused. Each table's
//! comment names the crate that defines its content.

use mailrook_shard::SharedTableId;

/// Declares the IDs, and fails to compile unless they ascend, so that no two are equal.
macro_rules! table_ids {
    ($($(#[$doc:meta])* $name:ident = $id:expr;)*) => {
        $($(#[$doc])* pub const $name: SharedTableId = $id;)*

        const _: () = assert!(ascend(&[$($name),*]), "table IDs must be unique and ascending");
    };
}

table_ids! {
    /// Recent transmissions of queued mail, by deduplication key. Each entry is kept until the sender
    /// has received the acknowledgement. Written by the shards; other code only reads the table.
    TRANSMISSIONS = SharedTableId(1);

    /// Greylisted senders, and senders that have passed greylisting: `filter/inbound`.
    GREYLIST = SharedTableId(2);
    /// Results of earlier mail by sender domain and network: `filter/inbound`.
    REPUTATION = SharedTableId(3);
    /// Failed logins by account and network: `auth`.
    LOGIN_FAILURES = SharedTableId(4);
    /// Counters of the rate limits: `smtp/server`.
    RATES = SharedTableId(5);
    /// Token frequencies in spam and ham: `bayes`.
    BAYES = SharedTableId(6);
    /// Data of the daily reports to other domains (DMARC, TLSRPT).
    REPORTS = SharedTableId(7);
    /// Senders of forwarded mail whose addresses are too long to be rewritten: `smtp/server`.
    FORWARDED_SENDERS = SharedTableId(8);
    /// Cluster broadcasts about high-volume SMTP clients: `smtp/server`.
    BUSY_CLIENTS = SharedTableId(9);
    /// Accounts that share mailboxes: `accounts/sharing`.
    SHARING_OWNERS = SharedTableId(10);
    /// Broadcasts about addresses and users with many connections: `mailrook`.
    CONNECTION_COUNTS = SharedTableId(11);
    /// Last use of app passwords: `auth`.
    APP_PASSWORD_USES = SharedTableId(12);
    /// Sessions of users in a browser: `auth`.
    BROWSER_SESSIONS = SharedTableId::BROWSER_SESSIONS;
    /// Recently used or wrong second-factor codes: `auth`.
    SECOND_FACTOR_CODES = SharedTableId::SECOND_FACTOR_CODES;
    /// Files that users have uploaded to compose mail: `web/jmap/core/src/uploads`.
    UPLOADED_FILES = SharedTableId(15);
    /// Responses to JMAP requests that clients may not have received: `web/server`.
    JMAP_ANSWERS = SharedTableId(16);
    /// JMAP submissions that can still be cancelled (undo send): `web/jmap/submission`.
    HELD_SUBMISSIONS = SharedTableId::HELD_SUBMISSIONS;
    /// Certificates with their private keys, and pending ACME orders: `web/acme`.
    CERTIFICATES = SharedTableId(18);
    /// Migrations from external back ends: `migrate/service`.
    MIGRATIONS = SharedTableId(20);
    /// Checkpoints of the accounts that are being migrated, and their grantees: `migrate/sync`.
    SYNC_CHECKPOINTS = SharedTableId(21);
    /// Events of message traces: `store/trace`.
    TRACE_SEGMENTS = SharedTableId(22);
    /// Index of the message traces: `store/trace`.
    TRACE_INDEX = SharedTableId(23);
    /// Last logins and recent failed logins of accounts: `auth`.
    LOGIN_HISTORY = SharedTableId(24);
    /// Audit log of administrative commands: `store/trace`.
    AUDIT_LOG = SharedTableId(25);
    /// Hit counts of access rules: `filter/rules`.
    RULE_HITS = SharedTableId(26);
    /// Quota warnings that have been sent to users: `admin/server`.
    QUOTA_WARNINGS = SharedTableId(27);
    /// Progress of the quota sweep, its clock, and its notes on kept mail: `admin/server`.
    QUOTA_SWEEP = SharedTableId::QUOTA_SWEEP;
    /// Totals of the DMARC and TLS reports that other domains send: `smtp/reports`.
    RECEIVED_REPORTS = SharedTableId(31);
    /// Progress of reading the accounts that receive those reports: `smtp/reports`.
    REPORT_CURSORS = SharedTableId(32);
    /// Lease and results of the LDAP sync: `accounts/sync`.
    LDAP_SYNC = SharedTableId(33);
    /// Login names of synced accounts that differ from the account's address: `auth`.
    LDAP_LOGIN_NAMES = SharedTableId(34);
    /// Hashes of the passwords that LDAP last accepted or refused: `auth`.
    LDAP_PASSWORDS = SharedTableId::LDAP_PASSWORDS;
    /// OpenID Connect sign-ins: `auth`.
    OIDC_SIGN_INS = SharedTableId::OIDC_SIGN_INS;
    /// JMAP push subscriptions, the VAPID key, and the lease of the node that sends push messages:
    /// `web/server`.
    PUSH = SharedTableId(40);
    /// Tickets with which browsers open a JMAP WebSocket: `web/server`.
    WEBSOCKET_TICKETS = SharedTableId(41);
    /// Time series for the admin console's graphs: `admin/health`.
    METRIC_HISTORY = SharedTableId(42);
    /// Progress of folder restores, and the lease of the running restore: `admin/server`.
    FOLDER_RESTORES = SharedTableId(45);
    /// Settings that unfinished restores have applied: `admin/server`.
    RESTORE_RECEIPTS = SharedTableId(46);
    /// Accounts that wrote in the name of a domain that did not sign for them: `smtp/server`.
    WITHHELD_SIGNATURES = SharedTableId(55);
    /// Rates, pauses and backoffs of outbound mail: `smtp/sender`.
    TRAFFIC_SHAPING = SharedTableId(60);
    /// MTA-STS policies of other domains: `smtp/sender`.
    MTA_STS_POLICIES = SharedTableId(61);
    /// Each account's last spam verdict on a message: `bayes`.
    SPAM_VERDICTS = SharedTableId(66);
    /// Read mail that becomes ham if it is kept: `bayes`.
    HAM_CANDIDATES = SharedTableId(67);
    /// Times at which the candidates for ham are checked: `bayes`.
    HAM_CHECKS = SharedTableId(68);
    /// Each account's reported and rescued senders, and its correspondents: `filter/inbound`.
    SENDER_HISTORY = SharedTableId(69);
    /// Times at which mailboxes became an account's Trash and Junk: `admin/server`.
    EXPIRY_STARTS = SharedTableId(74);
    /// IDs of the shared mailboxes to which each account subscribes: `accounts/sharing`.
    SHARED_SUBSCRIPTIONS = SharedTableId(82);
    /// First UID with `\Recent` in each mailbox of an account: `imap/server`.
    RECENT_MARKS = SharedTableId(83);
    /// Moves of messages between accounts that have not succeeded yet: `imap/server`.
    PENDING_MOVES = SharedTableId(84);
}

const fn ascend(ids: &[SharedTableId]) -> bool {
    let mut next = 1;
    while next < ids.len() && ids[next - 1].0 < ids[next].0 {
        next += 1;
    }
    next >= ids.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unindexed_tables_never_change() {
        let ids = (0..=u16::MAX).map(SharedTableId);
        let unindexed: Vec<_> = ids.filter(|id| !id.is_indexed()).collect();
        assert_eq!(unindexed, [TRANSMISSIONS, GREYLIST, REPUTATION, RATES, BAYES, TRACE_SEGMENTS]);
    }

    #[test]
    fn duplicate_id_is_detected() {
        assert!(!ascend(&[GREYLIST, RATES, RATES]));
        assert!(!ascend(&[GREYLIST, RATES, GREYLIST]));
    }
}
