//! Typed access to the directory's policy records, and a cache of them for front ends.
//!
//! Values are JSON. A new field needs `#[serde(default)]`, and existing fields keep their meaning.
//!
//! This module defines no policy. Each is declared in the crate of its
//! subject, except [`DomainLimits`], which the directory enforces itself.

use std::sync::Arc;

use mailrook_meta::{
    DomainLimits, MetaRefusal, PolicyChange, PolicyDelta, PolicyKey, PolicyKind, PolicyRecord,
    PolicySelection, PolicySubject, meta_command, meta_list, meta_query,
};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_types::Timestamp;
use parking_lot::RwLock;
use serde::{Serialize, de::DeserializeOwned};

/// Value of one kind of policy record.
pub trait Policy: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Kind under which the values are stored.
    const KIND: PolicyKind;
}

impl Policy for DomainLimits {
    const KIND: PolicyKind = PolicyKind::DOMAIN_LIMITS;
}

impl Policy for mailrook_meta::FormerOwner {
    const KIND: PolicyKind = PolicyKind::FORMER_OWNER;
}

/// Decoded policy record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<P> {
    /// Identity of the record.
    pub key: PolicyKey,
    /// Value of the record.
    pub value: P,
    /// Version to pass as [`PolicyChange::version_before`].
    pub version: u64,
    /// Log time of the last change.
    pub modified: Timestamp,
}

impl<P: Policy> TryFrom<PolicyRecord> for Stored<P> {
    type Error = StoreError;

    fn try_from(record: PolicyRecord) -> Result<Stored<P>, StoreError> {
        let value = serde_json::from_slice(&record.value).map_err(|error| {
            StoreError::Internal(format!("cannot decode policy {:?}: {error}", record.key))
        })?;
        Ok(Stored { key: record.key, value, version: record.version, modified: record.modified })
    }
}

/// Builds an unconditional change that stores `value`.
pub fn put<P: Policy>(key: PolicyKey, value: &P) -> PolicyChange {
    assert_eq!(key.kind, P::KIND, "the key is for another kind of policy");
    PolicyChange {
        key,
        version_before: None,
        value: Some(serde_json::to_vec(value).expect("policy values have only string keys")),
    }
}

/// Builds an unconditional change that deletes a record.
pub fn delete(key: PolicyKey) -> PolicyChange {
    PolicyChange { key, version_before: None, value: None }
}

/// Applies all changes or none, and reports for each whether it had an effect. Every node sees the
/// result when this returns. A version mismatch is refused with [`MetaRefusal::EpochChanged`].
pub async fn change(
    directory: &dyn AccountDirectory,
    changes: Vec<PolicyChange>,
) -> Result<Result<Vec<bool>, MetaRefusal>, StoreError> {
    directory.write(meta_command::change_policies(changes)).await
}

/// Reads one record.
pub async fn get<P: Policy>(
    directory: &dyn AccountDirectory,
    key: PolicyKey,
) -> Result<Option<Stored<P>>, StoreError> {
    let call = meta_query::policies(PolicySelection::Key(key), None);
    let mut found = directory.read(call).await?;
    found.pop().map(Stored::try_from).transpose()
}

/// Reads all records of a kind, or those of one owner.
pub async fn list<P: Policy>(
    directory: &dyn AccountDirectory,
    owner: Option<PolicySubject>,
) -> Result<Vec<Stored<P>>, StoreError> {
    let selection = match owner {
        Some(owner) => PolicySelection::Owned(P::KIND, owner),
        None => PolicySelection::Kind(P::KIND),
    };
    let found = records(directory, selection).await?;
    found.into_iter().map(Stored::try_from).collect()
}

/// Reads all selected records without decoding them.
pub async fn records(
    directory: &dyn AccountDirectory,
    selection: PolicySelection,
) -> Result<Vec<PolicyRecord>, StoreError> {
    directory.list(meta_list::policies(selection)).all().await
}

