//! Relation of this site to the others in its backup location.
//!
//! It is one setting, so that a recipient or a login costs one cached read.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, Mailstore, StoreError,
    meta::{SETTING_SITE_STATE, meta_list, meta_query},
};
use mailrook_types::{Address, Timestamp};
use serde::{Deserialize, Serialize};

const STATE: Setting<'static, SiteState> = Setting::new(SETTING_SITE_STATE, Codec::JSON);

/// Time after which a site serves although it cannot read its repository. It is enough for an object
/// store to restart; a wrong setting must not stop mail.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

/// State of this site. The default is that of a site with nothing outstanding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteState {
    /// Origin of the site; `None` once it has a place for its backups.
    pub origin: Option<SiteOrigin>,
    /// Value of `backup.to`, and what a new cluster has found there.
    pub check: Option<(String, RepositoryCheck)>,
    /// Repository of this site below each value of `backup.to` that holds other sites.
    pub repositories: BTreeMap<String, String>,
    /// True if another copy of this cluster uses its repository. The queue then stands still.
    pub is_clone: bool,
    /// Real and temporary address of each account that is being restored.
    pub staged: Vec<(Address, Address)>,
    /// Time at which a node has started, until the site has been compared with its backup. The node
    /// may have been reverted to a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchecked_since: Option<Timestamp>,
}

/// Way in which a site began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SiteOrigin {
    /// It was founded empty, at this time.
    Founded(Timestamp),
    /// It was restored from a backup.
    Restored,
}

/// Result of a new cluster's search for an earlier site in `backup.to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RepositoryCheck {
    /// The search began at this time. It is retried while the repository is unreachable.
    Pending(Timestamp),
    /// No site has been found. The search goes on.
    Vacant,
    /// There is a site, and the cluster defers all mail.
    AwaitsRecovery,
    /// There is a site, but the cluster was already in use.
    Occupied,
}

impl SiteState {
    /// Marks a new directory as founded. Does nothing once its feature level has been raised.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn found(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        if directory.read(meta_query::cluster_settings()).await?.is_at_first_level() {
            let origin = Some(SiteOrigin::Founded(Timestamp::now()));
            STATE.get_or_insert(directory, SiteState { origin, ..SiteState::default() }).await?;
        }
        Ok(())
    }

    /// Reads the state.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<SiteState, StoreError> {
        Ok(STATE.get(directory).await?.unwrap_or_default())
    }

    /// Changes the state, and returns it. `change` may run several times. An unchanged state is not
    /// written.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn update(
        directory: &dyn AccountDirectory,
        change: impl Fn(&mut SiteState),
    ) -> Result<SiteState, StoreError> {
        let edit = |stored: Option<SiteState>| {
            let mut state = stored.unwrap_or_default();
            change(&mut state);
            Ok::<_, StoreError>((state != SiteState::default()).then_some(state))
        };
        Ok(STATE.update(directory, edit).await?.unwrap_or_default())
    }

    /// Repository of this site if `backup.to` is `to`.
    pub fn repository<'a>(&'a self, to: &'a str) -> &'a str {
        self.repositories.get(to.trim_end_matches('/')).map_or(to, String::as_str)
    }

    /// True while the backup may yet show that the site was reverted.
    pub(crate) fn is_unchecked(&self) -> bool {
        self.unchecked_since.is_some_and(|since| Timestamp::now().distance(since) < CHECK_TIMEOUT)
    }

    /// Result of the search in `to`, if one has begun.
    pub fn check_of(&self, to: &str) -> Option<RepositoryCheck> {
        self.check.as_ref().filter(|(checked, _)| checked == to).map(|(_, check)| *check)
    }
}

/// Stops the queue of a clone, until it starts afresh or `backup.to` changes.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn mark_clone(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    SiteState::update(directory, |state| state.is_clone = true).await.map(drop)
}

/// Reader of the mark that [`mark_clone`] sets in this directory.
#[derive(Clone)]
pub struct CloneMark(pub Arc<dyn AccountDirectory>);

impl CloneMark {
    /// True if the cluster is a clone.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn is_set(&self) -> Result<bool, StoreError> {
        Ok(!crate::Permissions::read(&*self.0).await?.send)
    }
}

impl fmt::Debug for CloneMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CloneMark").finish_non_exhaustive()
    }
}

/// True if any account has a message.
///
/// # Errors
/// Fails if the directory or a shard is unavailable.
pub async fn holds_mail(
    directory: &dyn AccountDirectory,
    mailstore: &dyn Mailstore,
) -> Result<bool, StoreError> {
    let mut accounts = directory.list(meta_list::accounts(None));
    while let Some(page) = accounts.next_page().await? {
        for record in page {
            if mailstore.quota(record.id).await?.is_some_and(|usage| usage.messages > 0) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::{MetaCommand, SITE_STATE_RESTORED};
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    async fn origin_after_founding(store: &MemoryCluster) -> Option<SiteOrigin> {
        SiteState::found(store).await.unwrap();
        SiteState::read(store).await.unwrap().origin
    }

    #[tokio::test]
    async fn only_a_new_directory_counts_as_founded() {
        assert_eq!(origin_after_founding(&MemoryCluster::with_directory_at(15)).await, None);
        let store = MemoryCluster::with_directory_at(1);
        assert!(matches!(origin_after_founding(&store).await, Some(SiteOrigin::Founded(_))));

        let (name, value) = (SETTING_SITE_STATE.to_owned(), Some(SITE_STATE_RESTORED.to_vec()));
        store.command(MetaCommand::PutSetting { name, value }).await.unwrap();
        assert_eq!(origin_after_founding(&store).await, Some(SiteOrigin::Restored));
    }
}
