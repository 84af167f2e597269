//! Records in the shared state, and their keys.
//!
//! | key | value | secret |
//! |---|---|---|
//! | `revision` | changes with every certificate | |
//! | `lease` | the node that holds the ordering lease | |
//! | `account/` and a hash of the directory's URL | [`AccountRecord`] | yes |
//! | `certificate/ID` | [`CertificateRecord`] | |
//! | `issued/ID` | [`IssuedRecord`] | yes |
//! | `order/ID` | [`OrderRecord`] of a pending order | yes |
//! | `next-key/ID` | [`NextKeyRecord`] | yes |
//! | `withheld/ID/` and a hash of a certificate file | [`NextKeyRecord`] for the issued key, which it omits | |
//! | `dns-01/ID` | list of each [`TxtRecord`] to clean up | |
//! | `http-01/TOKEN` | response to an HTTP-01 challenge | |
//! | `tls-alpn-01/NAME` | response to a TLS-ALPN-01 challenge | |
//!
//! Values are JSON. Fields may only be added, each with a default.

use std::time::Duration;

use instant_acme::AccountCredentials;
use mailrook_dns::DnsName;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use crate::{SharedState, StateError};

pub(crate) const REVISION: &str = "revision";
pub(crate) const LEASE: &str = "lease";
pub(crate) const CERTIFICATE: &str = "certificate/";
pub(crate) const ISSUED: &str = "issued/";
pub(crate) const ORDER: &str = "order/";
pub(crate) const NEXT_KEY: &str = "next-key/";
pub(crate) const WITHHELD: &str = "withheld/";
pub(crate) const DNS_ANSWERS: &str = "dns-01/";
pub(crate) const HTTP_ANSWER: &str = "http-01/";
pub(crate) const TLS_ANSWER: &str = "tls-alpn-01/";

/// Account with a CA.
#[derive(Serialize, Deserialize)]
pub(crate) struct AccountRecord {
    /// Contact address registered with the CA.
    pub contact: Option<String>,
    pub credentials: AccountCredentials,
}

/// State of one certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateRecord {
    /// Certificate in use; `None` before the first one.
    pub issued: Option<IssuedFacts>,
    /// Failed attempts since the last issuance.
    pub failure: Option<FailureRecord>,
    /// Earlier failed orders at other CAs. Each CA has its own backoff, as nodes may be configured
    /// differently.
    #[serde(default)]
    pub failures_elsewhere: Vec<FailureRecord>,
    /// Pending renewal request from an administrator.
    #[serde(default)]
    pub request: Option<RenewalRequest>,
}

/// Request to renew a certificate ahead of schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RenewalRequest {
    /// Random id that distinguishes a request arriving during an order from the request that
    /// started the order.
    pub id: u32,
    /// ACME directory URL configured on the node that received the renewal request.
    pub directory: String,
    pub new_key: bool,
}

/// Certificate metadata, without the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IssuedFacts {
    /// URL of the CA's ACME directory.
    pub directory: String,
    pub names: Vec<String>,
    /// Hex SHA-256 of the chain in [`IssuedRecord`]. Links the two records, which are not written
    /// atomically.
    pub digest: String,
    /// Expiry time. All times in this record are Unix seconds.
    pub expires: i64,
    pub renewal: i64,
}

/// Consecutive failed attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureRecord {
    pub attempts: u32,
    pub reason: String,
    /// Time of the last failure. All times in this record are Unix seconds.
    pub at: i64,
    pub next_attempt: i64,
    /// End of the delay that the CA requested with `Retry-After`. A reload does not shorten it.
    #[serde(default)]
    pub not_before: i64,
    /// CA at which the order failed. Older versions did not record it; their failures count for
    /// every CA.
    #[serde(default)]
    pub directory: Option<String>,
}

/// Certificate with its key.
#[derive(Serialize, Deserialize)]
pub(crate) struct IssuedRecord {
    pub chain: String,
    pub key: String,
}

/// An order in progress.
#[derive(Serialize, Deserialize)]
pub(crate) struct OrderRecord {
    pub directory: String,
    pub url: String,
    pub names: Vec<String>,
    /// Private key of the certificate, as PEM.
    pub key: String,
    /// ID of the [`RenewalRequest`] that was pending when the order was placed.
    #[serde(default)]
    pub renewal_request: Option<u32>,
}

/// Key that waits for its TLSA record.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NextKeyRecord {
    /// Private key, as PEM.
    pub key: String,
    /// Longest TTL that the TLSA records were seen with.
    pub ttl_s: u64,
    /// Unix time since which the key's record has been visible.
    pub published: Option<i64>,
}

/// Response to a DNS-01 challenge.
#[derive(Serialize, Deserialize)]
pub(crate) struct TxtRecord {
    /// Owner name, after following aliases.
    pub name: DnsName,
    pub value: String,
}

