//! The command's output: what has happened, what it will do and lose, and how it has ended.

use std::collections::BTreeSet;

use mailrook_admin_api::list_shards;
use mailrook_admin_cli::CliError;
use mailrook_backup::{Identity, Recipient};
use mailrook_recovery::{Plan, Survey};
use mailrook_types::{ShardId, Timestamp};
use serde_json::json;

use crate::{Recover, pair::describe_pair, site_backup::SiteBackup};
use mailrook_merge::MergeReport;
use mailrook_restore::{
    cluster_import::HeldJob,
    command::{
        backup::{other_sites, refused},
        cluster::held_text,
    },
    losses::Losses,
};

/// Maximum number of held messages that are listed.
const HELD_SHOWN: usize = 20;

/// Collects the outcome, and prints the announcements at once.
pub(crate) struct Summary<'a> {
    command: &'a Recover<'a>,
    said: Vec<String>,
    /// Plan that was announced last.
    plan: Option<Plan>,
    /// Groups that have no source.
    pub unavailable: BTreeSet<ShardId>,
    pub held: Vec<HeldJob>,
    pub has_hold_reasons: bool,
    pub losses: Losses,
    pub merged: Vec<MergeReport>,
    /// True if the backup has more to give.
    pub needs_key: bool,
    /// New place of the backups.
    pub new_backups: Option<String>,
    /// Command that starts the server, if it is stopped.
    pub start_command: Option<&'static str>,
}

