//! Handlers for requests to move accounts between shards.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{
    AccountMoveInfo, AccountMoveRequest, AccountMoveRequestOutcome, AccountMoveTarget, AdminReply,
    AdminRequest,
};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{
        AccountMove, AccountMoveState, AccountRecord, MOVES_PER_COMMAND_MAX, MetaCommand,
        SETTING_MOVE_RATE, SETTING_MOVES_PAUSED, meta_command, meta_query,
    },
};
use mailrook_types::{AccountId, Address, ShardId};
use tokio::time::timeout;

use super::{
    account_pins::PlacedBy,
    node_name::find_node,
    request_handler::{AdminError, AdminResult, DONE, PAGE, RequestHandler, no_handler},
};

/// Number of account addresses looked up concurrently.
const NAMES_AT_ONCE: usize = 32;

/// Timeout for the size of an account that is moved by itself: as long as a cutover may fence it.
const SIZE_TIMEOUT: Duration = Duration::from_secs(5);

impl RequestHandler {
    /// Handles a request about moves.
    pub(super) async fn handle_move(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::MailboxMove { users, to, dry_run } => {
                self.move_accounts(users, to, dry_run).await
            }
            AdminRequest::MoveList { pending, after } => self.moves(pending, after).await,
            AdminRequest::MoveShow { ids } => self.show_moves(ids).await,
            AdminRequest::MovePause { ids, paused } => self.pause_moves(ids, paused).await,
            AdminRequest::MoveCancel { ids } => self.cancel_moves(ids).await,
            AdminRequest::MovePins { after } => self.pins(after).await,
            AdminRequest::MoveUnpin { address } => self.unpin_account(&address).await,
            AdminRequest::MoveRate { bytes_per_second } => {
                self.set_move_rate(bytes_per_second).await
            }
            AdminRequest::Rebalance { plan } => self.rebalance(plan).await,
            other => Err(no_handler(&other)),
        }
    }

    /// Moves accounts, or in a dry run reports which would move.
    pub(super) async fn move_accounts(
        &self,
        users: Vec<Address>,
        to: AccountMoveTarget,
        dry_run: bool,
    ) -> AdminResult {
        if users.is_empty() || users.len() > MOVES_PER_COMMAND_MAX {
            let text = format!("one command can move 1 to {MOVES_PER_COMMAND_MAX} accounts");
            return Err(AdminError::Invalid(text));
        }
        let mut targets = self.targets(&to).await?;
        let mut wanted: BTreeMap<ShardId, Vec<AccountRecord>> = BTreeMap::new();
        // Validate all accounts before requesting any move.
        for user in users {
            let record = *self.known_account(&user).await?;
            let to = targets.for_one(record.shard);
            wanted.entry(to).or_default().push(record);
        }
        self.check_room_for_cold_bytes(&wanted).await?;
        let mut asked = Vec::new();
        for (to, records) in wanted {
            asked.extend(match dry_run {
                true => self.would_move(records, to).await?,
                false => self.place(records, to, PlacedBy::Administrator).await?,
            });
        }
        asked.sort_by(|a, b| a.user.cmp(&b.user));
        Ok(AdminReply::MovesAsked { asked })
    }

    /// Refuses moves whose cold attachments, which become local, may fill a target's disk.
    async fn check_room_for_cold_bytes(
        &self,
        wanted: &BTreeMap<ShardId, Vec<AccountRecord>>,
    ) -> Result<(), AdminError> {
        let config = self.host.site_settings().map(|host| host.running_config());
        let is_on = config.is_some_and(|config| config.cold.to.is_some());
        let Some(cold) = self.host.cold().filter(|_| is_on) else {
            return Ok(());
        };
        let (tier, status) = (cold.status().await, self.cluster_status().await?);
        // A new leader has not counted yet.
        let cold_bytes = if tier.is_complete { tier.cold_bytes } else { u64::MAX };
        let mut added = BTreeMap::<&String, u64>::new();
        for (to, records) in wanted {
            let moving = records.iter().filter(|record| record.shard != *to).cloned().collect();
            // The move that corrects a recovered directory has no size, and copies nothing.
            let limit = SIZE_TIMEOUT * records.len() as u32;
            let sized = timeout(limit, self.would_move(moving, *to)).await;
            let bytes: u64 = sized.iter().flatten().flatten().map(|one| one.bytes).sum();
            let group = status.groups.iter().find(|group| group.shard == to.0);
            for voter in group.iter().flat_map(|group| &group.voters) {
                *added.entry(voter).or_default() += bytes;
            }
        }
        for node in &status.nodes {
            let bytes = added.get(&node.name).map_or(0, |bytes| cold_bytes.min(*bytes));
            // The Raft log and the database may each hold a copy.
            if node.disk_free_bytes.is_some_and(|free| bytes > free / 2) {
                return Err(AdminError::Refused(format!(
                    "a move makes cold attachments local, and these may need over half of the free \
                     space on {}: move fewer accounts, or choose another shard",
                    node.name
                )));
            }
        }
        Ok(())
    }

    /// Returns the eligible target shards with their account counts.
    async fn targets(&self, to: &AccountMoveTarget) -> Result<TargetShards, AdminError> {
        let status = self.cluster_status().await?;
        let all = self.shards().await?;
        let counts: BTreeMap<ShardId, u64> = match to {
            AccountMoveTarget::Shard(number) => {
                let one = all.into_iter().filter(|(shard, _)| shard.0 == *number);
                one.collect()
            }
            AccountMoveTarget::Node(name) => {
                let members = status.nodes.iter().filter(|node| node.state != "removed");
                let node = find_node(members, |node| &node.name, name)?;
                let led = status.groups.iter();
                let led = led.filter(|group| group.leader.as_ref() == Some(&node.name));
                let led: Vec<u32> = led.map(|group| group.shard).collect();
                let of_node = all.into_iter().filter(|(shard, _)| led.contains(&shard.0));
                of_node.collect()
            }
        };
        if counts.is_empty() {
            let text = match to {
                AccountMoveTarget::Shard(number) => format!(
                    "shard {number} does not exist or cannot hold accounts; `mailrook status` lists the shards"
                ),
                AccountMoveTarget::Node(name) => {
                    format!(
                        "{name} leads no shard (a witness never does): specify a shard, such as \
                         `--to shard:3`"
                    )
                }
            };
            return Err(AdminError::Refused(text));
        }
        Ok(TargetShards(counts))
    }

    /// Returns the shards that can hold accounts, with their account counts.
    pub(super) async fn shards(&self) -> Result<Vec<(ShardId, u64)>, AdminError> {
        Ok(self.directory.read(meta_query::shards()).await?)
    }

    pub(super) async fn would_move(
        &self,
        records: Vec<AccountRecord>,
        to: ShardId,
    ) -> Result<Vec<AccountMoveRequest>, AdminError> {
        let mut all = Vec::with_capacity(records.len());
        for record in records {
            let usage = self.mailstore.quota(record.id).await?.unwrap_or_default();
            all.push(AccountMoveRequest {
                messages: usage.messages,
                bytes: usage.storage_bytes,
                ..unsized_request(&record, to)
            });
        }
        Ok(all)
    }

    /// Requests the account moves, and records the initiator of each accepted move.
    pub(super) async fn place(
        &self,
        records: Vec<AccountRecord>,
        to: ShardId,
        placed_by: PlacedBy,
    ) -> Result<Vec<AccountMoveRequest>, AdminError> {
        let accounts: Vec<AccountId> = records.iter().map(|record| record.id).collect();
        let asked = self.ask_for_moves(records, to).await?;
        let placed = (accounts.into_iter().zip(&asked))
            .filter(|(_, asked)| asked.outcome != AccountMoveRequestOutcome::MovesElsewhere)
            .map(|(account, _)| account)
            .collect();
        self.record_placed_by(placed, placed_by).await?;
        Ok(asked)
    }

    async fn ask_for_moves(
        &self,
        records: Vec<AccountRecord>,
        to: ShardId,
    ) -> Result<Vec<AccountMoveRequest>, AdminError> {
        let sized = self.would_move(records.clone(), to);
        let mut all = match records.as_slice() {
            // The size is unreadable if a recovered directory names the wrong shard, and this move
            // is what corrects that.
            [record] if record.shard != to => match timeout(SIZE_TIMEOUT, sized).await {
                Err(_) | Ok(Err(AdminError::Unavailable(_))) => vec![unsized_request(record, to)],
                Ok(result) => result?,
            },
            _ => sized.await?,
        };
        let ids = records.iter().map(|record| record.id).collect();
        let call = meta_command::move_accounts(ids, to);
        let moves = self.directory.write(call).await??;
        let moves: HashMap<AccountId, AccountMove> =
            moves.into_iter().map(|of| (of.account, of)).collect();
        for (asked, record) in all.iter_mut().zip(&records) {
            let Some(of) = moves.get(&record.id) else {
                asked.outcome = AccountMoveRequestOutcome::There;
                continue;
            };
            asked.id = Some(of.id);
            asked.from = of.from.0;
            asked.outcome = match of.to == to {
                true => AccountMoveRequestOutcome::Asked,
                false => AccountMoveRequestOutcome::MovesElsewhere,
            };
        }
        Ok(all)
    }

    pub(super) async fn moves(&self, pending: bool, after: Option<u64>) -> AdminResult {
        self.require_cluster()?;
        let call = meta_query::account_moves(pending, after.unwrap_or_default(), PAGE);
        let moves = self.directory.read(call).await?;
        self.moves_reply(moves).await
    }

    /// Returns the moves with these IDs, skipping unknown IDs.
    pub(super) async fn show_moves(&self, ids: Vec<u64>) -> AdminResult {
        self.require_cluster()?;
        let mut left: BTreeSet<u64> = ids.into_iter().collect();
        let mut moves = Vec::with_capacity(left.len());
        // Moves requested together have consecutive IDs, so one query usually suffices.
        while let (Some(first), Some(last)) = (left.first(), left.last()) {
            let limit = u32::try_from((last - first).saturating_add(1)).unwrap_or(PAGE);
            let limit = limit.min(PAGE);
            let call = meta_query::account_moves(false, first.saturating_sub(1), limit);
            let page = self.directory.read(call).await?;
            let seen = match page.last() {
                Some(last) if page.len() >= limit as usize => last.id,
                _ => u64::MAX,
            };
            let wanted = page.into_iter().filter(|of| left.contains(&of.id));
            moves.extend(wanted);
            left.retain(|id| *id > seen);
        }
        self.moves_reply(moves).await
    }

    async fn moves_reply(&self, moves: Vec<AccountMove>) -> AdminResult {
        let infos = moves.into_iter().map(|of| self.info_of(of).boxed());
        let infos = stream::iter(infos).buffered(NAMES_AT_ONCE);
        let infos: Vec<AccountMoveInfo> = infos.try_collect().await?;
        Ok(AdminReply::Moves {
            moves: infos,
            paused: self.setting_number(SETTING_MOVES_PAUSED).await?.is_some(),
            rate_bytes_per_second: self.setting_number(SETTING_MOVE_RATE).await?,
        })
    }

    async fn info_of(&self, of: AccountMove) -> Result<AccountMoveInfo, AdminError> {
        let record = self.directory.account_by_id(of.account).await?;
        Ok(move_info(&of, record.map(|record| record.address)))
    }

    async fn setting_number(&self, name: &str) -> Result<Option<u64>, AdminError> {
        let text = self.directory.text_setting(name).await?;
        Ok(text.and_then(|text| text.parse().ok()))
    }

    pub(super) async fn pause_moves(&self, ids: Vec<u64>, paused: bool) -> AdminResult {
        self.require_cluster()?;
        if ids.is_empty() {
            let name = SETTING_MOVES_PAUSED.to_owned();
            let value = paused.then(|| b"1".to_vec());
            return self.change(MetaCommand::PutSetting { name, value }).await;
        }
        for id in ids {
            let call = meta_command::pause_move(id, paused);
            self.directory.write(call).await??;
        }
        Ok(DONE)
    }

    async fn cancel_moves(&self, ids: Vec<u64>) -> AdminResult {
        self.require_cluster()?;
        for id in ids {
            self.cancel_move(id).await?;
        }
        Ok(DONE)
    }

    pub(super) async fn cancel_move(&self, id: u64) -> Result<(), AdminError> {
        let call = meta_command::abandon_move(id, "it was cancelled".to_owned());
        let cancelled = self.directory.write(call).await??;
        self.undo_pin(&cancelled).await
    }

    pub(super) async fn set_move_rate(&self, bytes_per_second: Option<u64>) -> AdminResult {
        if bytes_per_second == Some(0) {
            let text = "the rate must be above 0: omit it for no limit, or pause moves instead";
            return Err(AdminError::Invalid(text.to_owned()));
        }
        self.require_cluster()?;
        let name = SETTING_MOVE_RATE.to_owned();
        let value = bytes_per_second.map(|rate| rate.to_string().into_bytes());
        self.change(MetaCommand::PutSetting { name, value }).await
    }
}

