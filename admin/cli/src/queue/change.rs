//! `mailrook queue retry`, `hold`, `release`, `delete`
//!
//! What is held is not tried, and what is under way arrives though it is held or deleted: both are said, as they were a moment before.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal, Write},
};

use mailrook_admin_api::{
    AdminClient, AdminReply, AdminRequest, CHANGED_MAX, DeliveryState, QueueAction, QueueEntryName,
    QueuedJobInfo, QueuedJobName, UnreachedShard,
};
use serde::Serialize;

use super::{SelectionArguments, find, jobs, list::each_page, missing};
use crate::{CliError, Context, confirm::confirm, output::counted, unexpected_reply};

/// Jobs that are to be changed.
#[derive(Debug, Default)]
struct SelectedJobs {
    jobs: BTreeMap<QueuedJobName, DeliveryState>,
    /// Shards that may have more.
    unreached: Vec<UnreachedShard>,
}

/// Result of a change.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct ChangeResult {
    /// Number of jobs that were selected.
    chosen: u64,
    changed_jobs: u64,
    /// Of those that were given up, such as their senders are told of.
    reported_jobs: u64,
    /// Held instead, as they are being sent.
    under_way_jobs: u64,
    /// Such as were held before.
    held_jobs: u64,
    /// Such as were being sent before.
    sending_jobs: u64,
    /// Shards whose jobs may be unchanged.
    unreached: Vec<UnreachedShard>,
}

/// Finds what is meant, asks unless `sure`, and changes it.
pub(super) fn run(
    which: &SelectionArguments,
    change: QueueAction,
    sure: bool,
    context: &Context,
) -> Result<(), CliError> {
    let chosen = context.ask_all(|client| async move { choose(&client, which).await })?;
    if !sure && !chosen.jobs.is_empty() {
        confirm(&question(&chosen.jobs, change))?;
    }
    let changed =
        context.ask_all(|client| async move { carry_out(&client, chosen, change).await })?;
    context.output.print(&changed, || told(&changed, change));
    if change == QueueAction::Hold
        && let Some(user) = which.filter.asked().user
    {
        context.output.warn(&format!(
            "mail that {user} sends from now on is not held; `mailrook account disable` or `mailrook account lockout` stops it"
        ));
    }
    let undone = missing(
        &changed.unreached,
        "there may be more, in shards that were not reached:",
    );
    undone.map_or(Ok(()), |text| Err(CliError::Unreachable(text)))
}

async fn choose(
    client: &AdminClient,
    which: &SelectionArguments,
) -> Result<SelectedJobs, CliError> {
    let mut chosen = SelectedJobs::default();
    if which.ids.is_empty() {
        let take = |page: Vec<_>| {
            let found = page
                .into_iter()
                .map(|job: QueuedJobInfo| (job.id, job.state));
            chosen.jobs.extend(found);
        };
        chosen.unreached = each_page(client, which.filter.asked(), take).await?;
    }
    let mut all = Vec::new();
    for name in &which.ids {
        all.extend(find(client, name).await?);
    }
    for named in all {
        let message = match client
            .call(&AdminRequest::QueueShow {
                id: named.message(),
            })
            .await?
        {
            AdminReply::QueuedMessage { queued_message } => queued_message,
            other => return Err(unexpected_reply(&other)),
        };
        let before = chosen.jobs.len();
        let meant = |id: &QueuedJobName| {
            matches!(named, QueueEntryName::Message(_)) || named == QueueEntryName::Job(*id)
        };
        chosen.jobs.extend(
            message
                .jobs
                .iter()
                .filter(|job| meant(&job.id))
                .map(|job| (job.id, job.state)),
        );
        if chosen.jobs.len() == before && !message.jobs.iter().any(|job| meant(&job.id)) {
            let left: Vec<String> = message.jobs.iter().map(|job| job.id.to_string()).collect();
            let text = format!(
                "{named} is not in the queue any more; of that message there are: {}",
                left.join(", ")
            );
            return Err(CliError::Refused(text));
        }
    }
    Ok(chosen)
}

fn question(chosen: &BTreeMap<QueuedJobName, DeliveryState>, change: QueueAction) -> String {
    let messages: BTreeSet<_> = chosen.keys().map(|job| job.message()).collect();
    let whom = match change {
        QueueAction::Bounce => "their senders",
        _ => "nobody",
    };
    format!(
        "Delete {} of {}, and tell {whom}?",
        jobs(chosen.len() as u64),
        counted(messages.len() as u64, "message", "messages")
    )
}

