//! Stored push subscriptions.

use std::time::Duration;

use mailrook_auth::{SESSION_IDLE_MAX, StoredLogin};
use mailrook_shared_state::table_ids::PUSH;
use mailrook_store_api::shard::SharedTableId;
use mailrook_types::{ModSeq, Timestamp};
use serde::{Deserialize, Serialize};

use super::encryption::PushKeys;
use crate::jmap::account_row::AccountRow;

/// Maximum time until a subscription expires: as long as an unused browser session lasts.
pub(super) const LIFETIME_MAX: Duration = SESSION_IDLE_MAX;

/// Time in which a subscription must be verified, and for which its verification counts against
/// the account's rate limit.
const VERIFICATION_PERIOD: Duration = Duration::from_secs(3600);

/// Subscriptions of an account, across all its credentials.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Subscriptions {
    pub(super) list: Vec<Subscription>,
    /// Times of the recent verification messages.
    pub(super) verifications: Vec<Timestamp>,
}

/// Push subscription. It has no `Debug`, because its URL, keys and code are secrets.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Subscription {
    pub(super) id: String,
    /// Login that created the subscription.
    pub(super) login: StoredLogin,
    pub(super) device_client_id: String,
    pub(super) url: String,
    pub(super) keys: Option<PushKeys>,
    pub(super) verification_code: String,
    pub(super) is_verified: bool,
    pub(super) created: Timestamp,
    pub(super) expires: Timestamp,
    /// Data types to push; `None` for all.
    pub(super) types: Option<Vec<String>>,
    /// State of the account when the subscription was created; the baseline for the first message.
    pub(super) first_state: ModSeq,
}

impl Subscription {
    fn ends(&self) -> Timestamp {
        match self.is_verified {
            true => self.expires,
            false => self.expires.min(self.created.saturating_add(VERIFICATION_PERIOD)),
        }
    }
}

impl AccountRow for Subscriptions {
    const TABLE: SharedTableId = PUSH;
    const PREFIX: u8 = b's';

    fn prune(&mut self, now: Timestamp) {
        self.list.retain(|subscription| subscription.ends() > now);
        self.verifications.retain(|sent| sent.saturating_add(VERIFICATION_PERIOD) > now);
    }

    fn expires(&self) -> Option<Timestamp> {
        let counted = self.verifications.iter();
        let counted = counted.map(|sent| sent.saturating_add(VERIFICATION_PERIOD));
        self.list.iter().map(Subscription::ends).chain(counted).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jmap::account_row::encode;

    /// One subscription, and one verification at 1 ms.
    const STORED: &[u8] = &[
        0, 1, // version, length of the list
        1, b'p', // id
        0, 1, 7, 1, 1, b'm', // no session; version and name of the password
        1, b'd', 1, b'u', 0, 1, b'c', // device, URL, no keys, code
        0, 2, // not verified, created at 1 ms
        0x80, 0xba, 0xee, 0x06, // expires at 7,196,288 ms
        1, 1, 1, b'E', 9, // types, first state
        1, 2,
    ];

    fn stored() -> Subscriptions {
        let mailrook_kv::Versioned::V1(row) = mailrook_kv::decode(STORED).unwrap();
        row
    }

    #[test]
    fn stored_format_is_stable() {
        let row = stored();
        let first = &row.list[0];
        let texts = [&first.id, &first.device_client_id, &first.url, &first.verification_code];
        assert_eq!(texts, ["p", "d", "u", "c"]);
        assert_eq!((first.created, first.first_state), (Timestamp(1), ModSeq(9)));
        assert_eq!(encode(&row), STORED);
    }

    #[test]
    fn subscription_ends_unless_verified_and_at_its_expiry() {
        let left = |is_verified, now| {
            let mut row = stored();
            row.list[0].is_verified = is_verified;
            row.prune(Timestamp(now));
            (row.list.len(), row.expires())
        };
        assert_eq!(left(false, 3_600_000), (1, Some(Timestamp(3_600_001))));
        assert_eq!(left(false, 3_600_001), (0, None));
        assert_eq!(left(true, 3_600_001), (1, Some(Timestamp(7_196_288))));
        assert_eq!(left(true, 7_196_288), (0, None));
    }
}
