//! The command's steps that are particular to a pair with a primary and a standby.

use mailrook_admin_cli::CliError;
use mailrook_recovery::{PairPlan, Plan, Survey, check_split, describe_left, keep_node};
use mailrook_types::{ShardId, Timestamp};

use crate::{GO_AHEAD, Recover, channel::Channel, summary::Summary, to_cli};

/// Advice for two histories whose UIDs may be in any order.
const RELOAD: &str =
    "Mail clients that have used both nodes may miss mail until they download their folders again.";

impl Recover<'_> {
    /// Ends a split of the pair in favour of the node `name`.
    pub(crate) fn keep(&self, channel: &Channel, name: &str) -> Result<(), CliError> {
        self.runtime.block_on(check_split(channel.agent(), Some(name))).map_err(to_cli)?;
        let mut summary = Summary::new(self);
        summary.say(&format!(
            "{name} stays the primary, and restarts. The other node becomes its standby, and adds \
             the mail and the revocations that only it has. Its other changes are given up. \
             {RELOAD}"
        ));
        if !self.arguments.dry_run {
            self.confirm(GO_AHEAD)?;
            self.runtime.block_on(keep_node(channel.agent(), name)).map_err(to_cli)?;
        }
        summary.finish()
    }

    /// Lists what the merges of returned nodes have left, and has `status` forget it. A run that has
    /// recovered something leaves that to the next.
    pub(crate) fn dismiss_unmerged(
        &self,
        survey: &Survey<'_>,
        summary: &mut Summary<'_>,
    ) -> Result<(), CliError> {
        let lines = survey.nodes.values().flat_map(|node| &node.unmerged);
        let lines = String::from_iter(lines.map(|line| format!("\n  {}", describe_left(line))));
        if lines.is_empty() || summary.has_plan() {
            return Ok(());
        }
        summary.say(&format!("The merge of a node's former history reports:{lines}"));
        if self.arguments.dry_run {
            return Ok(());
        }
        self.confirm("Remove them from `mailrook status`?")?;
        self.runtime.block_on(survey.dismiss_unmerged()).map_err(to_cli)
    }
}

/// Describes a plan that declares a node of a pair lost.
pub(crate) fn describe_pair(survey: &Survey<'_>, plan: &Plan, pair: PairPlan) -> String {
    let (stays, absent) = (survey.names([&pair.stays]), survey.names([&pair.absent]));
    if plan.groups.is_empty() {
        return format!(
            "{stays} goes on without its standby {absent}, which catches up when it returns. Nothing \
             is lost, unless {absent} has taken over."
        );
    }
    let directory = survey.latest_replica(ShardId::META);
    if directory.is_some_and(|(_, replica)| replica.voters.contains(&pair.stays)) {
        return format!(
            "{stays} restarts, and goes on without its standby {absent}. Unknown recipients are deferred \
             until that returns, or is replaced. If it has taken over, its new mail is missing until it \
             returns, and you run `mailrook recover --keep NODE`. {RELOAD}"
        );
    }
    let latest = plan.groups.iter().filter_map(|shard| survey.latest_replica(*shard));
    let latest = Timestamp(latest.map(|(_, replica)| replica.log_time_ms).max().unwrap_or(0));
    if plan.groups.iter().any(|shard| survey.best_replica(*shard).is_none()) {
        return format!(
            "{stays} takes over as the primary, and restarts. It has not caught up with {absent}. {RELOAD}"
        );
    }
    let synced = survey.nodes.get(&pair.stays).and_then(|node| node.synced);
    // The latest entry of one group says nothing about the others.
    let doubt = match synced {
        Some(_) => "",
        None => " The standby has not caught up since it started, so it may lack earlier mail too.",
    };
    format!(
        "{stays} takes over as the primary, and restarts. It last heard from {absent} at {}. \
         Anything later may be missing until {absent} returns, as the standby, and is merged.{doubt}",
        synced.unwrap_or(latest).rfc3339()
    )
}
