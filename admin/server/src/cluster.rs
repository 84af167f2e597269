//! Handlers for cluster and node requests.

use std::time::Duration;

use mailrook_admin_api::{
    AUTO_REBALANCE_BYTES_PER_SECOND, AdminReply, AdminRequest, ClusterNodeStatus, ClusterStatus,
    LocalClusterView, MissingReplicas, VerificationVerdict, list_shards,
};
use mailrook_recovery_state::{forget_replicas, former_replicas};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls,
    meta::{
        ClusterSettings, MetaCommand, NodeRecord, NodeState, SETTING_PREFERRED_ZONE, meta_command,
        meta_query,
    },
};
use mailrook_types::{SHARDS_MAX, ShardId, Timestamp};
use murder_proxy_sessions::ClientDrain;

use super::{
    auto_rebalance::auto_rebalance_commands,
    auto_shards::auto_shards_commands,
    node_name::find_node,
    pair,
    request_handler::{AdminError, AdminResult, ClusterHost, DONE, RequestHandler, no_handler},
};

/// Maximum number of nodes searched when resolving a name.
const NODES_MAX: u32 = 1000;

/// Pause after the disks were too small for the former replicas. That check reads every account.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(60);

/// Delay before the feature level rises. It is no configuration key, because the previous version
/// would reject that key after a downgrade.
pub const UPGRADE_AFTER_MS: Setting<u64> = Setting::new("upgrade-after-ms", Codec::JSON);