impl<'a> Summary<'a> {
    pub(crate) fn new(command: &'a Recover<'a>) -> Summary<'a> {
        Summary {
            command,
            said: Vec::new(),
            plan: None,
            unavailable: BTreeSet::new(),
            held: Vec::new(),
            has_hold_reasons: true,
            losses: Losses::default(),
            merged: Vec::new(),
            needs_key: false,
            new_backups: None,
            start_command: None,
        }
    }

    pub(crate) fn has_plan(&self) -> bool {
        self.plan.is_some()
    }

    pub(crate) fn say(&mut self, text: &str) {
        let output = &self.command.context.output;
        if !output.is_json() {
            output.print(&(), || text.trim_end().to_owned());
        }
        self.said.push(text.trim_end().to_owned());
    }

    /// Describes a plan, unless one with the same effect was described. Returns true if it does.
    pub(crate) fn announce(
        &mut self,
        survey: &Survey<'_>,
        plan: &Plan,
        backup: &SiteBackup,
    ) -> bool {
        let before = self.plan.replace(plan.clone());
        if before.is_some_and(|before| Plan { id: plan.id, ..before } == *plan) {
            return false;
        }
        if survey.prepared().is_some() {
            self.say("An earlier `mailrook recover` was interrupted, or is running elsewhere.");
        }
        if plan.replaces_site {
            self.say("This site is new, and the backup has an earlier one.");
            self.announce_site(backup);
            self.say("Its accounts and settings replace those of this site. All nodes restart.");
            return true;
        }
        if plan.removed().next().is_some() {
            let lost = survey.names(plan.removed());
            self.say(&format!("Lost, and to be removed from the cluster: {lost}."));
        }
        let pair = plan.pair.filter(|pair| plan.lost.contains_key(&pair.absent));
        if let Some(pair) = pair {
            self.say(&describe_pair(survey, plan, pair));
        }
        if !plan.old_copies.is_empty() {
            self.say(&describe_revert(survey, plan));
        }
        let is_plain = pair.is_some()
            && backup.own().is_none()
            && plan.groups.iter().all(|shard| survey.best_replica(*shard).is_some());
        if !plan.groups.is_empty() && !is_plain {
            self.announce_groups(survey, plan, backup);
        } else if !plan.groups.is_empty() && backup.repository.is_some() {
            self.say("The backup may have some of that. Add --key, now or later, to take it.");
        } else if self.unavailable.is_empty() && pair.is_none() {
            self.say("The other nodes have all mail, so nothing will be lost.");
        }
        if !self.unavailable.is_empty() {
            let shards = describe(&Vec::from_iter(self.unavailable.iter().copied()));
            self.say(&format!(
                "NO NODE HAS AN INTACT COPY of {shards}, whose mail stays unavailable. {}",
                backup.advice()
            ));
        }
        true
    }

    /// Lists the sites in the repository, and names the one that is restored.
    pub(crate) fn announce_site(&mut self, backup: &SiteBackup) {
        for site in &backup.sites {
            let time = Timestamp(site.last_ms.unwrap_or_default()).rfc3339();
            // The first site is in the location itself, which `--from` would take to mean the newest.
            let option = match backup.sites.len() == 1 || site.target.is_at(&site.path) {
                true => String::new(),
                false => format!(" (select it with --from {})", site.path),
            };
            self.say(&format!("  {}: backed up until {time}{option}", site.target));
        }
        // `--from` may have selected a site although there are newer ones.
        if let [site] = &backup.sites[..]
            && backup.repository.as_ref().is_some_and(|from| from.split_site().1.is_some())
            && let Some(others) = other_sites(&site.target)
        {
            self.say(others.trim_end());
        }
        let time = backup.time().unwrap_or_default().rfc3339();
        let chosen = if backup.sites.len() == 1 { "That site" } else { "The newest" };
        self.say(&format!(
            "{chosen} will be restored as it was at {time}. Mail and changes after that are lost. \
             Its backup stays as it is, and new backups go beside it."
        ));
        let Recover { config, identity, .. } = self.command;
        if let Some(warning) =
            identity.as_ref().and_then(|key| key_warning(key, &config.backup.recipients))
        {
            self.say(&warning);
        }
    }

    fn announce_groups(&mut self, survey: &Survey<'_>, plan: &Plan, backup: &SiteBackup) {
        let best = |shard: &ShardId| survey.best_replica(*shard);
        let (kept, rest): (Vec<ShardId>, Vec<_>) =
            plan.groups.iter().partition(|of| best(of).is_some());
        if !kept.is_empty() {
            let nodes = Vec::from_iter(kept.iter().filter_map(best).map(|(node, _)| node));
            self.say(&format!(
                "Too few nodes are left for {}. The latest data is on {}, which will restart and \
                 go on from there.",
                describe(&kept),
                survey.names(&nodes)
            ));
        }
        if !kept.is_empty() && plan.pair.is_none() && backup.own().is_none() {
            self.say("Folders with recent mail may get a new UIDVALIDITY, and clients must then download them again.");
        }
        let is_damaged = |shard: &ShardId| best(shard).is_some_and(|(_, of)| !of.is_intact());
        let damaged = Vec::from_iter(kept.into_iter().filter(is_damaged));
        if !damaged.is_empty() {
            self.say(&format!(
                "THE TABLES ARE DAMAGED for {}: some mail may be unreadable.",
                describe(&damaged)
            ));
        }
        let former = self.command.former_sources(backup);
        let (former, rest): (Vec<ShardId>, Vec<_>) =
            rest.into_iter().partition(|of| former.contains(of));
        if !former.is_empty() {
            let later = match plan.pair {
                Some(_) => {
                    "is missing until the other node returns; `mailrook status` says if its merge needs a command"
                }
                None => "IS LOST, unless a backup has it",
            };
            self.say(&format!(
                "No node has a current copy of {}. This node goes on from the copy that it had before \
                 its return, and later mail {later}.",
                describe(&former)
            ));
        }
        if !rest.is_empty() {
            let remedy = match backup.own() {
                Some(_) => "It will be restored from the backup.",
                None => "ALL ITS MAIL IS GIVEN UP: the accounts go on with empty mailboxes.",
            };
            self.say(&format!("No node has an intact copy of {}. {remedy}", describe(&rest)));
        }
        let latest = plan.groups.iter().filter_map(|shard| survey.latest_replica(*shard));
        let latest = latest.map(|(_, of)| of.log_time_ms).max().filter(|ms| *ms > 0);
        let latest = latest
            .map(|ms| format!("The nodes' last change is from {}. ", Timestamp(ms).rfc3339()));
        let latest = latest.unwrap_or_default();
        self.say(&match (backup.own().and(backup.time()), &backup.repository) {
            (Some(time), _) => format!(
                "The backup adds what the nodes lack, up to {}. Anything later that no remaining \
                 node has is lost, and cannot be listed.",
                time.rfc3339()
            ),
            (None, repository) => format!(
                "{latest}Without reading a backup, there is no way to know \
                 what the nodes lack: mail may be lost, and revoked passwords may work again.{}",
                if repository.is_some() && backup.opened.is_none() {
                    " Add --key, now or later, to take what the backup has."
                } else {
                    ""
                }
            ),
        });
    }

    /// Prints the outcome, and fails if something is left undone.
    pub(crate) fn finish(mut self) -> Result<(), CliError> {
        let dry_run = self.command.arguments.dry_run;
        let mut text = String::from_iter(self.merged.iter().map(|of| of.text() + "\n"));
        let count = self.held.len();
        self.held.truncate(HELD_SHOWN);
        text += &(held_text(&self.held, count, self.has_hold_reasons) + &self.losses.text());
        text.extend(self.new_backups.iter().map(|to| format!("Backups now go to {to}.\n")));
        let has_removed =
            !dry_run && self.plan.as_ref().is_some_and(|of| of.removed().next().is_some());
        if has_removed && self.command.identity.is_none() {
            text += "If a lost machine's disk is intact, add its newer mail and accounts now, with \
                     `mailrook recover --merge DIR`.\n";
        }
        if has_removed && self.command.config.cluster.secret_file.is_some() {
            text += "The cluster secret stays valid, so that new machines can join. If a lost one may \
                     be in other hands, run `mailrook cluster rotate-ca`.\n";
        }
        let failure = self.failure();
        let is_idle = self.said.is_empty() && self.merged.is_empty();
        let last = match self.start_command {
            _ if is_idle && failure.is_some() => String::new(),
            Some(start) if is_idle => format!("Nothing is damaged. Start the server: {start}"),
            None if is_idle => "There is nothing to recover.".to_owned(),
            _ if dry_run => "Nothing was changed. Run this again without --dry-run.".to_owned(),
            Some(start) => format!("Now start the server: {start}"),
            None => "Done. `mailrook status` shows what is left to do.".to_owned(),
        };
        let plan = self.plan.as_ref();
        let reply = json!({
            "dry_run": dry_run,
            "findings": self.said,
            "lost": Vec::from_iter(plan.iter().flat_map(|of| of.lost.values()).map(|of| &of.name)),
            "recovered": Vec::from_iter(plan.iter().flat_map(|plan| &plan.groups)),
            "unavailable": self.unavailable,
            "held_jobs": count,
            "not_restored": self.losses,
            "merged": self.merged,
            "needs_key": self.needs_key,
        });
        self.command.context.output.print(&reply, || format!("{text}{last}\n"));
        failure.filter(|_| !dry_run || is_idle).map_or(Ok(()), |failure| Err(refused(failure)))
    }

    fn failure(&self) -> Option<String> {
        if !self.unavailable.is_empty() {
            return Some(format!(
                "no node has an intact copy of {}. Add --key, and if need be --from, to restore it \
                 from a backup. Without one, --accept-damage goes on from a damaged copy that still opens, \
                 and --start-afresh gives up all its mail",
                describe(&Vec::from_iter(self.unavailable.iter().copied()))
            ));
        }
        let is_partial = !self.losses.is_empty() || !self.merged.iter().all(|of| of.is_complete());
        match (is_partial, self.needs_key && !self.has_plan()) {
            (true, _) => Some("some mail could not be brought back: see above".to_owned()),
            (_, true) => Some(
                "the backup has mail that this site lacks: add --key. `mailrook status` shows \
                 details, and any alternative"
                    .to_owned(),
            ),
            _ => None,
        }
    }
}