/// Eligible target shards, with their account counts including planned moves.
struct TargetShards(BTreeMap<ShardId, u64>);

impl TargetShards {
    /// Chooses the target for an account on `shard`: the same shard if it is eligible, otherwise
    /// the one with the fewest accounts.
    fn for_one(&mut self, shard: ShardId) -> ShardId {
        if self.0.contains_key(&shard) {
            return shard;
        }
        let emptiest = self.0.iter_mut().min_by_key(|(_, count)| **count);
        emptiest.map_or(shard, |(to, count)| {
            *count += 1;
            *to
        })
    }
}

fn move_info(of: &AccountMove, user: Option<Address>) -> AccountMoveInfo {
    let (state, cause) = match &of.state {
        AccountMoveState::Waiting => ("waiting", None),
        AccountMoveState::Copying => ("copying", None),
        AccountMoveState::Moved => ("moved", None),
        AccountMoveState::Abandoned(cause) => ("abandoned", Some(cause)),
        AccountMoveState::Done => ("done", None),
        AccountMoveState::Failed(cause) => ("failed", Some(cause)),
    };
    AccountMoveInfo {
        id: of.id,
        user: user.map_or_else(|| of.account.to_string(), |user| user.to_string()),
        from: of.from.0,
        to: of.to.0,
        state: state.to_owned(),
        cause: cause.cloned(),
        settled: match &of.state {
            AccountMoveState::Moved => of.copy_progress.is_open_at_target,
            decided => decided.is_over(),
        },
        messages: of.copy_progress.messages,
        bytes: of.copy_progress.bytes,
        pause_ms: of.copy_progress.pause_ms,
        paused: of.paused,
        asked: of.requested_at.rfc3339(),
        changed: of.state_changed_at.rfc3339(),
    }
}

/// Describes a move that has not been requested yet, without the account's size.
fn unsized_request(record: &AccountRecord, to: ShardId) -> AccountMoveRequest {
    AccountMoveRequest {
        user: record.address.clone(),
        from: record.shard.0,
        to: to.0,
        outcome: match record.shard == to {
            true => AccountMoveRequestOutcome::There,
            false => AccountMoveRequestOutcome::WouldMove,
        },
        id: None,
        messages: 0,
        bytes: 0,
        why: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_go_where_the_fewest_are() {
        let shard = ShardId;
        let mut targets = TargetShards(BTreeMap::from([(shard(1), 3), (shard(2), 1)]));
        let homes = [5, 5, 5, 1, 5].map(|from| targets.for_one(shard(from)).0);
        // The one that is on shard 1 stays.
        assert_eq!(homes, [2, 2, 1, 1, 2]);
    }
}
