//! `mailrook queue retry`, `hold`, `release`, `redirect`, `delete`
//!
//! Held jobs are not retried, and a delivery in progress may complete even if its job is held or
//! deleted. The output reports both cases, based on the job states just before the change.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal, Write},
};

use chrono::DateTime;
use mailrook_admin_api::{
    AdminClient, AdminRequest, CHANGED_MAX, DeliveryState, HoldReason, QueueAction,
    QueueAddressFilter, QueueChanges, QueueEntryName, QueueFilter, QueuedJobInfo, QueuedJobName,
    UnreachedShard,
};
use mailrook_types::Address;
use serde::Serialize;

use super::{
    SelectionArguments, find,
    holds::warn_of_held_senders,
    jobs,
    list::each_page,
    missing,
    other_holds::{OtherHolds, SparedHolds, is_hook_hold},
};
use crate::{CliError, Context, confirm::confirm, output::counted};

/// Minimum queue lifetime that identifies a job as a journal report. No other mail is kept for a
/// hundred years.
const REPORT_LIFETIME_DAYS_MIN: i64 = 50 * 365;

/// Jobs selected for a change.
#[derive(Debug, Default)]
struct SelectedJobs {
    /// Holds whose jobs no filter selects.
    spared: SparedHolds,
    other_holds: OtherHolds,
    jobs: BTreeMap<QueuedJobName, DeliveryState>,
    /// Journal reports among the jobs that a filter has selected.
    reports: Vec<QueuedJobName>,
    /// Recipients to change; `None` for all.
    recipient: Option<QueueAddressFilter>,
    /// True if a rule or hook holds a job that was selected by ID.
    has_quarantine: bool,
    /// True if a job that was selected by ID may be under its account's hold.
    has_account_hold: bool,
    /// New recipient, for a redirect.
    to: Option<Address>,
    /// Unreachable shards, which may have more matching jobs.
    unreached: Vec<UnreachedShard>,
}

/// Result of a change.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ChangeResult {
    /// Number of jobs that were selected.
    pub(crate) chosen: u64,
    pub(crate) changed_jobs: u64,
    /// Number of deleted jobs that generated a bounce.
    reported_jobs: u64,
    /// Number of jobs not bounced, split or redirected, because they are being sent.
    under_way_jobs: u64,
    /// Number of jobs that were not released, because the hold is not the caller's.
    pub(crate) denied_jobs: u64,
    /// Matching jobs that were left out, because they are held for another reason.
    #[serde(skip_serializing_if = "OtherHolds::is_empty")]
    pub(super) other_holds: OtherHolds,
    /// Number of selected jobs that were already held.
    held_jobs: u64,
    /// Number of selected jobs that were being sent.
    pub(crate) sending_jobs: u64,
    /// Unreachable shards, whose jobs may be unchanged.
    unreached: Vec<UnreachedShard>,
}

/// Selects the jobs, asks for confirmation unless `sure` is set, and applies the change.
pub(super) fn run(
    which: &SelectionArguments,
    change: QueueAction,
    sure: bool,
    context: &Context,
) -> Result<(), CliError> {
    let mut chosen =
        context.ask_all(|client| async move { choose(&client, which, change).await })?;
    let names_archive = matches!(which.filter.to, Some(QueueAddressFilter::Address(_)));
    if matches!(change, QueueAction::Delete | QueueAction::Bounce) && !names_archive {
        chosen.spare_reports(context);
    }
    if change == QueueAction::Release && which.filter.user.is_none() {
        let messages = BTreeSet::from_iter(chosen.jobs.keys().map(|job| job.message()));
        warn_of_held_senders(&messages, context);
    }
    let changed = confirm_and_apply(chosen, change, sure, context)?;
    context.output.print(&changed, || told(&changed, change) + &changed.other_holds.text());
    if change == QueueAction::Hold
        && let Some(user) = which.filter.asked().user
    {
        context.output.warn(&format!(
            "mail that {user} sends from now on is not held; to hold it too, use `mailrook \
             queue hold --account {user} --ongoing`"
        ));
    }
    changed.require_complete(change)
}

/// Redirects the one selected recipient.
pub(super) fn redirect(
    which: &SelectionArguments,
    to: Address,
    context: &Context,
) -> Result<(), CliError> {
    let change = QueueAction::Redirect;
    let mut chosen =
        context.ask_all(|client| async move { choose(&client, which, change).await })?;
    chosen.to = Some(to);
    let stays_held = chosen.has_quarantine;
    let changed = confirm_and_apply(chosen, change, true, context)?;
    context.output.print(&changed, || told(&changed, change));
    if stays_held && changed.changed_jobs > 0 {
        context.output.warn(
            "the mail stays in quarantine under a new ID: find it with `mailrook queue list \
             --reason rule`, and deliver it with `mailrook queue release ID`",
        );
    }
    changed.require_complete(change)
}

