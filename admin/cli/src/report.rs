//! `mailrook domain report …`

use std::{collections::BTreeSet, path::PathBuf};

use chrono::Utc;
use clap::Subcommand;
use mailrook_admin_api::{
    AdminCall, DmarcSource, DmarcSummary, Pages, REPORT_ROWS_MAX, ReportCoverage, ReportMailbox,
    ReportRequest, ReportSelection, TlsFailure, TlsSessions, TlsSummary,
};
use mailrook_config::TimeSpan;
use mailrook_migrate_formats::mbox::AmbiguousFrom;
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context,
    if_missing::IfMissing,
    names::{parse_address, parse_domain},
    output::{counted, table},
    report_import,
};

/// Maximum number of names from a list to show in one table cell.
const NAMES_SHOWN: usize = 3;

/// Subcommands of `mailrook domain report`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Summarise received DMARC reports by sending host
    #[command(
        after_help = "Examples:\n  mailrook domain report dmarc\n  mailrook domain report dmarc example.org --since \
         7d\n\nA message fails DMARC if it passes neither SPF nor DKIM for the domain in its From \
         field.\nThe sources with the most failures come first."
    )]
    Dmarc(SummaryArguments),
    /// Summarise received TLS reports by reporter and MX host
    #[command(
        after_help = "Examples:\n  mailrook domain report tls\n  mailrook domain report tls example.org --since 2026-12-01"
    )]
    Tls(SummaryArguments),
    /// Add DMARC and TLS reports from files
    #[command(
        after_help = "Examples:\n  mailrook domain report import report.xml.gz\n  mailrook domain report import \
         /var/mail/dmarc Maildir/.Reports\n\nA report that is already known counts once. Exits with \
         status 1 if a report was rejected."
    )]
    Import {
        /// Reports (XML or JSON, plain or in gzip or zip), messages, mbox files or directories
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Meaning of mbox `From ` lines that may or may not start a message (default: refuse the file)
        #[arg(long, value_name = "MEANING", value_parser = crate::ambiguous_from_parser())]
        ambiguous_from: Option<AmbiguousFrom>,
    },
    /// Choose the accounts whose mail is searched for DMARC and TLS reports
    #[command(subcommand)]
    Mailbox(MailboxCommand),
}

/// Subcommands of `mailrook domain report mailbox`.
#[derive(Debug, Subcommand)]
pub enum MailboxCommand {
    /// Read reports from an account, in addition to the postmasters' accounts
    #[command(after_help = "Example:\n  mailrook domain report mailbox add dmarc@example.org")]
    Add {
        /// Account to read reports from; an alias selects its member accounts
        #[arg(value_parser = parse_address)]
        address: Address,
        #[command(flatten)]
        _if_missing: IfMissing,
    },
    /// Stop reading reports from an account that was added with `add`
    #[command(after_help = "Example:\n  mailrook domain report mailbox remove dmarc@example.org")]
    Remove {
        /// Account to stop reading reports from; an alias selects its member accounts
        #[arg(value_parser = parse_address)]
        address: Address,
    },
    /// List the accounts whose mail is searched for DMARC and TLS reports
    #[command(after_help = "Example:\n  mailrook domain report mailbox list")]
    List,
}

/// Arguments that select reports.
#[derive(Debug, clap::Args)]
pub struct SummaryArguments {
    /// Local domain to summarise reports for; by default all domains
    #[arg(value_parser = parse_domain)]
    domain: Option<Domain>,
    /// First day to include (UTC), as an age such as 7d or as a date
    #[arg(long, value_name = "AGE|DATE", default_value = "30d", value_parser = parse_since)]
    since: i64,
    /// Maximum number of rows
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=i64::from(REPORT_ROWS_MAX)))]
    limit: u32,
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Dmarc(arguments) => {
            summarize(ReportRequest::dmarc(arguments.into()), dmarc_text, context)
        }
        Command::Tls(arguments) => {
            summarize(ReportRequest::tls(arguments.into()), tls_text, context)
        }
        Command::Import { files, ambiguous_from } => {
            report_import::run(&files, ambiguous_from, context)
        }
        Command::Mailbox(command) => run_mailbox(command, context),
    }
}

