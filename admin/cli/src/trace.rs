//! `mailrook trace`, and the logins in `mailrook account show`.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AccountLoginsInfo, MessageTrace, TRACED_MESSAGES_MAX, TraceClientInfo, TraceEventInfo,
    TraceRequest, TraceResult,
};
use mailrook_config::TimeSpan;
use mailrook_types::{Address, Timestamp};

use super::{CliError, Context, counted, human_bytes, one_line, point_in_time::parse_past};

/// Maximum displayed length of a line, in characters; longer than any line that the server stores.
const LINE_CHARS_MAX: usize = 2_000;

/// Arguments of `mailrook trace`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Sender, recipient, domain, Message-ID, log ID, queue ID, or IP address of the client
    #[arg(required_unless_present = "subject")]
    query: Option<String>,
    /// Show only messages whose subject has all these words
    #[arg(long, value_name = "WORDS")]
    subject: Option<String>,
    /// Show only messages since this time, such as 2h, yesterday or "2026-12-22 14:00"
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    since: Option<Timestamp>,
    /// Show only messages up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    until: Option<Timestamp>,
    /// Show at most this many of the latest messages
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=i64::from(TRACED_MESSAGES_MAX)))]
    limit: u32,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show or set how long trace events are kept
    #[command(
        after_help = "Examples:\n  mailrook trace retention\n  mailrook trace retention 30d\n  \
         mailrook trace retention off\n\nThe setting applies to new events, on all nodes."
    )]
    Retention {
        /// Number of days, such as 14, 14d or 2w; `off` stops tracing
        #[arg(value_parser = parse_days)]
        days: Option<u32>,
    },
}

pub fn run(arguments: Arguments, context: &Context) -> Result<(), CliError> {
    if let Some(Command::Retention { days }) = arguments.command {
        return retention(days, context);
    }
    check_order(arguments.since, arguments.until)?;
    let result = context.send(TraceRequest::search(
        arguments.query.unwrap_or_default(),
        arguments.subject,
        arguments.since.map(|time| time.0),
        arguments.until.map(end_of_second),
        arguments.limit,
    ))?;
    context.output.print(&result, || trace_text(&result));
    Ok(())
}

fn retention(days: Option<u32>, context: &Context) -> Result<(), CliError> {
    let retention = context.send(TraceRequest::retention(days))?;
    context.output.print(&retention, || match (retention.retention_days, retention.changed) {
        (0, true) => "Turned tracing off. Existing events stay until they expire.".to_owned(),
        (days, true) => format!("New trace events are kept for {}.", days_text(days)),
        (days, false) => retention_text(days),
    });
    Ok(())
}

/// Fetches an account's logins. The rest of `account show` does not depend on them, so a failure is
/// only a warning.
pub(super) fn logins(address: &Address, context: &Context) -> Option<AccountLoginsInfo> {
    let logins = context.send(TraceRequest::logins(address.clone()));
    if let Err(error) = &logins {
        (context.output).warn(&format!("cannot read the account's logins: {error}"));
    }
    logins.ok()
}

/// Formats logins as rows of `account show`.
pub(super) fn login_rows(logins: &AccountLoginsInfo) -> Vec<(&'static str, String)> {
    let from = |client: Option<IpAddr>| client.map_or(String::new(), |ip| format!(" from {ip}"));
    let mut rows = Vec::new();
    for login in &logins.last {
        let (at, protocol, from) = (&login.at, &login.protocol, from(login.client));
        let credential = one_line(&login.credential, LINE_CHARS_MAX);
        rows.push(("last login", format!("{at} {protocol}{from}, {credential}")));
    }
    if rows.is_empty() {
        rows.push(("last login", "none recorded".to_owned()));
    }
    for login in &logins.failed {
        let (at, protocol, from) = (&login.at, &login.protocol, from(login.client));
        let mut text = format!("{at} {protocol}{from}: {}", login.cause);
        if login.count > 1 {
            text += &format!(" ({})", counted(login.count, "time", "times"));
        }
        rows.push(("failed login", text));
    }
    rows
}

/// Rounds a time up to the last millisecond of its second, because times are shown in seconds and `--until` is
/// inclusive.
pub(crate) fn end_of_second(time: Timestamp) -> i64 {
    time.0.saturating_add(999 - time.0.rem_euclid(1_000))
}

pub(super) fn check_order(
    since: Option<Timestamp>,
    until: Option<Timestamp>,
) -> Result<(), CliError> {
    match since.zip(until) {
        Some((since, until)) if since > until => {
            Err(CliError::Usage("--since must be earlier than --until".to_owned()))
        }
        _ => Ok(()),
    }
}

