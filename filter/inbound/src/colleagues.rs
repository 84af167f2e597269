//! Index of the accounts' display names by domain, at eight bytes per name.
//!
//! Incoming mail triggers a refresh in the background. While that is slow or fails, the previous
//! index stays in use.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
    time::Duration,
};

use mailrook_directory::display_name::{self as display_name, NamesVersion};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError, meta::meta_list};
use mailrook_types::Domain;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::confusable::fold_confusables;

/// Maximum number of names: 16 MB. Further ones are not recognised.
const NAMES_MAX: usize = 2_000_000;

/// Minimum interval between checks for changed names, which are local under a directory lease.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Pause after a rebuild, for each record that it listed. Bounds the load on a large directory.
const PAUSE_PER_RECORD: Duration = Duration::from_millis(2);

/// Pause after a failed refresh.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Age at which the index is rebuilt although no name has changed, since domains and addresses may
/// have. A large index lasts for ten pauses.
const LIFETIME_MIN: Duration = Duration::from_secs(2);

/// Time for which the message that triggers a refresh waits for it.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// Cache of the [`ColleagueIndex`].
pub(crate) struct Colleagues {
    directory: Arc<dyn AccountDirectory>,
    index: Mutex<Arc<ColleagueIndex>>,
    /// Locked during a refresh.
    next_check: Arc<tokio::sync::Mutex<Instant>>,
}

/// Display names of each domain.
#[derive(Default)]
pub(crate) struct ColleagueIndex {
    /// Sorted hashes of a domain with a [`name_key`].
    names: Box<[u64]>,
    /// Primary domain of each alias domain.
    primaries: HashMap<Domain, Domain>,
    /// Version of the names, and the end of the index's lifetime.
    built: Option<(NamesVersion, Instant)>,
    pause: Duration,
}

impl Colleagues {
    pub(crate) fn new(directory: Arc<dyn AccountDirectory>) -> Arc<Colleagues> {
        Arc::new(Colleagues {
            directory,
            index: Mutex::default(),
            next_check: Arc::new(tokio::sync::Mutex::new(Instant::now())),
        })
    }

    /// Returns the latest index.
    pub(crate) fn index(&self) -> Arc<ColleagueIndex> {
        self.index.lock().clone()
    }

    /// Starts a refresh if one is due, and waits briefly for it.
    pub(crate) async fn refresh_if_due(self: &Arc<Self>) {
        let started = Instant::now();
        let guard = Arc::clone(&self.next_check).try_lock_owned().ok();
        let Some(mut next_check) = guard.filter(|due| **due <= started) else {
            return;
        };
        let cache = Arc::clone(self);
        let task = tokio::spawn(async move {
            let pause = match cache.refresh().await {
                Ok(pause) => pause.max(CHECK_INTERVAL),
                Err(error) => {
                    warn!(%error, "cannot read the display names: using the previous ones");
                    RETRY_DELAY
                }
            };
            *next_check = Instant::now() + pause;
        });
        let _ = timeout(WAIT_MAX, task).await;
    }

    /// Returns the pause that its work calls for.
    async fn refresh(&self) -> Result<Duration, StoreError> {
        let version = NamesVersion::read(&*self.directory).await?;
        let built = self.index().built.clone();
        if built.is_some_and(|(known, end)| known == version && Instant::now() < end) {
            return Ok(Duration::ZERO);
        }
        let mut index = Box::pin(ColleagueIndex::read(&*self.directory)).await?;
        let pause = index.pause;
        index.built = Some((version, Instant::now() + LIFETIME_MIN.max(pause * 10)));
        *self.index.lock() = Arc::new(index);
        Ok(pause)
    }
}

impl ColleagueIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// True if an account in `domain` has a name with this [`name_key`].
    pub(crate) fn contains(&self, domain: &Domain, key: u64) -> bool {
        let domain = self.primaries.get(domain).unwrap_or(domain);
        self.names.binary_search(&hash((domain, key))).is_ok()
    }

    async fn read(directory: &dyn AccountDirectory) -> Result<ColleagueIndex, StoreError> {
        let mut index = ColleagueIndex::default();
        let mut keys = HashMap::new();
        display_name::for_each_name(directory, |account, name| {
            index.pause += PAUSE_PER_RECORD;
            if let Some(key) = name_key(name.as_str())
                && keys.len() < NAMES_MAX
            {
                keys.insert(account, key);
            }
        })
        .await?;
        if keys.is_empty() {
            return Ok(index);
        }
        let mut names = Vec::with_capacity(keys.len());
        let mut accounts = directory.list(meta_list::accounts(None));
        while let Some(account) = accounts.next_record().await? {
            index.pause += PAUSE_PER_RECORD;
            if let Some(key) = keys.get(&account.id) {
                names.push(hash((&account.address.domain, *key)));
            }
        }
        names.sort_unstable();
        index.names = names.into();
        let mut domains = directory.list(meta_list::domains());
        while let Some(record) = domains.next_record().await? {
            index.pause += PAUSE_PER_RECORD;
            if let Some(primary) = record.alias_of {
                index.primaries.insert(record.domain, primary);
            }
        }
        Ok(index)
    }
}

/// Hashes a person's name regardless of word order, punctuation, initials and a trailing remark or
/// address. `None` for a single word, such as "Support", unless its script has no spaces.
pub(crate) fn name_key(name: &str) -> Option<u64> {
    /// Start of the CJK blocks.
    const CJK_START: char = '\u{2e80}';
    let name = fold_confusables(name.split(['(', '<', '[', '|']).next()?);
    let words = name.split(|c: char| !c.is_alphanumeric());
    let mut words: Vec<&str> = words.filter(|word| word.len() > 1).collect();
    if words.first()?.starts_with(|c: char| c >= CJK_START) {
        return Some(hash(words.concat()));
    }
    words.sort_unstable();
    (words.len() > 1).then(|| hash(&words))
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