/// Applies the change to the jobs that match any of the filters, and prints no result.
pub(super) fn change_matching(
    filters: &[QueueFilter],
    spared: SparedHolds,
    change: QueueAction,
    sure: bool,
    context: &Context,
) -> Result<ChangeResult, CliError> {
    let chosen = context.ask_all(|client| async move {
        let mut chosen = SelectedJobs { spared, ..SelectedJobs::default() };
        for filter in filters {
            chosen.add_matching(&client, filter.clone()).await?;
        }
        Ok(chosen)
    })?;
    confirm_and_apply(chosen, change, sure, context)
}

impl ChangeResult {
    /// Returns a sentence about the jobs that the caller may not release, if there are any.
    pub(crate) fn denied_text(&self) -> String {
        match self.denied_jobs {
            0 => String::new(),
            count => format!(
                " {} held: only the site role can release or delete mail that your domains did not hold.",
                counted(count, "job stays", "jobs stay")
            ),
        }
    }

    /// Fails if the command must be repeated. A bounce reports its jobs in flight in the result.
    fn require_complete(&self, change: QueueAction) -> Result<(), CliError> {
        self.require_all_shards()?;
        if self.under_way_jobs == 0 || change == QueueAction::Bounce {
            return Ok(());
        }
        Err(CliError::Refused(format!(
            "{} being sent, and cannot be split or redirected now: run the command again",
            counted(self.under_way_jobs, "job is", "jobs are")
        )))
    }

    /// Fails if a shard could not be reached.
    pub(crate) fn require_all_shards(&self) -> Result<(), CliError> {
        let undone =
            missing(&self.unreached, "more jobs may match in shards that are unreachable:");
        undone.map_or(Ok(()), |text| Err(CliError::Unreachable(text)))
    }
}

impl SelectedJobs {
    /// Excludes journal reports from the selection. Their loss would go unnoticed, and they
    /// resemble the bounces that an administrator wants to delete.
    fn spare_reports(&mut self, context: &Context) {
        for report in &self.reports {
            self.jobs.remove(report);
        }
        if !self.reports.is_empty() {
            context.output.warn(&format!(
                "left out {}; to delete reports, specify their IDs, or their address with --recipient",
                counted(
                    self.reports.len() as u64,
                    "journal report",
                    "journal reports"
                )
            ));
        }
    }

    async fn add_matching(
        &mut self,
        client: &AdminClient,
        filter: QueueFilter,
    ) -> Result<(), CliError> {
        // The server keeps a quarantined report as long as its message, so it needs no sparing.
        let names_reason = filter.reason.is_some();
        let is_meant =
            |job: &QueuedJobInfo| names_reason && job.hold.as_ref().is_some_and(is_hook_hold);
        let take = |mut page: Vec<QueuedJobInfo>| {
            page.retain(|job| match &job.hold {
                Some(hold) if self.spared.includes(hold) => {
                    self.other_holds.add(hold.reason);
                    false
                }
                _ => true,
            });
            let reports = page.iter().filter(|job| is_journal_report(job) && !is_meant(job));
            self.reports.extend(reports.map(|job| job.id));
            (self.jobs).extend(page.into_iter().map(|job| (job.id, job.state)));
        };
        for shard in each_page(client, filter, take).await? {
            if !self.unreached.contains(&shard) {
                self.unreached.push(shard);
            }
        }
        Ok(())
    }
}

fn is_journal_report(job: &QueuedJobInfo) -> bool {
    let time = |text: &str| DateTime::parse_from_rfc3339(text).ok();
    let times = time(&job.received).zip(time(&job.expires));
    let lifetime = times.map(|(received, expires)| expires - received);
    job.sender.is_none() && lifetime.is_some_and(|of| of.num_days() >= REPORT_LIFETIME_DAYS_MIN)
}

fn confirm_and_apply(
    chosen: SelectedJobs,
    change: QueueAction,
    sure: bool,
    context: &Context,
) -> Result<ChangeResult, CliError> {
    if !sure && !chosen.jobs.is_empty() {
        let only = (chosen.recipient.as_ref()).map(|to| format!(" This applies only to {to}."));
        confirm(&format!("{}{}", question(&chosen.jobs, change), only.unwrap_or_default()))?;
    }
    context.ask_all(|client| async move { carry_out(&client, chosen, change).await })
}