impl RequestHandler {
    pub(super) async fn handle_cluster(&self, request: AdminRequest) -> AdminResult {
        // A standalone server has this setting too.
        if let AdminRequest::ClusterSet {
            copies: None,
            heal_after_ms: None,
            shards: None,
            auto_shards: false,
            preferred_zone: None,
            primary: None,
            auto_rebalance_bytes_per_second: None,
            upgrade_after_ms: Some(ms),
            force: _,
        } = request
        {
            UPGRADE_AFTER_MS.put(&*self.directory, Some(&ms)).await?;
            return Ok(DONE);
        }
        let cluster = self.host.cluster().ok_or_else(alone)?;
        match request {
            AdminRequest::NodeToken { lifetime_seconds } => {
                let lifetime = Duration::from_secs(lifetime_seconds);
                let (token, expires) = cluster.token(lifetime).await?;
                Ok(AdminReply::Token { token, expires: expires.rfc3339() })
            }
            AdminRequest::NodeList => list_nodes(&*cluster).await,
            AdminRequest::NodeDrain {
                name,
                draining: true,
                keep_copies,
                end_sessions_after_seconds,
            } => {
                let node = member_named(&*self.directory, &name).await?;
                let status = cluster.status().await.map_err(unreached)?;
                if !status.nodes.iter().any(|other| other.id != node.id.0 && other.takes_clients())
                {
                    let text = "no other node is available for this node's clients: first start another \
                     node, or run `mailrook node undrain` on one";
                    return Err(AdminError::Refused(text.to_owned()));
                }
                if !keep_copies {
                    pair::check_drain(&status, &node.name)?;
                }
                let sessions_until = end_sessions_after_seconds
                    .map(|after| Timestamp::now().saturating_add(Duration::from_secs(after)));
                let drain = ClientDrain { sessions_until };
                let clients = ClientDrain::command(node.id, Some(drain));
                if keep_copies && node.state == NodeState::Draining {
                    self.set_draining(&node, false).await?;
                }
                if keep_copies || !node.has_store() {
                    let done = self.change(clients).await?;
                    return Ok(with_loss_warning(done, &status, &node.name));
                }
                // Do the step that can be refused first.
                let done = self.set_draining(&node, true).await?;
                self.change(clients).await?;
                Ok(with_stuck_copies(done, &*cluster, &node.name).await)
            }
            AdminRequest::NodeDrain { name, .. } => {
                let node = member_named(&*self.directory, &name).await?;
                if node.has_store() {
                    self.set_draining(&node, false).await?;
                }
                self.change(ClientDrain::command(node.id, None)).await
            }
            AdminRequest::NodeRemove { name } => {
                remove_node(&*self.directory, &name).await?;
                Ok(DONE)
            }
            AdminRequest::NodeReplace { name, force, keep_secret } => {
                cluster.replace(name, force, keep_secret).await?;
                Ok(DONE)
            }
            AdminRequest::ClusterRotateCa => {
                cluster.rotate_ca().await?;
                Ok(DONE)
            }
            AdminRequest::ClusterSet {
                copies,
                heal_after_ms,
                shards,
                auto_shards,
                preferred_zone,
                primary,
                auto_rebalance_bytes_per_second: rate,
                upgrade_after_ms,
                force,
            } => {
                let asked = ClusterSettingsChange { copies, heal_after_ms, shards, force };
                // Validate everything before the first change, so that the request is not half
                // applied.
                let now = cluster.status().await.map_err(unreached)?;
                asked.check(&now)?;
                let primary = pair::check_change(&now, primary.as_deref(), copies)?;
                self.check_first_replication(&asked, &now).await?;
                let preferred_zone = preferred_zone.map(|zone| preferred_zone_command(&now, zone));
                if auto_shards && (shards.is_some() || rate == Some(0)) {
                    let text = "automatic shards need automatic rebalancing, and take no number";
                    return Err(AdminError::Refused(text.to_owned()));
                }
                let needs_rate = auto_shards && now.auto_rebalance.is_none();
                let rate = rate.or(needs_rate.then_some(AUTO_REBALANCE_BYTES_PER_SECOND));
                let commands = [
                    copies.map(MetaCommand::SetCopies),
                    heal_after_ms.map(|ms| MetaCommand::SetHealAfter { ms }),
                    shards.map(|to| MetaCommand::AddShards { to }),
                    preferred_zone.transpose()?,
                ];
                if copies.is_some() {
                    forget_replicas(&*self.directory).await?;
                }
                let rebalancing = rate.map(auto_rebalance_commands).unwrap_or_default();
                let growth =
                    (auto_shards || shards.is_some()).then(|| auto_shards_commands(auto_shards));
                let growth = growth.unwrap_or_default().into_iter();
                for command in growth.chain(commands.into_iter().flatten()).chain(rebalancing) {
                    self.change(command).await?;
                }
                if let Some(primary) = primary {
                    cluster.set_primary(primary).await?;
                }
                if let Some(ms) = upgrade_after_ms {
                    UPGRADE_AFTER_MS.put(&*self.directory, Some(&ms)).await?;
                }
                Ok(DONE)
            }
            AdminRequest::ClusterVerify => {
                let shards = cluster.verify().await?;
                Ok(AdminReply::Verified {
                    equal: shards.iter().all(|shard| shard.verdict == VerificationVerdict::Equal),
                    shards,
                })
            }
            other => Err(no_handler(&other)),
        }
    }

