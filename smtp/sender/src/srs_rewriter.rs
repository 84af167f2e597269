//! Envelope senders for forwarded mail: [`srs`] addresses, with the keys and overlong
//! senders kept in the store.

use std::{sync::Arc, time::Duration};

use mailrook_shared_state::{Codec, Setting, Table, table_ids::FORWARDED_SENDERS};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError, meta::RecipientResolution};
use mailrook_types::{Address, Domain, ReversePath, Timestamp};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::srs::{self, DecodedSender, EncodedSender, SrsKey};

/// Directory setting that holds the SRS keys, 32 bytes each. The first key signs, and all keys
/// verify. To rotate, prepend a new key.
const KEYS: Setting<'static, Vec<u8>> = Setting::new("srs-keys", Codec::BYTES);

/// Senders that are too long for an SRS address.
const SENDERS: Table<String> = Table::new(FORWARDED_SENDERS, Codec::TEXT).discarding_undecodable();

/// Time for which the SRS keys are cached.
const KEYS_CACHE_LIFETIME: Duration = Duration::from_secs(600);

/// Lifetime of a stored sender: a few days longer than that of its SRS address.
const SENDER_LIFETIME: Duration = Duration::from_secs(28 * 86_400);

/// Creates and resolves the reverse paths of forwarded mail.
pub struct SrsRewriter {
    directory: Arc<dyn AccountDirectory>,
    tables: Arc<dyn SharedTables>,
    keys: Mutex<Option<(Arc<[SrsKey]>, Instant)>>,
}

impl SrsRewriter {
    /// Creates a rewriter that reads the local domains and the SRS keys from the directory.
    pub fn new(directory: Arc<dyn AccountDirectory>, tables: Arc<dyn SharedTables>) -> SrsRewriter {
        SrsRewriter { directory, tables, keys: Mutex::default() }
    }

    /// Returns the cluster-wide tables, which hold senders too long for an SRS address.
    pub(crate) fn tables(&self) -> Arc<dyn SharedTables> {
        Arc::clone(&self.tables)
    }

    /// Reverse path for mail from `sender` that is forwarded through an address in `domain`. A null sender and senders
    /// in local domains are kept.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn reverse_path(
        &self,
        sender: &ReversePath,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<ReversePath, StoreError> {
        match self.is_local_sender(sender).await? {
            true => Ok(sender.clone()),
            false => self.rewrite(sender, domain, now).await,
        }
    }

    /// True if the sender's domain is local.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn is_local_sender(&self, sender: &ReversePath) -> Result<bool, StoreError> {
        match sender {
            ReversePath::Null => Ok(false),
            ReversePath::Address(address) => {
                Ok(self.directory.resolve(address).await? != RecipientResolution::NotLocal)
            }
        }
    }

    /// Like [`Self::reverse_path`], but also rewrites senders in local domains.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn rewrite(
        &self,
        sender: &ReversePath,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<ReversePath, StoreError> {
        let ReversePath::Address(address) = sender else {
            return Ok(ReversePath::Null);
        };
        let keys = self.keys().await?;
        let ours = match srs::encode_sender(&keys[0], address, domain, now) {
            EncodedSender::Inline(ours) => ours,
            EncodedSender::Stored(ours, name) => {
                self.store_sender(name, address, now).await?;
                ours
            }
        };
        Ok(ReversePath::Address(ours))
    }

    /// Original sender encoded in an SRS address. `None` if the address is invalid or has expired.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn original_sender(
        &self,
        ours: &Address,
        now: Timestamp,
    ) -> Result<Option<Address>, StoreError> {
        if !srs::is_srs_address(ours) {
            return Ok(None);
        }
        match srs::decode_sender(&self.keys().await?, ours, now) {
            None => Ok(None),
            Some(DecodedSender::Inline(sender)) => Ok(Some(sender)),
            Some(DecodedSender::Stored(name)) => {
                let text = SENDERS.get(&*self.tables, name.as_bytes()).await?;
                Ok(text.and_then(|text| Address::parse_lenient(&text).ok()))
            }
        }
    }

    async fn store_sender(
        &self,
        name: String,
        sender: &Address,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let expires = Some(now.saturating_add(SENDER_LIFETIME));
        let put = SENDERS.put(name.as_bytes(), &sender.to_string(), expires);
        put.apply(&*self.tables).await
    }

    /// Returns the current SRS keys, at least one.
    async fn keys(&self) -> Result<Arc<[SrsKey]>, StoreError> {
        let known = self.keys.lock().clone();
        if let Some((keys, read)) = known
            && read.elapsed() < KEYS_CACHE_LIFETIME
        {
            return Ok(keys);
        }
        let keys = match self.read_keys().await? {
            Some(keys) => keys,
            None => self.create_key().await?,
        };
        *self.keys.lock() = Some((Arc::clone(&keys), Instant::now()));
        Ok(keys)
    }

    async fn read_keys(&self) -> Result<Option<Arc<[SrsKey]>>, StoreError> {
        let value = KEYS.get(&*self.directory).await?;
        let value = value.unwrap_or_default();
        let (keys, _) = value.as_chunks::<32>();
        let keys: Arc<[SrsKey]> = keys.iter().copied().map(SrsKey).collect();
        Ok((!keys.is_empty()).then_some(keys))
    }

    /// Creates the initial SRS key. If several nodes do so concurrently, the first write wins.
    async fn create_key(&self) -> Result<Arc<[SrsKey]>, StoreError> {
        let mut own = [0; 32];
        getrandom::fill(&mut own).map_err(|error| {
            StoreError::Internal(format!("cannot generate random bytes: {error}"))
        })?;
        let keep_or_insert = |keys: Option<Vec<u8>>| {
            let keys = keys.filter(|keys| keys.len() >= own.len());
            Ok(keys.or_else(|| Some(own.to_vec())))
        };
        match KEYS.update(&*self.directory, keep_or_insert).await {
            Ok(_) => {}
            // The message that needs the key is not at fault.
            Err(StoreError::Unacceptable(refusal)) => return Err(StoreError::Internal(refusal)),
            Err(error) => return Err(error),
        }
        self.read_keys()
            .await?
            .ok_or_else(|| StoreError::Internal("the SRS key setting is missing".to_owned()))
    }
}
