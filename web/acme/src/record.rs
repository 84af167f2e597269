//! Entries that the nodes share, with their keys.
//!
//! | key | value | secret |
//! |---|---|---|
//! | `revision` | changes with every certificate | |
//! | `lease` | the node that orders | |
//! | `account/` and a hash of the directory's URL | [`AccountRecord`] | yes |
//! | `certificate/ID` | [`CertificateRecord`] | |
//! | `issued/ID` | [`IssuedRecord`] | yes |
//! | `order/ID` | [`OrderRecord`] of an order under way | yes |
//! | `http-01/TOKEN` | answer to a challenge | |
//! | `tls-alpn-01/NAME` | the same, for a handshake | |
//!
//! Values are JSON, whose fields are only ever added, each with a default.

use std::time::Duration;

use instant_acme::AccountCredentials;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use crate::{SharedState, StateError};

pub(crate) const REVISION: &str = "revision";
pub(crate) const LEASE: &str = "lease";
pub(crate) const CERTIFICATE: &str = "certificate/";
pub(crate) const ISSUED: &str = "issued/";
pub(crate) const ORDER: &str = "order/";
pub(crate) const HTTP_ANSWER: &str = "http-01/";
pub(crate) const TLS_ANSWER: &str = "tls-alpn-01/";

/// Account at an authority.
#[derive(Serialize, Deserialize)]
pub(crate) struct AccountRecord {
    /// E-mail address that the authority knows.
    pub contact: Option<String>,
    pub credentials: AccountCredentials,
}

/// State of one certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateRecord {
    /// Certificate in use; `None` before the first one.
    pub issued: Option<IssuedFacts>,
    /// Failed attempts since then.
    pub failure: Option<FailureRecord>,
    /// Earlier failures at other CAs. Each CA has its own backoff, as nodes may be configured differently.
    #[serde(default)]
    pub failures_elsewhere: Vec<FailureRecord>,
    /// Pending request of an administrator.
    #[serde(default)]
    pub request: Option<RenewalRequest>,
}

/// Request to renew a certificate ahead of schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RenewalRequest {
    /// Random, to tell a request that arrives during an order from the one that started it.
    pub id: u32,
    /// CA of the node that took the request.
    pub directory: String,
    pub new_key: bool,
}

/// Facts about a certificate, without its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IssuedFacts {
    /// URL of the authority's directory.
    pub directory: String,
    pub names: Vec<String>,
    /// SHA-256 of the chain in [`IssuedRecord`], in hexadecimal: both are written one after the other.
    pub digest: String,
    /// Times in seconds since 1970.
    pub expires: i64,
    pub renewal: i64,
}

/// Failed attempts in a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureRecord {
    pub attempts: u32,
    pub reason: String,
    /// Times in seconds since 1970.
    pub at: i64,
    pub next_attempt: i64,
    /// End of the CA's `Retry-After`, which a reload does not shorten.
    #[serde(default)]
    pub not_before: i64,
    /// CA that failed. Older versions did not record it; their failures count for every CA.
    #[serde(default)]
    pub directory: Option<String>,
}

/// Certificate with its key.
#[derive(Serialize, Deserialize)]
pub(crate) struct IssuedRecord {
    pub chain: String,
    pub key: String,
}

/// Order under way.
#[derive(Serialize, Deserialize)]
pub(crate) struct OrderRecord {
    pub directory: String,
    pub url: String,
    pub names: Vec<String>,
    /// Private key of the certificate, as PEM.
    pub key: String,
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

    /// True if somebody still tries: a certificate that no node wants any more stays as it is.
    pub(crate) fn is_current(&self, now: Timestamp) -> bool {
        const LATE: i64 = 3_600;
        now.as_secs() < self.next_attempt.saturating_add(LATE)
    }
}

impl CertificateRecord {
    /// Latest failure at a CA.
    pub(crate) fn failure_at(&self, directory: &str) -> Option<&FailureRecord> {
        let mut all = self.failure.iter().chain(&self.failures_elsewhere);
        all.find(|failure| failure.is_at(directory))
    }

    /// Records the latest failure.
    pub(crate) fn add_failure(&mut self, failure: FailureRecord) {
        let (directory, now) = (failure.directory.clone().unwrap_or_default(), failure.at);
        self.failures_elsewhere
            .extend(self.failure.replace(failure));
        (self.failures_elsewhere).retain(|old| !old.is_at(&directory) && now < old.retry_at());
    }

    /// Allows another attempt at once, unless the CA has asked to wait.
    pub(crate) fn clear_backoff(&mut self) {
        for failure in self.failure.iter_mut().chain(&mut self.failures_elsewhere) {
            failure.next_attempt = 0;
        }
    }

    /// Pending request to renew at a CA.
    pub(crate) fn request_at(&self, directory: &str) -> Option<&RenewalRequest> {
        (self.request.as_ref()).filter(|request| request.directory == directory)
    }

    /// Time that the record is kept for: a month after the certificate, or a week after the last attempt.
    pub(crate) fn lifetime(&self, now: Timestamp) -> Duration {
        const AFTER_EXPIRY: Duration = Duration::from_secs(30 * 86_400);
        const AFTER_FAILURE: Duration = Duration::from_secs(7 * 86_400);
        let issued = self.issued.as_ref().map(|issued| {
            Timestamp::from_secs(issued.expires).saturating_since(now) + AFTER_EXPIRY
        });
        issued.unwrap_or(AFTER_FAILURE)
    }
}

/// Key of the account at the authority with this directory.
pub(crate) fn account_key(directory: &str) -> String {
    format!("account/{}", &hex::encode(Sha256::digest(directory))[..32])
}

/// Reads an entry. One that cannot be read counts as absent, so that it is made anew.
pub(crate) async fn read<T: DeserializeOwned>(
    state: &dyn SharedState,
    key: &str,
) -> Result<Option<T>, StateError> {
    Ok(state.get(key).await?.and_then(|value| decode(key, &value)))
}

pub(crate) fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Option<T> {
    // The error would repeat parts of the value, which may be a key.
    let decoded = serde_json::from_slice(value);
    if decoded.is_err() {
        tracing::warn!(
            key,
            "a record about certificates cannot be read, and is made anew"
        );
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