    /// Returns to the replication factor from before a recovery once the nodes have room, and
    /// forgets that factor once it is reached.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn restore_replica_count(&self) -> Result<(), AdminError> {
        let directory = &*self.directory;
        let (Some(cluster), Some(count)) = (self.host.cluster(), former_replicas(directory).await?)
        else {
            return Ok(());
        };
        let now = cluster.status().await.map_err(unreached)?;
        if now.has_replicas(count) && now.healing.is_empty() {
            return Ok(forget_replicas(directory).await?);
        }
        // Factors are odd: an even count means that the cluster had too few nodes.
        let copies = count | 1;
        let asked = ClusterSettingsChange {
            copies: Some(copies),
            heal_after_ms: None,
            shards: None,
            force: false,
        };
        if now.copies >= copies || asked.check(&now).is_err() {
            return Ok(());
        }
        if self.check_first_replication(&asked, &now).await.is_err() {
            tokio::time::sleep(NO_ROOM_PAUSE).await;
        } else if former_replicas(directory).await?.is_some() {
            self.change(MetaCommand::SetCopies(copies)).await?;
            tracing::info!(replicas = copies, "returned to the former replication factor");
        }
        Ok(())
    }

    /// Checks disk space before unreplicated shards are copied.
    async fn check_first_replication(
        &self,
        asked: &ClusterSettingsChange,
        now: &ClusterStatus,
    ) -> Result<(), AdminError> {
        match asked.copies {
            Some(copies @ 2..) if now.copies == 1 && !asked.force => {
                let accounts = self.weigh_all(None).await?.accounts;
                check_disks(now, copies, accounts.iter().map(|of| of.bytes).sum())
            }
            _ => Ok(()),
        }
    }

    /// Returns the current cluster status.
    pub(super) async fn cluster_status(&self) -> Result<ClusterStatus, AdminError> {
        let cluster = self.host.cluster().ok_or_else(alone)?;
        cluster.status().await.map_err(unreached)
    }

    /// Fails on a standalone server.
    pub(super) fn require_cluster(&self) -> Result<(), AdminError> {
        self.host.cluster().map(drop).ok_or_else(alone)
    }

    async fn set_draining(&self, node: &NodeRecord, draining: bool) -> AdminResult {
        let node = node.id;
        self.change(MetaCommand::SetNodeDraining { node, draining }).await
    }
}

async fn member_named(
    directory: &dyn AccountDirectory,
    name: &str,
) -> Result<NodeRecord, AdminError> {
    let nodes = directory.read(meta_query::nodes(None, NODES_MAX)).await?;
    let members = nodes.into_iter().filter(|node| node.is_member());
    find_node(members, |node| &node.name, name)
}

pub(super) async fn list_nodes(cluster: &dyn ClusterHost) -> AdminResult {
    Ok(AdminReply::Nodes { nodes: cluster.status().await.map_err(unreached)?.nodes })
}

/// Removes a member that has no replicas.
pub(super) async fn remove_node(
    directory: &dyn AccountDirectory,
    name: &str,
) -> Result<(), AdminError> {
    let node = member_named(directory, name).await?;
    pair::check_merged(directory, &node).await?;
    directory.write(meta_command::edit(MetaCommand::RemoveNode(node.id))).await??;
    // A failure is harmless: the record is a few bytes and is no longer read.
    let _ = directory.command(ClientDrain::command(node.id, None)).await;
    Ok(())
}

fn alone() -> AdminError {
    let text = "this is a standalone server: run `mailrook setup --cluster` to make it the first node of a cluster";
    AdminError::Refused(text.to_owned())
}

/// Builds the error for an unreachable directory, with the last known state of each node.
fn unreached(cluster: LocalClusterView) -> AdminError {
    let mut text = cluster.error;
    for node in &cluster.nodes {
        text += &format!("\n  {}", node.in_words());
    }
    AdminError::Unavailable(text)
}

/// Adds a note if the replicas of a draining node cannot be moved; otherwise the drain would stall
/// silently.
async fn with_stuck_copies(done: AdminReply, cluster: &dyn ClusterHost, name: &str) -> AdminReply {
    // The drain has been accepted even if the cluster status is unavailable.
    let Ok(status) = cluster.status().await else {
        return done;
    };
    let mut stuck = status.stuck.into_iter();
    match stuck.find(|copies| copies.node.eq_ignore_ascii_case(name)) {
        Some(copies) => AdminReply::Noted { done: true, note: copies.why },
        None => done,
    }
}

/// Adds a warning if the cluster cannot currently tolerate stopping the node.
fn with_loss_warning(done: AdminReply, status: &ClusterStatus, name: &str) -> AdminReply {
    let Some(impact) = status.losing.iter().find(|impact| impact.node == name) else {
        return done;
    };
    let stopped =
        mailrook_doctor::stopped_mail(status, &impact.without_quorum, &impact.without_room);
    let effect = match stopped {
        Some(mail) => format!("stop {mail}"),
        None if impact.without_copy.is_empty() => return done,
        None => {
            let shards: Vec<ShardId> = impact.without_copy.iter().copied().map(ShardId).collect();
            format!("leave no intact replica of {}", list_shards(&shards))
        }
    };
    AdminReply::Noted {
        done: true,
        note: format!("Stopping {name} now would {effect}: `mailrook status` says why."),
    }
}

