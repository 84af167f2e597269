//! The key by which push services recognize the cluster (VAPID, RFC 8292). Browsers bind their
//! subscriptions to it, so it never changes.

use std::{collections::HashMap, time::Duration};

use aws_lc_rs::{
    error::Unspecified,
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mailrook_shared_state::{Codec, Swap, Table, table_ids::PUSH};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use serde_json::json;

/// The signing key as a PKCS #8 document.
const KEYS: Table<Vec<u8>> = Table::new(PUSH, Codec::BYTES);

/// Key of the only row of [`KEYS`].
const ENTRY: &[u8] = b"k";

/// Lifetime of a token: half of the maximum (RFC 8292 §2), which tolerates clock skew.
const TOKEN_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// Time for which a token is reused (RFC 8292 §5). Apple asks for at most one new token an hour.
const TOKEN_REUSE: Duration = Duration::from_secs(6 * 3600);

/// Maximum number of cached tokens. There are few push services, but users choose the origins.
const TOKENS_MAX: usize = 1024;

/// Signing key of the cluster.
pub(super) struct VapidKey {
    pair: EcdsaKeyPair,
    /// `Authorization` for each origin, with the time at which it was signed.
    tokens: Mutex<HashMap<String, (Timestamp, String)>>,
}

impl VapidKey {
    /// Reads the key. The first node that needs it creates it.
    pub(super) async fn load(tables: &dyn SharedTables) -> Result<VapidKey, StoreError> {
        let document = match KEYS.get(tables, ENTRY).await? {
            Some(document) => document,
            None => create(tables).await?,
        };
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, &document);
        let invalid = |error| StoreError::Internal(format!("invalid VAPID key: {error}"));
        Ok(VapidKey { pair: pair.map_err(invalid)?, tokens: Mutex::default() })
    }

    /// Returns the public key as an uncompressed point in base64url (RFC 8292 §3.2).
    pub(super) fn public_key(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.pair.public_key())
    }

    /// Returns the `Authorization` of a request to an origin (RFC 8292 §3).
    pub(super) fn authorization(
        &self,
        origin: &str,
        contact: &str,
        now: Timestamp,
    ) -> Result<String, Unspecified> {
        let is_fresh =
            |signed: Timestamp| signed <= now && now.saturating_since(signed) < TOKEN_REUSE;
        let mut tokens = self.tokens.lock();
        if let Some((signed, token)) = tokens.get(origin)
            && is_fresh(*signed)
        {
            return Ok(token.clone());
        }
        let token = self.sign(origin, contact, now)?;
        tokens.retain(|_, (signed, _)| is_fresh(*signed));
        if tokens.len() < TOKENS_MAX {
            tokens.insert(origin.to_owned(), (now, token.clone()));
        }
        Ok(token)
    }

    fn sign(&self, origin: &str, contact: &str, now: Timestamp) -> Result<String, Unspecified> {
        let expires = now.saturating_add(TOKEN_LIFETIME).as_secs();
        let header = json!({"typ": "JWT", "alg": "ES256"});
        let claims = json!({"aud": origin, "exp": expires, "sub": contact});
        let parts = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = parts.join(".");
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes())?;
        let signature = URL_SAFE_NO_PAD.encode(signature);
        Ok(format!("vapid t={signed}.{signature}, k={}", self.public_key()))
    }
}

/// Stores a new key unless another node has stored one first, and returns the stored one.
async fn create(tables: &dyn SharedTables) -> Result<Vec<u8>, StoreError> {
    let document =
        EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new())
            .map(|document| document.as_ref().to_vec())
            .map_err(|_| StoreError::Internal("cannot generate a VAPID key".to_owned()))?;
    let put = KEYS.compare_and_put(ENTRY, None, &document, None);
    match put.apply(tables).await? {
        Swap::Written => Ok(document),
        Swap::Conflict(Some(earlier)) => Ok(earlier),
        Swap::Conflict(None) => Err(StoreError::Internal("cannot store the VAPID key".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn token_is_reused_per_origin_and_renewed_before_it_expires() {
        let key = VapidKey::load(&MemoryCluster::new()).await.unwrap();
        let token = |origin: &str, hours: u64| {
            let now = Timestamp(0).saturating_add(Duration::from_secs(hours * 3600));
            key.authorization(origin, "https://a.test", now).unwrap()
        };
        let first = token("https://one.test", 0);
        assert_ne!(token("https://two.test", 0), first);
        assert_eq!(token("https://one.test", 2), first);
        assert_ne!(token("https://one.test", 11), first);
    }
}