/// Changes as many at once as a request takes, and says on a terminal how far it is.
async fn carry_out(
    client: &AdminClient,
    chosen: SelectedJobs,
    change: QueueAction,
) -> Result<ChangeResult, CliError> {
    let are = |state| {
        chosen
            .jobs
            .values()
            .filter(|known| **known == state)
            .count() as u64
    };
    let (held_jobs, sending_jobs) = (are(DeliveryState::Held), are(DeliveryState::Sending));
    let ids: Vec<QueuedJobName> = chosen.jobs.into_keys().collect();
    let mut changed = ChangeResult {
        chosen: ids.len() as u64,
        changed_jobs: 0,
        reported_jobs: 0,
        under_way_jobs: 0,
        held_jobs,
        sending_jobs,
        unreached: chosen.unreached,
    };
    let shows = ids.len() > CHANGED_MAX && io::stderr().is_terminal();
    for (number, some) in ids.chunks(CHANGED_MAX).enumerate() {
        if shows {
            // Nobody minds a line that could not be shown.
            let _ = write!(
                io::stderr(),
                "\r\x1b[K{} of {}",
                number * CHANGED_MAX,
                jobs(changed.chosen)
            );
        }
        let request = AdminRequest::QueueChange {
            jobs: some.to_vec(),
            change,
        };
        match client.call(&request).await? {
            AdminReply::QueueChanged {
                changed_jobs,
                reported_jobs,
                under_way_jobs,
                unreached,
            } => {
                changed.changed_jobs += changed_jobs;
                changed.reported_jobs += reported_jobs;
                changed.under_way_jobs += under_way_jobs;
                let known = changed.unreached.clone();
                let is_new =
                    |shard: &UnreachedShard| !known.iter().any(|known| known.shard == shard.shard);
                changed
                    .unreached
                    .extend(unreached.into_iter().filter(is_new));
            }
            other => return Err(unexpected_reply(&other)),
        }
    }
    if shows {
        let _ = write!(io::stderr(), "\r\x1b[K");
    }
    Ok(changed)
}

fn told(changed: &ChangeResult, change: QueueAction) -> String {
    if changed.chosen == 0 {
        return "Nothing of that kind is queued.".to_owned();
    }
    let (one, many) = match change {
        QueueAction::Retry => ("job is tried now", "jobs are tried now"),
        QueueAction::Hold => ("job is held", "jobs are held"),
        QueueAction::Release => ("job goes on", "jobs go on"),
        QueueAction::Delete | QueueAction::Bounce => ("job is deleted", "jobs are deleted"),
    };
    let mut text = counted(changed.changed_jobs, one, many);
    if change == QueueAction::Bounce {
        let reports = counted(changed.reported_jobs, "report goes", "reports go");
        text += &format!(", and {reports} to the senders");
    }
    text.push('.');
    if changed.under_way_jobs > 0 {
        text += &format!(
            " {} sent at this moment, and held if that fails: say it again to give up what is left.",
            counted(changed.under_way_jobs, "is being", "are being")
        );
    }
    let mut accounted = changed.changed_jobs + changed.under_way_jobs;
    let sending = changed.sending_jobs;
    match change {
        QueueAction::Retry => {
            accounted += changed.held_jobs + sending;
            if changed.held_jobs > 0 {
                let held = counted(changed.held_jobs, "is held", "are held");
                text += &format!(" {held}, and not tried: `mailrook queue release` sends them on.");
            }
            if sending > 0 {
                text += &format!(
                    " {} sent already.",
                    counted(sending, "is being", "are being")
                );
            }
        }
        QueueAction::Hold | QueueAction::Delete if sending > 0 => {
            let sent = counted(sending, "was being sent", "were being sent");
            text += &format!(" {sent} at this moment, and may arrive all the same.");
        }
        _ => {}
    }
    let left = changed.chosen.saturating_sub(accounted);
    if left > 0 && changed.unreached.is_empty() {
        let why = match change {
            QueueAction::Retry => "scheduled for later by the sender",
            _ => "so already",
        };
        text += &format!(
            " {} {why}, or gone meanwhile.",
            counted(left, "was", "were")
        );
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
            "Delete 3 jobs of 2 messages, and tell nobody?"
        );
        assert_eq!(
            question(&chosen, QueueAction::Bounce),
            "Delete 3 jobs of 2 messages, and tell their senders?"
        );
        let changed = |chosen, changed_jobs| ChangeResult {
            chosen,
            changed_jobs,
            reported_jobs: 0,
            under_way_jobs: 0,
            held_jobs: 0,
            sending_jobs: 0,
            unreached: Vec::new(),
        };
        let held = ChangeResult {
            held_jobs: 1,
            ..changed(1, 0)
        };
        let sending = ChangeResult {
            sending_jobs: 1,
            ..changed(2, 2)
        };
        let given_up = ChangeResult {
            reported_jobs: 2,
            under_way_jobs: 1,
            ..changed(4, 3)
        };
        assert_eq!(
            told(&given_up, QueueAction::Bounce),
            "3 jobs are deleted, and 2 reports go to the senders. 1 is being sent at this moment, and held if that fails: say it again to give up what is left."
        );
        for (changed, change, text) in [
            (
                changed(0, 0),
                QueueAction::Delete,
                "Nothing of that kind is queued.",
            ),
            (changed(1, 1), QueueAction::Retry, "1 job is tried now."),
            (
                changed(2, 1),
                QueueAction::Retry,
                "1 job is tried now. 1 was scheduled for later by the sender, or gone meanwhile.",
            ),
            (
                held,
                QueueAction::Retry,
                "0 jobs are tried now. 1 is held, and not tried: `mailrook queue release` sends them on.",
            ),
            (
                sending,
                QueueAction::Delete,
                "2 jobs are deleted. 1 was being sent at this moment, and may arrive all the same.",
            ),
            (
                changed(5, 3),
                QueueAction::Hold,
                "3 jobs are held. 2 were so already, or gone meanwhile.",
            ),
        ] {
            assert_eq!(told(&changed, change), text);
        }
    }
}
