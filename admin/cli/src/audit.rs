//! `mailrook audit`

use clap::Args;
use mailrook_admin_api::{AuditEntryInfo, Pages, TraceRequest};
use mailrook_types::Timestamp;
use serde_json::json;

use super::{CliError, Context, point_in_time::parse_past, table, trace};

/// Arguments of `mailrook audit`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Show only entries that contain this text, such as an address, a command or a user
    text: Option<String>,
    /// Show only entries since this time, such as 2w, yesterday or "2026-12-22 14:00"
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    since: Option<Timestamp>,
    /// Show only entries up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    until: Option<Timestamp>,
    /// Show at most this many of the latest entries [default: 100, or all with --since]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

/// Number of entries that are shown without `--since` and `--limit`.
const DEFAULT_LIMIT: usize = 100;

pub fn run(arguments: &Arguments, context: &Context) -> Result<(), CliError> {
    trace::check_order(arguments.since, arguments.until)?;
    let limit = match (arguments.limit, arguments.since) {
        (Some(limit), _) => limit as usize,
        (None, Some(_)) => usize::MAX,
        (None, None) => DEFAULT_LIMIT,
    };
    let mut all = Vec::new();
    let since_ms = arguments.since.map(|time| time.0);
    let until_ms = arguments.until.map(trace::end_of_second);
    let mut pages = Pages::new(TraceRequest::audit(arguments.text.clone(), since_ms, until_ms));
    while all.len() <= limit
        && let Some((entries, _)) = context.next_page(&mut pages)?
    {
        all.extend(entries);
    }
    let more = all.len() > limit;
    all.truncate(limit);
    all.reverse();
    let text = || {
        let heads = ["TIME", "NODE", "ACTOR", "OUTCOME", "COMMAND"];
        let rows: Vec<_> = all.iter().map(row).collect();
        let mut text = table(&heads, &rows, "No entry matches.");
        if more {
            text += "Older entries match too: raise --limit, or use --until.";
        }
        text
    };
    let value = json!({"entries": all, "more": more});
    context.output.print(&value, text);
    Ok(())
}

fn row(entry: &AuditEntryInfo) -> Vec<String> {
    let actor = match (&entry.login_user, entry.login_user_verified) {
        (None, _) => entry.actor.clone(),
        (Some(login), true) => format!("{login} as {}", entry.actor),
        (Some(login), false) => format!("{login}? as {}", entry.actor),
    };
    let mut command = entry.command.clone();
    if let Some(subject) = &entry.subject {
        command += &format!(" {subject}");
    }
    if let Some(error) = &entry.error {
        command += &format!(" ({error})");
    }
    let (at, node, outcome) = (entry.at.clone(), entry.node.clone(), entry.outcome.clone());
    vec![at, node, actor, outcome, command]
}