/// Builds the command that sets the preferred zone for leaders, or clears it if `zone` is empty.
fn preferred_zone_command(now: &ClusterStatus, zone: String) -> Result<MetaCommand, AdminError> {
    let name = SETTING_PREFERRED_ZONE.to_owned();
    if zone.is_empty() {
        return Ok(MetaCommand::PutSetting { name, value: None });
    }
    let zones = now.zones_for_leaders();
    if !zones.contains(&zone.as_str()) {
        let choice = match zones.is_empty() {
            true => "set cluster.zone on the nodes first".to_owned(),
            false => format!("choose one of {}, or none", zones.join(", ")),
        };
        let text = format!("no node in zone {zone:?} can become a leader: {choice}");
        return Err(AdminError::Refused(text));
    }
    let value = Some(zone.into_bytes());
    Ok(MetaCommand::PutSetting { name, value })
}

/// Requested changes to the cluster settings.
struct ClusterSettingsChange {
    copies: Option<u8>,
    heal_after_ms: Option<u64>,
    shards: Option<u32>,
    force: bool,
}

impl ClusterSettingsChange {
    fn check(&self, now: &ClusterStatus) -> Result<(), AdminError> {
        if let Some(copies) = self.copies {
            ClusterSettings::check_copies(copies)?;
        }
        if let Some(ms) = self.heal_after_ms {
            ClusterSettings::check_heal_after(ms)?;
        }
        let present = now.groups.iter().filter(|group| group.shard != 0).count();
        let wanted = match self.shards {
            Some(wanted) => wanted as usize,
            None => present,
        };
        if wanted < present {
            let text =
                format!("the cluster has {present} shards: shards can be added but not removed");
            return Err(AdminError::Refused(text));
        }
        let copies = self.copies.unwrap_or(now.copies);
        if wanted > present || copies > now.copies {
            check_restored(now)?;
            check_room(now, wanted, copies, self.force)?;
        }
        Ok(())
    }
}

/// Refuses more replicas during a restore in parts, because they would fill the first machines.
fn check_restored(now: &ClusterStatus) -> Result<(), AdminError> {
    if now.few_copies.iter().any(MissingReplicas::awaits_restore) {
        let text = "some shards are not restored yet: first join the machines that restore them";
        return Err(AdminError::Refused(text.to_owned()));
    }
    Ok(())
}

/// Refuses a replication factor at which a node's even share of the mail exceeds its disk.
fn check_disks(now: &ClusterStatus, copies: u8, mail_bytes: u64) -> Result<(), AdminError> {
    let nodes = storage_nodes(now) as u64;
    for node in now.nodes.iter().filter(can_store) {
        let share = mail_bytes / nodes * u64::from(copies).min(nodes);
        let held = mail_bytes / now.groups.len().max(1) as u64 * node.copies as u64;
        let needed = share.saturating_sub(held);
        let room = node.disk.map(|disk| {
            (disk.total_bytes / 100 * mailrook_placement::REBUILD_PERCENT)
                .saturating_sub(disk.used_bytes)
        });
        if let Some(free) = room.or(node.disk_free_bytes).filter(|free| *free < needed) {
            return Err(AdminError::Refused(format!(
                "with {copies} replicas, {} would receive about {} MiB of mail but has room for {} \
                 MiB: add nodes first, or use --force if the mail \
                 fits when compressed",
                node.name,
                needed >> 20,
                free >> 20
            )));
        }
    }
    Ok(())
}

/// Counts the nodes that take replicas.
pub(super) fn storage_nodes(now: &ClusterStatus) -> usize {
    now.nodes.iter().filter(can_store).count()
}

fn can_store(node: &&ClusterNodeStatus) -> bool {
    node.state == "active" && node.front.is_none()
}