/// Cached index `T` over all policy records of kind `P`, rebuilt or updated when any of them changes.
///
/// A read costs one lookup of the kind's version, which is local under a directory lease, and
/// reflects every change that has completed on any node.
pub struct PolicyCache<P, T> {
    build: fn(Vec<Stored<P>>) -> T,
    update: Option<UpdateIndex<P, T>>,
    setting: String,
    cached: RwLock<Option<Versioned<T>>>,
    /// Held during a rebuild, so that concurrent readers share it.
    rebuilding: tokio::sync::Mutex<()>,
}

/// Function that returns a copy of an index with changed values; `None` deletes a key. The index
/// may have some of the changes already.
pub type UpdateIndex<P, T> = fn(&T, Vec<(PolicyKey, Option<P>)>) -> T;

struct Versioned<T> {
    version: Option<Vec<u8>>,
    index: Arc<T>,
}

impl<P: Policy, T: Send + Sync + 'static> PolicyCache<P, T> {
    /// Creates an empty cache that builds its index with `build`.
    pub fn new(build: fn(Vec<Stored<P>>) -> T) -> PolicyCache<P, T> {
        PolicyCache {
            build,
            update: None,
            setting: P::KIND.version_setting(),
            cached: RwLock::new(None),
            rebuilding: tokio::sync::Mutex::new(()),
        }
    }

    /// Makes the cache apply changes with `update`, as long as the directory's log has them.
    #[must_use]
    pub fn with_updates(mut self, update: UpdateIndex<P, T>) -> PolicyCache<P, T> {
        self.update = Some(update);
        self
    }

    /// Returns the current index.
    pub async fn get(&self, directory: &dyn AccountDirectory) -> Result<Arc<T>, StoreError> {
        if let Some(index) = self.at(&directory.setting(&self.setting).await?) {
            return Ok(index);
        }
        let _rebuilding = self.rebuilding.lock().await;
        // Read before the records: a change in between only causes another rebuild.
        let version = directory.setting(&self.setting).await?;
        if let Some(index) = self.at(&version) {
            return Ok(index);
        }
        // Boxed, because sessions hold this future and rarely get here.
        if let Some(index) = Box::pin(self.apply_changes(directory)).await? {
            return Ok(index);
        }
        let records = match version {
            Some(_) => list(directory, None).await?,
            None => Vec::new(),
        };
        Ok(self.replace(version, (self.build)(records)))
    }

    /// Brings the cached index up to date; `None` if it has to be rebuilt.
    async fn apply_changes(
        &self,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Arc<T>>, StoreError> {
        let (Some(update), Some((since, index))) = (self.update, self.latest()) else {
            return Ok(None);
        };
        let call = meta_query::policy_changes(P::KIND, since);
        let Some(delta) = directory.read(call).await? else {
            return Ok(None);
        };
        let PolicyDelta { version, records } = *delta;
        let mut changes = Vec::with_capacity(records.len());
        for (key, record) in records {
            let stored = record.map(Stored::<P>::try_from).transpose()?;
            changes.push((key, stored.map(|stored| stored.value)));
        }
        Ok(Some(self.replace(Some(version), update(&index, changes))))
    }

    fn replace(&self, version: Option<Vec<u8>>, index: T) -> Arc<T> {
        let index = Arc::new(index);
        *self.cached.write() = Some(Versioned { version, index: Arc::clone(&index) });
        index
    }

    fn latest(&self) -> Option<(Vec<u8>, Arc<T>)> {
        let cached = self.cached.read();
        let cached = cached.as_ref()?;
        Some((cached.version.clone()?, Arc::clone(&cached.index)))
    }

    fn at(&self, version: &Option<Vec<u8>>) -> Option<Arc<T>> {
        let cached = self.cached.read();
        let current = cached.as_ref().filter(|cached| cached.version == *version);
        current.map(|cached| Arc::clone(&cached.index))
    }
}