impl From<SummaryArguments> for ReportSelection {
    fn from(SummaryArguments { domain, since, limit }: SummaryArguments) -> ReportSelection {
        ReportSelection { domain, since, limit }
    }
}

fn parse_since(text: &str) -> Result<i64, String> {
    let now = Utc::now();
    if let Ok(TimeSpan(age)) = crate::point_in_time::parse_span(text) {
        return Ok(now.timestamp().saturating_sub_unsigned(age.as_secs()));
    }
    match crate::vacation::parse_time(text, false, &now, now.date_naive()) {
        Ok(time) if time <= now => Ok(time.timestamp()),
        _ => Err("use an age such as 7d or 2w, or a past date such as 2026-12-01".to_owned()),
    }
}

/// Reads new report mail, and prints a summary.
fn summarize<T: serde::Serialize>(
    call: AdminCall<T>,
    text: fn(&T) -> String,
    context: &Context,
) -> Result<(), CliError> {
    let mut unread = Vec::new();
    // Other roles than site see the reports that the server has read on its own.
    if context.may_call("report/catch-up")? {
        let mut pages = Pages::new(ReportRequest::catch_up(Some(0)));
        while let Some((_, errors)) = context.next_page(&mut pages)? {
            unread.extend(errors);
        }
    }
    let summary = context.send(call)?;
    context.output.print(&summary, || text(&summary));
    match unread.is_empty() {
        true => Ok(()),
        false => Err(CliError::Unreachable(format!(
            "the summary may lack recent reports: {}",
            unread.join("; ")
        ))),
    }
}

fn dmarc_text(summary: &DmarcSummary) -> String {
    let row = |source: &DmarcSource| {
        let address = source.source.map_or("other".to_owned(), |ip| ip.to_string());
        let counts = [
            source.messages,
            source.failed,
            source.spf_aligned,
            source.dkim_aligned,
            source.quarantined,
            source.rejected,
        ];
        let mut cells = vec![source.domain.to_string(), address];
        cells.extend(counts.map(|count| count.to_string()));
        cells.push(some_names(&source.reporters));
        cells
    };
    let heads = [
        "DOMAIN",
        "SOURCE",
        "MESSAGES",
        "FAILED",
        "SPF",
        "DKIM",
        "QUARANTINED",
        "REJECTED",
        "REPORTERS",
    ];
    let rows: Vec<_> = summary.sources.iter().map(row).collect();
    let messages = counted(summary.messages, "message", "messages");
    let totals = format!("{messages}, of which {}", counted(summary.failed, "failed", "failed"));
    summary_text("DMARC", &summary.coverage, &totals, &[table(&heads, &rows, "")])
}

fn tls_text(summary: &TlsSummary) -> String {
    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    let session_row = |row: &TlsSessions| {
        vec![
            row.domain.to_string(),
            row.reporter.clone(),
            row.policy.clone(),
            or_dash(&row.mx),
            row.successful.to_string(),
            row.failed.to_string(),
        ]
    };
    let failure_row = |row: &TlsFailure| {
        vec![
            row.domain.to_string(),
            row.reporter.clone(),
            or_dash(&row.mx),
            or_dash(&row.result),
            row.sessions.to_string(),
        ]
    };
    let sessions: Vec<_> = summary.sessions.iter().map(session_row).collect();
    let failures: Vec<_> = summary.failures.iter().map(failure_row).collect();
    let tables = [
        table(&["DOMAIN", "REPORTER", "POLICY", "MX", "SUCCESSFUL", "FAILED"], &sessions, ""),
        table(&["DOMAIN", "REPORTER", "MX", "FAILURE", "SESSIONS"], &failures, ""),
    ];
    let sessions =
        counted(summary.successful.saturating_add(summary.failed), "session", "sessions");
    let totals = format!("{sessions}, of which {}", counted(summary.failed, "failed", "failed"));
    summary_text("TLS", &summary.coverage, &totals, &tables)
}