async fn choose(
    client: &AdminClient,
    which: &SelectionArguments,
    change: QueueAction,
) -> Result<SelectedJobs, CliError> {
    let wanted = which.filter.to.as_ref();
    let mut chosen = SelectedJobs { recipient: wanted.cloned(), ..SelectedJobs::default() };
    if which.ids.is_empty() {
        let filter = which.filter.asked();
        if change == QueueAction::Release {
            chosen.spared = SparedHolds::by_release(&filter);
        }
        chosen.add_matching(client, filter).await?;
    }
    let mut all = Vec::new();
    for name in &which.ids {
        all.extend(find(client, name).await?);
    }
    for named in all {
        let message = client.send(AdminRequest::queue_show(named.message())).await?;
        let before = chosen.jobs.len();
        let meant = |id: &QueuedJobName| {
            matches!(named, QueueEntryName::Message(_)) || named == QueueEntryName::Job(*id)
        };
        chosen.jobs.extend(
            message
                .jobs
                .iter()
                .filter(|job| meant(&job.id))
                .filter(|job| {
                    wanted.is_none_or(|of| job.recipients.iter().any(|to| of.is(&to.address)))
                })
                .map(|job| (job.id, job.state)),
        );
        for job in &message.jobs {
            let reason = job.hold.as_ref().map(|hold| hold.reason);
            chosen.has_quarantine |=
                reason == Some(HoldReason::Rule) && chosen.jobs.contains_key(&job.id);
            chosen.has_account_hold |= (job.hold.as_ref())
                .is_some_and(|hold| !SparedHolds::NotOngoing.includes(hold))
                && chosen.jobs.contains_key(&job.id);
        }
        if chosen.jobs.len() == before && !message.jobs.iter().any(|job| meant(&job.id)) {
            let left: Vec<String> = message.jobs.iter().map(|job| job.id.to_string()).collect();
            let text = format!(
                "{named} is no longer in the queue; remaining jobs of that message: {}",
                left.join(", ")
            );
            return Err(CliError::Refused(text));
        }
    }
    if let Some(wanted) = wanted
        && !which.ids.is_empty()
        && chosen.jobs.is_empty()
    {
        return Err(CliError::Refused(format!(
            "that mail is not queued for {wanted}: `mailrook queue show ID` lists its recipients"
        )));
    }
    Ok(chosen)
}

fn question(chosen: &BTreeMap<QueuedJobName, DeliveryState>, change: QueueAction) -> String {
    let messages: BTreeSet<_> = chosen.keys().map(|job| job.message()).collect();
    let whom = match change {
        QueueAction::Bounce => "and bounce them to their senders",
        _ => "without notifying their senders",
    };
    format!(
        "Delete {} of {} {whom}?",
        jobs(chosen.len() as u64),
        counted(messages.len() as u64, "message", "messages")
    )
}

/// Applies the change in batches of the maximum request size, showing progress on a terminal.
async fn carry_out(
    client: &AdminClient,
    chosen: SelectedJobs,
    change: QueueAction,
) -> Result<ChangeResult, CliError> {
    let are = |state| chosen.jobs.values().filter(|known| **known == state).count() as u64;
    let (held_jobs, sending_jobs) = (are(DeliveryState::Held), are(DeliveryState::Sending));
    let ids: Vec<QueuedJobName> = chosen.jobs.into_keys().collect();
    let mut changed = ChangeResult {
        chosen: ids.len() as u64,
        changed_jobs: 0,
        reported_jobs: 0,
        under_way_jobs: 0,
        denied_jobs: 0,
        held_jobs,
        sending_jobs,
        other_holds: chosen.other_holds,
        unreached: chosen.unreached,
    };
    let shows = ids.len() > CHANGED_MAX && io::stderr().is_terminal();
    for (number, some) in ids.chunks(CHANGED_MAX).enumerate() {
        if shows {
            // Errors in writing the progress line are ignored.
            let _ = write!(
                io::stderr(),
                "\r\x1b[K{} of {}",
                number * CHANGED_MAX,
                jobs(changed.chosen)
            );
        }
        let request = AdminRequest::queue_change(
            some.to_vec(),
            change,
            chosen.recipient.clone(),
            chosen.to.clone(),
            change == QueueAction::Hold && chosen.has_account_hold,
        );
        let QueueChanges { changed_jobs, reported_jobs, under_way_jobs, denied_jobs, unreached } =
            client.send(request).await?;
        changed.changed_jobs += changed_jobs;
        changed.reported_jobs += reported_jobs;
        changed.under_way_jobs += under_way_jobs;
        changed.denied_jobs += denied_jobs;
        let known = changed.unreached.clone();
        let is_new = |shard: &UnreachedShard| !known.iter().any(|known| known.shard == shard.shard);
        changed.unreached.extend(unreached.into_iter().filter(is_new));
    }
    if shows {
        let _ = write!(io::stderr(), "\r\x1b[K");
    }
    Ok(changed)
}