/// Says whose data stays in a plan with reverted nodes.
fn describe_revert(survey: &Survey<'_>, plan: &Plan) -> String {
    let old = survey.names(&plan.old_copies);
    let source =
        survey.best_replica(ShardId::META).filter(|_| plan.groups.contains(&ShardId::META));
    let source = source.map(|(node, _)| node).or(plan.pair.map(|pair| pair.stays));
    match source.is_some_and(|node| plan.old_copies.contains(&node)) {
        false => format!("Reverted to an earlier state, and to be brought up to date: {old}."),
        true => format!(
            "Reverted to an earlier state, but in service since: {old}. That data stays. Each other \
             node adds the mail, accounts and revocations that only it \
             has. Its other changes are given up."
        ),
    }
}

/// Warning for a new installation whose own setup has made another backup key than `given`.
fn key_warning(given: &Identity, recipients: &[String]) -> Option<String> {
    let given = given.recipient();
    let is_given = |text: &String| text.parse::<Recipient>().is_ok_and(|key| key == given);
    (!recipients.is_empty() && !recipients.iter().any(is_given)).then(|| {
        format!(
            "THIS KEY WILL NOT OPEN NEW BACKUPS, because backup.recipients lacks it. Keep the new \
             secret key too, or add {given} to that setting."
        )
    })
}

/// Names groups, which are in ascending order.
fn describe(groups: &[ShardId]) -> String {
    match groups {
        [ShardId::META] => "the account directory".to_owned(),
        [ShardId::META, shards @ ..] => {
            format!("the account directory and {}", list_shards(shards))
        }
        shards => list_shards(shards),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_will_not_open_new_backups_is_reported() {
        let [old, new] = [(); 2].map(|()| Identity::generate().unwrap());
        let warning = |keys: &[&Identity]| {
            let recipients = Vec::from_iter(keys.iter().map(|key| key.recipient().to_string()));
            key_warning(&old, &recipients)
        };
        assert!(warning(&[&new]).unwrap().contains(&old.recipient().to_string()));
        assert_eq!((warning(&[]), warning(&[&new, &old])), (None, None));
    }
}
