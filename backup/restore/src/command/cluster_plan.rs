//! This machine's share in `mailrook restore cluster`: all shards, or one part of them.

use mailrook_admin_api::list_shards;
use mailrook_admin_cli::{CliError, Context, human_bytes};
use mailrook_cluster::{
    DataDirImport, FileSystemFreeSpace, FreeSpaceSource, PartIdentity, import_folder,
};
use mailrook_config::Config;
use mailrook_control::joining_node_id;
use mailrook_types::ShardId;

use super::backup::refused;
use crate::{
    cluster_part::{ClusterPart, GroupSizes, parts_needed},
    repository::RepositorySource,
};

/// Groups that this machine imports.
pub(super) struct ClusterPlan {
    /// Ascending, beginning with the meta group.
    pub(super) groups: Vec<ShardId>,
    /// Estimated size of the groups in the snapshot.
    pub(super) bytes: u64,
    part: Option<ClusterPart>,
    sizes: GroupSizes,
    /// [`RepositorySource::open_end`] before the import.
    open_end: Option<i64>,
}

impl ClusterPlan {
    /// Selects the groups, and checks that this machine can hold them.
    pub(super) fn new(
        config: &Config,
        source: &RepositorySource,
        part: Option<ClusterPart>,
    ) -> Result<ClusterPlan, CliError> {
        if part.is_some() && (config.cluster.listen.is_empty() || config.cluster.witness) {
            return Err(refused(
                "--part needs a node that can lead shards in a cluster: set cluster.listen to this \
                 machine's address, and do not set cluster.witness",
            ));
        }
        let sizes = source.sizes()?;
        let groups: Vec<ShardId> = match part {
            Some(part) => part.groups(&sizes)?,
            None => sizes.keys().copied().collect(),
        };
        let plan = ClusterPlan {
            bytes: groups.iter().filter_map(|shard| sizes.get(shard)).sum(),
            groups,
            part,
            sizes,
            open_end: source.open_end()?,
        };
        plan.check_space(config)?;
        Ok(plan)
    }

    /// True if another machine becomes the cluster's first node.
    pub(super) fn is_joining(&self) -> bool {
        self.part.is_some_and(|part| part.number > 1)
    }

    /// Opens the import. An interrupted one resumes if it has the same part and `resumable` text.
    pub(super) fn open_import(
        &self,
        config: &Config,
        source: &RepositorySource,
        resumable: &str,
        context: &Context,
    ) -> Result<DataDirImport, CliError> {
        let folder = import_folder(&config.store_dir());
        let Some(ClusterPart { number, count }) = self.part else {
            return DataDirImport::open(&folder, &self.groups, resumable).map_err(refused);
        };
        let shared = format!("{} {:?} {count} {:?}", source.plan(), self.open_end, self.sizes);
        let mut digest = [0_u8; 8];
        digest.copy_from_slice(&blake3::hash(shared.as_bytes()).as_bytes()[..8]);
        let restore_id = u64::from_be_bytes(digest);
        // The join checks this too, but only hours later.
        context.output.warn(&format!(
            "check that all {count} machines show the restore ID {restore_id:016x}; otherwise give \
             them the same --from, and the same --at with a time zone"
        ));
        let node = self.is_joining().then(|| joining_node_id(&config.cluster_dir()));
        let joining_node = node.transpose().map_err(refused)?;
        let plan = format!("{resumable} {restore_id} {number} {joining_node:?}");
        let identity = PartIdentity { restore_id, joining_node };
        DataDirImport::open_part(&folder, &self.groups, &plan, Some(identity)).map_err(refused)
    }

    /// Fails if the other parts may have read a different end of the archive.
    pub(super) fn check_unchanged(&self, source: &RepositorySource) -> Result<(), CliError> {
        if self.part.is_none() || source.open_end()? == self.open_end {
            return Ok(());
        }
        Err(refused(
            "the old cluster is still writing to the backup, so the parts would not match: stop \
             it, or choose a past time with --at, and restore all parts again",
        ))
    }

    /// Names what is restored, at the start of a sentence.
    pub(super) fn subject(&self) -> String {
        match self.part {
            Some(ClusterPart { number, count }) => {
                format!("Part {number} of {count} ({})", list_shards(&self.groups[1..]))
            }
            None => "The cluster".to_owned(),
        }
    }

    /// Lists the operator's steps after the import.
    pub(super) fn next_steps(&self, config: &Config, context: &Context) -> String {
        let start = match self.is_joining() {
            true => {
                "Run `mailrook node token` on the machine of part 1, and `mailrook node join \
                     TOKEN` here. Then start this node"
            }
            false => "Start it",
        };
        let nodes = match self.part {
            Some(_) => {
                "Each shard has ONE replica. The former number returns once all parts have joined, \
                 and the nodes have room.\n"
            }
            None if config.cluster.listen.is_empty() => "",
            None => {
                "Then add more nodes: mailrook node token. Nodes of the old cluster are refused.\n"
            }
        };
        format!("{start}: {}\n{nodes}", context.start_command(config))
    }

    /// Fails if there is clearly not enough disk space for the restore.
    fn check_space(&self, config: &Config) -> Result<(), CliError> {
        let path = config.data_dir.clone();
        let Ok(free) = (FileSystemFreeSpace { path }).free_bytes() else {
            return Ok(());
        };
        // An interrupted restore has already used part of the space.
        if self.bytes <= free || import_folder(&config.store_dir()).exists() {
            return Ok(());
        }
        let parts = parts_needed(&self.sizes, free).map(|count| {
            format!(
                ", or restore onto {count} such machines, with --part 1/{count} on the first, \
                 --part 2/{count} on the second, and so on"
            )
        });
        Err(refused(format!(
            "the backup needs at least {}, but {} has only {} free: set data_dir to a larger disk{}",
            human_bytes(self.bytes),
            config.data_dir.display(),
            human_bytes(free),
            parts.unwrap_or_default()
        )))
    }
}