fn told(changed: &ChangeResult, change: QueueAction) -> String {
    if changed.chosen == 0 && changed.other_holds.is_empty() {
        return "No matching mail is queued.".to_owned();
    }
    let (one, many) = match change {
        QueueAction::Retry => ("job will be retried now", "jobs will be retried now"),
        QueueAction::Hold => ("job held", "jobs held"),
        QueueAction::Release => ("job released", "jobs released"),
        QueueAction::Redirect => ("job redirected", "jobs redirected"),
        QueueAction::Delete | QueueAction::Bounce => ("job deleted", "jobs deleted"),
    };
    let mut text = counted(changed.changed_jobs, one, many);
    if change == QueueAction::Bounce {
        let reports = counted(changed.reported_jobs, "bounce", "bounces");
        text += &format!(", {reports} generated");
    }
    text.push('.');
    if changed.under_way_jobs > 0 && change == QueueAction::Bounce {
        text += &format!(
            " {} sent right now: if delivery fails, run the command again to bounce the rest.",
            counted(changed.under_way_jobs, "is being", "are being")
        );
    }
    text += &changed.denied_text();
    let mut accounted = changed.changed_jobs + changed.under_way_jobs + changed.denied_jobs;
    let sending = changed.sending_jobs;
    match change {
        QueueAction::Retry => {
            accounted += changed.held_jobs + sending;
            if changed.held_jobs > 0 {
                let held = counted(changed.held_jobs, "is held", "are held");
                text += &format!(" {held} and skipped: use `mailrook queue release`.");
            }
            if sending > 0 {
                text += &format!(" {} sent already.", counted(sending, "is being", "are being"));
            }
        }
        QueueAction::Hold | QueueAction::Delete if sending > 0 => {
            let sent = counted(sending, "was being sent", "were being sent");
            text += &format!(" {sent} at the time, and may still be delivered.");
        }
        _ => {}
    }
    let left = changed.chosen.saturating_sub(accounted);
    if left > 0 && changed.unreached.is_empty() {
        let why = match change {
            QueueAction::Retry => "scheduled for later by the sender",
            QueueAction::Delete | QueueAction::Bounce => "kept to journal quarantined mail",
            _ => "already in that state",
        };
        text += &format!(" {} {why}, or no longer queued.", counted(left, "was", "were"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_said_how_many_they_are() {
        let names = ["3-1.0", "3-1.1", "4-7.0"]
            .map(|name| QueuedJobName::try_from(name.to_owned()).unwrap());
        let chosen = names.map(|name| (name, DeliveryState::Waiting)).into();
        assert_eq!(
            question(&chosen, QueueAction::Delete),
            "Delete 3 jobs of 2 messages without notifying their senders?"
        );
        assert_eq!(
            question(&chosen, QueueAction::Bounce),
            "Delete 3 jobs of 2 messages and bounce them to their senders?"
        );
        let changed = |chosen, changed_jobs| ChangeResult {
            chosen,
            changed_jobs,
            reported_jobs: 0,
            under_way_jobs: 0,
            denied_jobs: 0,
            held_jobs: 0,
            other_holds: OtherHolds::default(),
            sending_jobs: 0,
            unreached: Vec::new(),
        };
        let held = ChangeResult { held_jobs: 1, ..changed(1, 0) };
        let sending = ChangeResult { sending_jobs: 1, ..changed(2, 2) };
        let given_up = ChangeResult { reported_jobs: 2, under_way_jobs: 1, ..changed(4, 3) };
        assert_eq!(
            told(&given_up, QueueAction::Bounce),
            "3 jobs deleted, 2 bounces generated. 1 is being sent right now: if delivery \
             fails, run the command again to bounce the rest."
        );
        for (changed, change, text) in [
            (changed(0, 0), QueueAction::Delete, "No matching mail is queued."),
            (changed(1, 1), QueueAction::Retry, "1 job will be retried now."),
            (
                changed(2, 1),
                QueueAction::Retry,
                "1 job will be retried now. 1 was scheduled for later by the sender, or no longer queued.",
            ),
            (
                held,
                QueueAction::Retry,
                "0 jobs will be retried now. 1 is held and skipped: use `mailrook queue release`.",
            ),
            (
                sending,
                QueueAction::Delete,
                "2 jobs deleted. 1 was being sent at the time, and may still be delivered.",
            ),
            (
                ChangeResult { denied_jobs: 1, ..changed(3, 2) },
                QueueAction::Release,
                "2 jobs released. 1 job stays held: only the site role can release or delete mail that your domains did not hold.",
            ),
            (
                changed(5, 3),
                QueueAction::Hold,
                "3 jobs held. 2 were already in that state, or no longer queued.",
            ),
        ] {
            assert_eq!(told(&changed, change), text);
        }
    }
}