impl IssuedRecord {
    pub(crate) fn digest(&self) -> String {
        hex::encode(Sha256::digest(&self.chain))
    }
}

impl FailureRecord {
    /// Earliest time of the next attempt.
    pub(crate) fn retry_at(&self) -> i64 {
        self.next_attempt.max(self.not_before)
    }

    fn is_at(&self, directory: &str) -> bool {
        self.directory.as_ref().is_none_or(|own| own == directory)
    }

    /// True if a node is still retrying the order. The record of a certificate that no node needs
    /// any more is left unchanged.
    pub(crate) fn is_current(&self, now: Timestamp) -> bool {
        const LATE: i64 = 3_600;
        now.as_secs() < self.next_attempt.saturating_add(LATE)
    }
}

impl CertificateRecord {
    /// Returns the latest failed order at the given CA, if any.
    pub(crate) fn failure_at(&self, directory: &str) -> Option<&FailureRecord> {
        let mut all = self.failure.iter().chain(&self.failures_elsewhere);
        all.find(|failure| failure.is_at(directory))
    }

    /// Records the latest failure.
    pub(crate) fn add_failure(&mut self, failure: FailureRecord) {
        let (directory, now) = (failure.directory.clone().unwrap_or_default(), failure.at);
        self.failures_elsewhere.extend(self.failure.replace(failure));
        (self.failures_elsewhere).retain(|old| !old.is_at(&directory) && now < old.retry_at());
    }

    /// Allows an immediate retry, unless the CA has requested a delay.
    pub(crate) fn clear_backoff(&mut self) {
        for failure in self.failure.iter_mut().chain(&mut self.failures_elsewhere) {
            failure.next_attempt = 0;
        }
    }

    /// Returns the pending renewal request for the CA with this directory URL.
    pub(crate) fn request_at(&self, directory: &str) -> Option<&RenewalRequest> {
        (self.request.as_ref()).filter(|request| request.directory == directory)
    }

    /// Lifetime of the record: a month past the certificate's expiry, or a week past the last
    /// attempt.
    pub(crate) fn lifetime(&self, now: Timestamp) -> Duration {
        const AFTER_EXPIRY: Duration = Duration::from_secs(30 * 86_400);
        const AFTER_FAILURE: Duration = Duration::from_secs(7 * 86_400);
        let issued = self.issued.as_ref().map(|issued| {
            Timestamp::from_secs(issued.expires).saturating_since(now) + AFTER_EXPIRY
        });
        issued.unwrap_or(AFTER_FAILURE)
    }
}

/// Shared state key of the account with the CA at `directory`.
pub(crate) fn account_key(directory: &str) -> String {
    format!("account/{}", &hex::encode(Sha256::digest(directory))[..32])
}

/// Reads a record. An undecodable record counts as absent, so that it is recreated.
pub(crate) async fn read<T: DeserializeOwned>(
    state: &dyn SharedState,
    key: &str,
) -> Result<Option<T>, StateError> {
    Ok(state.get(key).await?.and_then(|value| decode(key, &value)))
}

pub(crate) fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Option<T> {
    // Do not log the error: it would quote parts of the value, which may contain a private key.
    let decoded = serde_json::from_slice(value);
    if decoded.is_err() {
        tracing::warn!(key, "a certificate record is unreadable, and will be recreated");
    }
    decoded.ok()
}

pub(crate) async fn write<T: Serialize>(
    state: &dyn SharedState,
    key: &str,
    record: &T,
    lifetime: Option<Duration>,
) -> Result<(), StateError> {
    let value = serde_json::to_vec(record).map_err(|error| StateError(error.to_string()))?;
    state.put(key, Some(value), lifetime).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_order_records_stay_readable() {
        for (field, request) in [("", None), (r#","renewal_request":7"#, Some(7))] {
            let json = format!(r#"{{"directory":"d","url":"u","names":[],"key":"k"{field}}}"#);
            let order: OrderRecord = decode(ORDER, json.as_bytes()).unwrap();
            assert_eq!(order.renewal_request, request);
        }
    }

    #[test]
    fn stored_certificate_records_stay_readable() {
        let read = |json: &str| decode::<CertificateRecord>(CERTIFICATE, json.as_bytes()).unwrap();
        let old = read(
            r#"{"issued":null,"failure":{"attempts":2,"reason":"r","at":1,"next_attempt":5}}"#,
        );
        assert_eq!(old.failure_at("https://a").unwrap().retry_at(), 5);

        let new = read(
            r#"{"issued":null,"failure":null,"request":{"id":7,"directory":"https://a","new_key":true},
                "failures_elsewhere":[{"attempts":1,"reason":"r","at":1,"next_attempt":5,"not_before":9,"directory":"https://b"}]}"#,
        );
        assert!(new.request_at("https://a").unwrap().new_key);
        assert!(new.failure_at("https://a").is_none());
        assert_eq!(new.failure_at("https://b").unwrap().retry_at(), 9);
    }
}
