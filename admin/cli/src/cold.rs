//! `mailrook cold`

use std::{
    io::{self, IsTerminal, Write},
    time::Duration,
};

use clap::Subcommand;
use mailrook_admin_api::{AdminClient, AdminRequest, ColdShardStatus, ColdStatus};
use mailrook_config::TimeSpan;
use mailrook_doctor::cold_findings;
use tokio::time::{Instant, sleep};

use super::{
    CliError, Context,
    output::{counted, human_bytes, table},
    status::trouble,
};

/// Interval between requests for the progress of a recall.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which an obstacle, which may be a node's restart, must stop a recall to fail the wait.
const STALL_MAX: Duration = Duration::from_secs(30);

const NOT_CONFIGURED: &str = "cold.to is not set: `mailrook config set cold.to DIR` turns the cold \
                              tier on; for S3, see docs/guides/operations/cold-tier.md";

/// Subcommands of `mailrook cold`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the local and cold bytes of each shard, and lost or unknown packs
    #[command(after_help = "Examples:\n  mailrook cold status\n  mailrook cold status --json")]
    Status,
    /// Stop moving attachments, and bring all of them back to the nodes
    #[command(
        after_help = "Examples:\n  mailrook cold recall\n  mailrook cold recall --cancel\n\nEach \
         replica needs room for the cold bytes of its shard. Ctrl-C only stops waiting; the recall \
         continues."
    )]
    Recall {
        /// Let old attachments move to the cold tier again
        #[arg(long)]
        cancel: bool,
        /// Return once the recall has started
        #[arg(long, conflicts_with = "cancel")]
        no_wait: bool,
    },
}

/// Runs a `mailrook cold` subcommand.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let mut status = context.send(AdminRequest::cold_status())?;
    let Command::Recall { cancel, no_wait } = command else {
        context.output.print(&status, || text(&status));
        return Ok(());
    };
    if status.to.is_none() && !(cancel && status.is_recalling) {
        return Err(CliError::Refused(NOT_CONFIGURED.to_owned()));
    }
    status = context.send(AdminRequest::cold_recall(cancel))?;
    let outcome = if cancel {
        "Old attachments move to the cold tier again."
    } else if no_wait {
        "The recall has started; `mailrook cold status` shows its progress."
    } else {
        let shows = !context.output.is_json() && io::stderr().is_terminal();
        status = context.ask_all(|client| async move {
            tokio::select! {
                ended = wait(&client, shows) => ended,
                Ok(()) = tokio::signal::ctrl_c() => Err(CliError::Interrupted(
                    "stopped waiting; the recall continues, and `mailrook cold status` shows its progress".to_owned(),
                )),
            }
        })?;
        "All attachments are local, and stay so until `mailrook cold recall --cancel`."
    };
    context.output.print(&status, || outcome.to_owned());
    Ok(())
}

/// Describes the tier in one line, which `mailrook status` also shows.
pub(crate) fn status_line(status: &ColdStatus) -> String {
    let [local, cold] = [status.local_bytes, status.cold_bytes].map(human_bytes);
    let to = status.to.as_deref().unwrap_or("an unknown location");
    let recall = if status.is_recalling { ", recall is on" } else { "" };
    let gap = if status.is_complete { "" } else { "; INCOMPLETE: not every shard has reported" };
    format!("cold tier: {local} local, {cold} cold in {to}{recall}{gap}\n")
}

fn text(status: &ColdStatus) -> String {
    if status.to.is_none() && status.packs == 0 {
        return NOT_CONFIGURED.to_owned();
    }
    let row = |shard: &ColdShardStatus| {
        let [local, cold] = [shard.local_bytes, shard.cold_bytes].map(human_bytes);
        let waiting = shard.waiting.clone().unwrap_or_default();
        vec![shard.shard.to_string(), local, cold, shard.packs.to_string(), waiting]
    };
    let rows = Vec::from_iter(status.shards.iter().map(row));
    format!(
        "{}{}moves after: {}\npacks: {}, {}\nreads by this process: {}, {}, {} failed\n\n{}",
        status_line(status),
        String::from_iter(cold_findings(status).iter().map(trouble)),
        TimeSpan(Duration::from_secs(status.after_seconds)),
        status.packs,
        human_bytes(status.pack_bytes),
        counted(status.read_requests, "request", "requests"),
        human_bytes(status.read_bytes),
        status.read_failures,
        table(&["SHARD", "LOCAL", "COLD", "PACKS", "WAITING"], &rows, "No shard has reported."),
    )
}

/// Waits until every shard has reported that nothing is cold.
async fn wait(client: &AdminClient, shows: bool) -> Result<Box<ColdStatus>, CliError> {
    // Errors in writing the progress line are ignored.
    let show = |text: &str| shows.then(|| write!(io::stderr(), "\r\x1b[K{text}"));
    let (mut remaining, mut unblocked_at) = (None, Instant::now());
    let result = loop {
        sleep(POLL_INTERVAL).await;
        let status = match client.send(AdminRequest::cold_status()).await {
            Ok(status) => status,
            Err(error) if unblocked_at.elapsed() >= STALL_MAX => break Err(error.into()),
            Err(_) => continue,
        };
        if status.is_complete && status.cold_bytes == 0 {
            break Ok(status);
        }
        show(&format!("{} left", human_bytes(status.cold_bytes)));
        let has_advanced = remaining.replace(status.cold_bytes) != Some(status.cold_bytes);
        match obstacle(&status).filter(|_| !has_advanced) {
            None => unblocked_at = Instant::now(),
            Some(cause) if unblocked_at.elapsed() >= STALL_MAX => {
                break Err(CliError::Refused(format!("the recall makes no progress:\n{cause}")));
            }
            Some(_) => {}
        }
    };
    show("");
    result
}

/// Returns the reason why a recall may not finish without the operator.
fn obstacle(status: &ColdStatus) -> Option<String> {
    let mut problems = cold_findings(status);
    problems.retain(|finding| finding.severity.is_trouble());
    if !problems.is_empty() {
        Some(String::from_iter(problems.iter().map(trouble)).trim_end().to_owned())
    } else if !status.is_complete {
        Some("  Not every shard has reported: see `mailrook status`.".to_owned())
    } else if !status.is_recalling {
        Some("  It was cancelled.".to_owned())
    } else {
        let mut unfinished = status.shards.iter().filter(|shard| shard.cold_bytes > 0);
        unfinished.find_map(|shard| Some(format!("  It waits: {}.", shard.waiting.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_report_is_shown_and_blocks_a_recall() {
        let mut status = ColdStatus { is_recalling: true, ..ColdStatus::default() };
        for is_complete in [false, true] {
            status.is_complete = is_complete;
            assert_eq!(status_line(&status).contains("INCOMPLETE"), !is_complete);
            assert_eq!(obstacle(&status).is_some(), !is_complete);
        }
        status.lost_packs = 1;
        assert!(obstacle(&status).unwrap().contains("mailrook restore account"));
    }
}
