//! `recover --merge`, and the positions that a recovery notes for it.
//!
//! `recovery/lost-NODE` lists, as JSON, each recovered group's last committed entry when `NODE` was
//! declared lost. Only the node on which the command ran has it, so a merge asks all.

use std::{collections::BTreeMap, path::Path};

use mailrook_admin_cli::CliError;
use mailrook_backup::ColdStore;
use mailrook_backup_service::cold_target;
use mailrook_cluster::{ImportPosition, LogAnchor, Node, QuorumRecovery, replace_file};
use mailrook_merge::RemovedNodeMerge;
use mailrook_recovery::{Decision, GroupSource, Plan, Survey};
use mailrook_restore::{
    admin_connection::AdminConnection,
    command::{backup::refused, progress::Progress},
};
use mailrook_store_client::state_machine_factory;
use mailrook_types::ShardId;

use crate::{GO_AHEAD, Recover, channel::Channel, sources::Sources, summary::Summary, to_cli};

pub(crate) type Positions = Vec<(ShardId, ImportPosition)>;

impl Recover<'_> {
    /// Previews and merges the data directory `dir`.
    pub(crate) fn merge_removed(&self, channel: &Channel, dir: &Path) -> Result<(), CliError> {
        let survey = self.runtime.block_on(Survey::take(channel.agent(), &[])).map_err(to_cli)?;
        let store = open_removed(dir, &survey)?;
        let tables = &store.open_history(&state_machine_factory()).map_err(refused)?;
        let (known, cold) = (&self.known_positions(&survey, &store)?, &ColdStore::default());
        let config = self.context.effective_config().map(|of| of.config.cold);
        let config = config.unwrap_or_else(|_| self.config.cold.clone());
        if let Some(to) = &config.to {
            cold.set_target(cold_target(&config, to));
        }
        let server = &AdminConnection::new(self.context.client()?.clone());
        let observer = &Progress::new(self.context);
        let merge = RemovedNodeMerge { server, tables, known, cold, observer };
        let (mut summary, mut report) = (Summary::new(self), merge.run(true)?);
        observer.clear();
        if !self.arguments.dry_run {
            summary.say(&report.text());
            self.confirm(GO_AHEAD)?;
            report = merge.run(false)?;
            observer.clear();
        }
        summary.merged.push(report);
        summary.finish()
    }

    /// Lists the site's positions that can be compared with those in `store`, latest first.
    fn known_positions(
        &self,
        survey: &Survey<'_>,
        store: &QuorumRecovery,
    ) -> Result<Positions, CliError> {
        let reports = store.surviving_replicas().into_iter().filter_map(|of| of.report(false).ok());
        // A group that was recovered without the site has none of its nodes, but may have its terms.
        let current = reports
            .filter(|of| of.voters.iter().any(|voter| survey.nodes.contains_key(voter)))
            .filter_map(|of| Some((of.shard, survey.best_replica(of.shard)?.1.applied)));
        let files =
            self.runtime.block_on(survey.noted_positions(store.node_id())).map_err(to_cli)?;
        let noted = files.iter().filter_map(|json| serde_json::from_slice::<Positions>(json).ok());
        Ok(current.chain(noted.flatten()).collect())
    }

    /// Notes the positions of a plan that is decided. Those of one that is cancelled would mislead.
    pub(crate) fn note_positions(&self, plan: &Plan, positions: &Positions) {
        let json = serde_json::to_vec(positions).unwrap_or_default();
        for node in plan.lost.keys() {
            // Without the file, a merge warns that deleted mail may return.
            drop(replace_file(&self.files.positions_path(*node), &json));
        }
    }
}

impl Sources<'_> {
    /// Lists the entries from which the groups go on, unless they may lack something before those.
    pub(crate) fn positions(
        &self,
        decision: &Decision,
        last: &BTreeMap<ShardId, LogAnchor>,
    ) -> Positions {
        if self.plan.replaces_site || self.survey.accepts_damage || !self.plan.old_copies.is_empty()
        {
            return Vec::new();
        }
        Positions::from_iter(decision.groups.iter().filter_map(|(shard, group)| {
            let LogAnchor { index, term, time_ms } = *last.get(shard)?;
            let applied = self.survey.best_replica(*shard).map(|(_, of)| of.applied.time_ms);
            let position = ImportPosition { index, term, time_ms: time_ms.or(applied)? };
            // Without the backup's data, a restored group is empty.
            let is_backed_up = self.backup.own_groups().contains(shard);
            let is_empty = group.source == GroupSource::Restored && !is_backed_up;
            (group.source != GroupSource::FORMER_TABLES && !is_empty).then_some((*shard, position))
        }))
    }
}

/// Opens the store in `dir`, if that belongs to a removed node of this cluster.
fn open_removed(dir: &Path, survey: &Survey<'_>) -> Result<QuorumRecovery, CliError> {
    let (path, own) = (dir.join("store"), &survey.nodes[&survey.local]);
    let absent = own.record.as_ref().and_then(|of| Some(of.absence?.node));
    // A member's log must not be applied, because a leader may yet overwrite its end.
    let is_member = |id| {
        own.members.contains_key(&id) && (absent == Some(id) || !own.removed.contains_key(&id))
    };
    let why = match Node::read_identity(&path).map_err(refused)? {
        None => "is no data directory, or the server's user cannot read it",
        Some((cluster, _)) if cluster != own.cluster => "belongs to another cluster",
        Some((_, id)) if id == own.id => "belongs to this node",
        Some((_, id)) if is_member(id) => {
            "belongs to a member: start that node, or else replace it"
        }
        Some(_) => return QuorumRecovery::open(&path).map_err(refused),
    };
    Err(refused(format!("{} {why}", dir.display())))
}