/// Number of shards that `nodes` can hold. Unless forced, they also fit after the loss of a node.
pub(super) fn shard_capacity(nodes: usize, copies: u8, force: bool) -> usize {
    // With fewer nodes than replicas, each node holds one replica.
    let copies = usize::from(copies).min(nodes).max(1);
    // A lost replica is rebuilt only from another one, and on a node that has none.
    let reserves_room = !force && (2..nodes).contains(&copies);
    (nodes - usize::from(reserves_room)) * SHARDS_MAX as usize / copies
}

/// Refuses shard and replica counts that exceed the nodes' capacity: the replicas would never be
/// created, and shards cannot be removed.
fn check_room(
    now: &ClusterStatus,
    shards: usize,
    copies: u8,
    force: bool,
) -> Result<(), AdminError> {
    let nodes = storage_nodes(now);
    let [max, safe_max] = [true, force].map(|force| shard_capacity(nodes, copies, force));
    let copies = usize::from(copies).min(nodes).max(1);
    if shards <= safe_max {
        return Ok(());
    }
    if shards <= max {
        return Err(AdminError::Refused(format!(
            "{shards} shards with {copies} replicas each leave no room to rebuild the replicas of a \
             lost node: {nodes} nodes have that room up to {safe_max} shards; add nodes first, or \
             use --force"
        )));
    }
    let text = format!(
        "not enough nodes for {shards} shards with {copies} replicas each: {nodes} nodes with at \
         most {SHARDS_MAX} replicas each can hold {max} shards; add nodes first"
    );
    Err(AdminError::Refused(text))
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::{NodeLossImpact, RaftGroupStatus};

    use super::*;

    fn status(nodes: u64, shards: u32) -> ClusterStatus {
        let node = |id| ClusterNodeStatus {
            id,
            name: format!("n{id}"),
            address: String::new(),
            zone: String::new(),
            state: "active".to_owned(),
            front: None,
            witness: false,
            feature_level_max: None,
            disk_free_bytes: None,
            disk: None,
            client_drain: None,
            reachable: true,
            reached_by: None,
            outdated: false,
            disk_full: false,
            degraded: None,
            latency: None,
            clock_ahead_ms: None,
            copies: 0,
            leads: 0,
            lag: 0,
            certificate_expires: None,
        };
        let group = |shard| RaftGroupStatus {
            shard,
            leader: None,
            term: 1,
            voters: Vec::new(),
            learners: Vec::new(),
            changing: false,
            last_index: 0,
            bytes: None,
        };
        ClusterStatus {
            former_copies: None,
            copies: 3,
            heal_after_ms: 600_000,
            feature_level: 1,
            feature_level_possible: None,
            ca: None,
            nodes: (1..=nodes).map(node).collect(),
            groups: (0..=shards).map(group).collect(),
            under_replicated: Vec::new(),
            few_copies: Vec::new(),
            healing: Vec::new(),
            stuck: Vec::new(),
            losing: Vec::new(),
            losing_zones: Vec::new(),
            preferred_zone: None,
            auto_rebalance: None,
            pair: None,
        }
    }

    #[test]
    fn automatic_shards_follow_nodes_and_bytes_within_the_limit_of_cluster_set() {
        const GB: u64 = 1_000_000_000;
        for (nodes, shards, bytes, expected) in [
            (3, 8, 249 * GB, None),
            (5, 8, 0, Some(10)),
            (3, 8, 250 * GB, Some(9)),
            (3, 8, 750 * GB, Some(25)),
            (3, 8, 9_000 * GB, Some(63)),
            (3, 63, 9_000 * GB, None),
            (5, 8, 9_000 * GB, Some(84)),
        ] {
            let mut now = status(nodes, shards);
            now.groups.iter_mut().for_each(|group| group.bytes = Some(bytes));
            assert_eq!(crate::auto_shards::shards_wanted(&now), expected, "{nodes}, {bytes}");
            check_room(&now, expected.unwrap_or(shards) as usize, 3, false).unwrap();
        }
    }

    fn checked(
        now: &ClusterStatus,
        copies: Option<u8>,
        heal_after_ms: Option<u64>,
        shards: Option<u32>,
    ) -> String {
        let asked = ClusterSettingsChange { copies, heal_after_ms, shards, force: false };
        asked.check(now).map_or_else(|error| error.to_string(), |()| "ok".to_owned())
    }

    #[test]
    fn room_for_a_lost_node_is_reserved_unless_forced() {
        let five = status(5, 8);
        assert_eq!(checked(&five, None, None, Some(84)), "ok");
        assert!(checked(&five, None, None, Some(85)).contains("up to 84 shards"));
        assert!(checked(&status(6, 70), Some(5), None, None).contains("--force"));
        assert!(check_room(&five, 105, 3, true).is_ok());
        assert!(check_room(&five, 106, 3, true).is_err());
    }

    #[test]
    fn first_replication_must_fit_on_every_disk() {
        let mut now = status(4, 7);
        for node in &mut now.nodes {
            (node.copies, node.disk_free_bytes) = (2, Some(400));
        }
        assert!(check_disks(&now, 3, 800).is_ok());
        now.nodes[2].disk_free_bytes = Some(399);
        let refused = check_disks(&now, 3, 800).unwrap_err();
        assert!(refused.to_string().contains("n3 would receive"));
    }

    #[test]
    fn a_drain_of_the_last_intact_replica_warns() {
        let mut now = status(3, 2);
        let impact = |node: &str, without_copy: Vec<u32>| NodeLossImpact {
            node: node.to_owned(),
            without_quorum: Vec::new(),
            without_room: Vec::new(),
            without_copy,
            elections: 0,
        };
        now.losing = vec![impact("n1", Vec::new()), impact("n2", vec![2])];
        let note = |name: &str| match with_loss_warning(DONE, &now, name) {
            AdminReply::Noted { note, .. } => note,
            _ => String::new(),
        };
        assert_eq!(note("n1"), "");
        assert!(note("n2").contains("would leave no intact replica of shard 2"));
    }

    #[test]
    fn a_preferred_zone_needs_a_node_that_can_lead() {
        let mut now = status(3, 1);
        for (node, zone) in now.nodes.iter_mut().zip(["east", "west", "far"]) {
            (node.zone, node.witness) = (zone.to_owned(), zone == "far");
        }
        let said = |now: &ClusterStatus, zone: &str| {
            preferred_zone_command(now, zone.to_owned())
                .map_or_else(|error| error.to_string(), |_| "ok".to_owned())
        };
        assert_eq!([said(&now, "east"), said(&now, "")], ["ok", "ok"]);
        for zone in ["far", "East"] {
            let refusal = said(&now, zone);
            assert!(refusal.ends_with("one of east, west, or none"), "{refusal}");
        }
    }

    #[test]
    fn what_cannot_be_is_refused_before_anything_is_changed() {
        let three = status(3, 8);
        for (shards, word) in
            [(4, "added but not removed"), (64, "add nodes first"), (4096, "hold 63")]
        {
            let said = checked(&three, None, None, Some(shards));
            assert!(said.contains(word), "{shards}: {said}");
        }
        for shards in [8, 9, 63] {
            assert_eq!(checked(&three, None, None, Some(shards)), "ok");
        }
        let sixty_days_ms = 60 * 24 * 3600 * 1000;
        assert!(checked(&three, Some(5), Some(sixty_days_ms), None).contains("31 days"));
        assert!(checked(&three, Some(4), None, None).contains("1, 3 or 5"));
        assert_eq!(checked(&three, Some(5), Some(60_000), None), "ok");
        // More copies need room too; fewer always have it.
        let six = status(6, 126);
        assert!(checked(&six, Some(5), None, None).contains("hold 75"));
        assert_eq!(checked(&six, Some(1), None, None), "ok");
        assert_eq!(checked(&status(3, 70), Some(1), None, None), "ok");
        // A node without a store has room for none.
        let mut one_front = status(6, 126);
        one_front.nodes[5].front = Some(vec!["front".to_owned()]);
        assert!(checked(&one_front, None, None, Some(127)).contains("hold 105"));
    }
}