fn summary_text(kind: &str, coverage: &ReportCoverage, totals: &str, tables: &[String]) -> String {
    let since = coverage.since.get(..10).unwrap_or_default();
    let mut blocks = vec![match coverage.reports {
        0 => format!(
            "No {kind} reports since {since}. `mailrook doctor` checks that they are requested, and\n\
             `mailrook domain report mailbox list` shows the accounts that they are read from.\n"
        ),
        reports => {
            let reports = counted(reports, &format!("{kind} report"), &format!("{kind} reports"));
            format!("{reports} since {since}: {totals}.\n")
        }
    }];
    blocks.extend(tables.iter().filter(|table| !table.is_empty()).cloned());
    if coverage.omitted_rows > 0 {
        let rows = counted(coverage.omitted_rows, "more row is", "more rows are");
        blocks.push(format!("{rows} not shown; raise --limit.\n"));
    }
    if coverage.unreadable_count > 0 {
        let mail = coverage.unreadable.iter();
        let rows: Vec<_> = mail
            .map(|mail| [&mail.received, &mail.from, &mail.cause, &mail.subject])
            .map(|cells| cells.map(String::clone).to_vec())
            .collect();
        blocks.push(format!(
            "Not counted: {} with an unreadable or rejected report, of any kind or domain.\n{}",
            counted(coverage.unreadable_count, "message", "messages"),
            table(&["RECEIVED", "FROM", "CAUSE", "SUBJECT"], &rows, "")
        ));
    }
    blocks.join("\n")
}

fn some_names(names: &BTreeSet<String>) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_SHOWN).map(String::as_str).collect();
    let more = if names.len() > NAMES_SHOWN { " and others" } else { "" };
    shown.join(", ") + more
}

fn run_mailbox(command: MailboxCommand, context: &Context) -> Result<(), CliError> {
    let (request, verb, unchanged) = match command {
        MailboxCommand::List => return list_mailboxes(context),
        MailboxCommand::Add { address, .. } => {
            let unchanged = format!("{address} is already a report mailbox.");
            (ReportRequest::mailbox_add(address), "Added", unchanged)
        }
        MailboxCommand::Remove { address } => {
            let unchanged =
                format!("{address} was not added as a report mailbox; nothing changed.");
            (ReportRequest::mailbox_remove(address), "Removed", unchanged)
        }
    };
    let accounts = context.send(request)?;
    context.output.print(&json!({ "changed": accounts }), || {
        let lines =
            accounts.iter().map(|account| format!("{verb} the report mailbox {account}.\n"));
        if accounts.is_empty() { unchanged } else { lines.collect() }
    });
    Ok(())
}

fn list_mailboxes(context: &Context) -> Result<(), CliError> {
    let mailboxes = context.send(ReportRequest::mailbox_list())?;
    let row = |mailbox: &ReportMailbox| {
        let domains = mailbox.postmaster_of.iter().map(ToString::to_string).collect();
        let added = if mailbox.added { "yes" } else { "no" };
        vec![mailbox.account.to_string(), added.to_owned(), some_names(&domains)]
    };
    context.output.print(&mailboxes, || {
        let rows: Vec<_> = mailboxes.iter().map(row).collect();
        let nothing =
            "No account receives reports. Add one: mailrook domain report mailbox add ADDRESS";
        table(&["ACCOUNT", "ADDED", "POSTMASTER OF"], &rows, nothing)
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_an_age_or_a_past_date() {
        assert_eq!(parse_since("2020-01-02"), Ok(1_577_923_200));
        let age = Utc::now().timestamp() - parse_since(" 2W").unwrap();
        assert!((14 * 86_400 - 60..14 * 86_400 + 60).contains(&age), "{age}");
        for wrong in ["", "7", "01/02/2020", "2999-01-01"] {
            assert!(parse_since(wrong).is_err(), "{wrong}");
        }
    }
}