fn parse_days(text: &str) -> Result<u32, String> {
    let text = text.trim().to_lowercase();
    if text == "off" {
        return Ok(0);
    }
    let of_span = || {
        let seconds = TimeSpan::parse(&text).ok()?.0.as_secs();
        let days = u32::try_from(seconds / 86_400).ok()?;
        (days > 0 && seconds.is_multiple_of(86_400)).then_some(days)
    };
    let days = text.parse().ok().or_else(of_span);
    days.ok_or_else(|| "specify whole days, such as 14, 14d or 2w, or `off`".to_owned())
}

fn days_text(days: u32) -> String {
    counted(days.into(), "day", "days")
}

fn retention_text(days: u32) -> String {
    match days {
        0 => "Tracing is off; `mailrook trace retention 7d` turns it on.".to_owned(),
        days => format!("Trace events are kept for {}.", days_text(days)),
    }
}

fn trace_text(result: &TraceResult) -> String {
    let mut parts: Vec<String> = result.messages.iter().map(message_text).collect();
    if parts.is_empty() {
        let retention = retention_text(result.retention_days);
        parts.push(format!(
            "No message matches. {retention}\nOnly whole addresses, domains, IDs and IP addresses \
             are found: no user names or networks. With --subject, use whole words.\nFor a renamed \
             account, also try its old address."
        ));
    } else if result.retention_days == 0 {
        parts.push(retention_text(0));
    }
    if result.more {
        parts.push("Older messages match too: raise --limit, or use --until.".to_owned());
    }
    if result.incomplete {
        let text = "The search is incomplete: narrow it with --since, --until or --limit, or \
                    check `mailrook status` for an unavailable shard.";
        parts.push(text.to_owned());
    }
    if result.dropped_events + result.dropped_refusals > 0 {
        parts.push(format!(
            "The trace lacks {} and {} of this period, because of a flood or an outage.",
            counted(result.dropped_refusals, "refusal", "refusals"),
            counted(result.dropped_events, "other event", "other events"),
        ));
    }
    parts.join("\n\n")
}

fn message_text(message: &MessageTrace) -> String {
    let mut lines = Vec::new();
    let mut previous: Option<&TraceEventInfo> = None;
    for event in &message.events {
        let heading = heading(event);
        if previous.is_none_or(|previous| self::heading(previous) != heading) {
            lines.push(one_line(&heading, LINE_CHARS_MAX));
        }
        let mut add = |name: &str, text: &str| {
            lines.push(format!("  {name:<14}{}", one_line(text, LINE_CHARS_MAX)));
        };
        if let Some(client) = &event.client
            && previous.is_none_or(|previous| previous.client != event.client)
        {
            add("client", &client_text(client));
        }
        if let Some(sender) = &event.sender
            && previous.is_none_or(|previous| previous.sender != event.sender)
        {
            add("sender", &format!("<{sender}>"));
        }
        let size = event.bytes.map(human_bytes);
        let id = event.message_id.as_ref().map(|id| format!("<{id}>"));
        for (name, value) in [
            ("From", &event.author),
            ("Subject", &event.subject),
            ("Message-ID", &id),
            ("size", &size),
        ] {
            if let Some(value) = value {
                add(name, value);
            }
        }
        for step in &event.steps {
            match &step.recipient {
                Some(to) => add(&step.step, &format!("{to}: {}", step.text)),
                None => add(&step.step, &step.text),
            }
        }
        previous = Some(event);
    }
    for to in &message.outcomes {
        let text = format!("{}: {} ({})", to.recipient, to.outcome, to.detail);
        lines.push(format!("outcome for {}", one_line(&text, LINE_CHARS_MAX)));
    }
    lines.join("\n")
}

fn heading(event: &TraceEventInfo) -> String {
    let (at, node, id) = (&event.at, &event.node, &event.log_id);
    match &event.queue_id {
        Some(queue_id) => format!("{at} {node} {id} (queue ID {queue_id})"),
        None => format!("{at} {node} {id}"),
    }
}

fn client_text(client: &TraceClientInfo) -> String {
    let mut parts = vec![match client.ip {
        Some(ip) => format!("{} from {ip}", client.service),
        None => client.service.clone(),
    }];
    // The HELO name and the encryption of a local client say nothing.
    if client.ip.is_some() {
        parts.extend(client.helo.as_ref().map(|name| format!("HELO {name}")));
        parts.push(client.tls.as_deref().unwrap_or("no TLS").to_owned());
    }
    parts.extend(client.user.as_ref().map(|user| format!("user {user}")));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_includes_its_whole_second() {
        let ends = [5_000, 5_999, 6_000].map(|ms| end_of_second(Timestamp(ms)));
        assert_eq!(ends, [5_999, 5_999, 6_999]);
    }
}
