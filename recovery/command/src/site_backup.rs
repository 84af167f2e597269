//! The backup that a recovery can draw on.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::mpsc,
    thread,
    time::Duration,
};

use mailrook_admin_cli::CliError;
use mailrook_backup::{BackupCatalog, BackupError, BackupReader, BackupTarget, Site, sites};
use mailrook_backup_service::{backed_up_cluster, configured_access};
use mailrook_cluster::LogAnchor;
use mailrook_store_api::meta::{meta_list, meta_query};
use mailrook_types::{NodeId, ShardId, Timestamp};

use crate::Recover;
use mailrook_restore::{
    account_state::DirectoryState,
    command::backup::{refused, repository},
    error::RestoreError,
    repository::RepositorySource,
    source::GroupSource,
};

/// Timeout for reading the repository without the key. It may have failed together with the lost
/// nodes, and must not delay their recovery.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Last backed-up entry of each group, with the time of the group's backup.
pub(crate) type BackupEnds = BTreeMap<ShardId, (LogAnchor, i64)>;

/// Backups in the repository, if there is one.
#[derive(Default)]
pub(crate) struct SiteBackup {
    /// Configured or given repository.
    pub repository: Option<BackupTarget>,
    /// Sites in it that have a snapshot, newest first; read only with the key.
    pub sites: Vec<Site>,
    /// This cluster's backup, or else that of the newest site.
    pub opened: Option<OpenedSite>,
}

pub(crate) struct OpenedSite {
    pub target: BackupTarget,
    pub source: RepositorySource,
    pub is_own: bool,
}

impl SiteBackup {
    /// Finds the repository. With the key, opens the backup of `cluster`, or else the newest one.
    pub(crate) fn open(command: &Recover<'_>, cluster: Option<u128>) -> Result<Self, CliError> {
        let config = &command.config;
        let repository = match (&command.arguments.from, &config.backup.to) {
            (Some(from), _) => Some(repository(Some(from), command.context)?),
            (None, Some(to)) => {
                let access = configured_access(&config.backup).map_err(refused)?;
                Some(mailrook_backup_service::target(to, &access).map_err(refused)?)
            }
            (None, None) => None,
        };
        let mut backup = SiteBackup { repository, ..SiteBackup::default() };
        let Some(identity) = &command.identity else {
            return Ok(backup);
        };
        let Some(repository) = &backup.repository else {
            let text = "backup.to is not set: add --from with the backup's directory or bucket";
            return Err(CliError::Usage(text.to_owned()));
        };
        let unreadable = |cause: String| {
            refused(format!(
                "cannot read the backup: {}. `mailrook backup list` shows the backups, and --from \
                 selects others. To go on without a backup, leave out --key",
                cause.trim_end_matches('.')
            ))
        };
        backup.sites = sites(repository).map_err(|error| unreadable(error.to_string()))?;
        backup.sites.retain(|site| site.last_ms.is_some());
        for site in &backup.sites {
            let open = || {
                let target = site.target.clone();
                let reader = BackupReader::open_with_scratch(&target, identity, &config.data_dir)?;
                let source = RepositorySource::read_by(reader, None)?;
                let is_own = cluster.is_some() && cluster_of(&source)? == cluster;
                Ok::<_, RestoreError>(OpenedSite { target, source, is_own })
            };
            match open() {
                Ok(site) if site.is_own => return Ok(SiteBackup { opened: Some(site), ..backup }),
                Ok(site) => drop(backup.opened.get_or_insert(site)),
                Err(error) if backup.opened.is_none() => return Err(unreadable(error.to_string())),
                // An earlier site may have had another key.
                Err(_) => {}
            }
        }
        match backup.opened {
            Some(_) => Ok(backup),
            None => {
                Err(unreadable(format!("{repository} is not mounted, or has no complete backup")))
            }
        }
    }

    /// This cluster's backup, if the key has opened it.
    pub(crate) fn own(&self) -> Option<&OpenedSite> {
        self.opened.as_ref().filter(|site| site.is_own)
    }

    pub(crate) fn own_groups(&self) -> Vec<ShardId> {
        self.own().map(|site| site.source.shards()).unwrap_or_default()
    }

    /// Groups of the newest site, if it is not this cluster.
    pub(crate) fn foreign_groups(&self) -> Vec<ShardId> {
        let foreign = self.opened.as_ref().filter(|site| !site.is_own);
        foreign.map(|site| site.source.shards()).unwrap_or_default()
    }

    /// True if this cluster's backup has removed one of these nodes, in a recovery that they lack.
    pub(crate) fn has_removed(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let read =
            |of: &OpenedSite| DirectoryState::salvage(&of.source, |of| of.list(meta_list::nodes()));
        let known = self.own().and_then(|site| read(site).ok()).unwrap_or_default();
        known.iter().any(|of| nodes.contains(&of.id) && !of.is_member())
    }

    /// Time up to which the opened backup is complete.
    pub(crate) fn time(&self) -> Option<Timestamp> {
        self.opened.as_ref().map(|site| site.source.target_time())
    }

    /// Says how to get at data that no survivor has.
    pub(crate) fn advice(&self) -> &'static str {
        match (&self.repository, &self.opened) {
            (_, Some(_)) => "The backup does not have it either.",
            (Some(_), None) => "Add --key to restore it from the backup.",
            (None, None) => "If there is a backup, add --from and --key.",
        }
    }

    /// Reads the ends of these groups' backups; `None` if that fails.
    pub(crate) fn ends(&self, groups: Vec<ShardId>) -> Option<BackupEnds> {
        let own = self.own().map(|site| site.target.clone());
        let repository = self.repository.clone().filter(|_| own.is_some() || self.opened.is_none());
        let Some(repository) = repository else {
            return Some(BackupEnds::new());
        };
        let timeout = if own.is_some() { Duration::MAX } else { READ_TIMEOUT };
        let (sender, result) = mpsc::channel();
        thread::spawn(move || sender.send(read_ends(&repository, own, &groups)).is_ok());
        result.recv_timeout(timeout).ok()?.ok()
    }
}

fn cluster_of(source: &RepositorySource) -> Result<Option<u128>, RestoreError> {
    DirectoryState::salvage(source, |directory| {
        Ok(backed_up_cluster(|name| directory.read(meta_query::setting(name.to_owned())).ok()?))
    })
}

fn read_ends(
    repository: &BackupTarget,
    own: Option<BackupTarget>,
    groups: &[ShardId],
) -> Result<BackupEnds, BackupError> {
    let newest = || Ok(sites(repository)?.into_iter().next().map(|site| site.target));
    let target = own.map_or_else(newest, |own| Ok::<_, BackupError>(Some(own)))?;
    // A missing repository may be an unmounted disk.
    let catalog = BackupCatalog::open(target.as_ref().unwrap_or(repository))?;
    let (snapshots, mut ends) = (catalog.snapshots()?, BackupEnds::new());
    for shard in groups {
        let archived = catalog.timeline_ends(shard.0, &[])?.pop();
        let Some(end) = catalog.timeline_ends(shard.0, &snapshots)?.pop() else { continue };
        // A snapshot has its own time, not that of its last entry.
        let last = archived.filter(|last| (last.term, last.index) == (end.term, end.index));
        let time_ms = last.map(|last| last.time_ms);
        ends.insert(*shard, (LogAnchor { index: end.index, term: end.term, time_ms }, end.time_ms));
    }
    Ok(ends)
}
