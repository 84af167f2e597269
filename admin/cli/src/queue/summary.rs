//! `mailrook queue summary`, and the queue's line in `mailrook status`

use mailrook_admin_api::{
    AdminRequest, DestinationBacklog, QueueOverview, QueueSenders, SenderBacklog,
    format_duration_ms,
};

use super::{jobs, missing};
use crate::{
    CliError, Context,
    output::{counted, human_bytes, one_line, table},
};

/// Maximum length of a remote response in the table.
const ANSWER_CHARS_MAX: usize = 80;

/// Number of destinations whose oldest jobs the server reads.
const DETAILED_MAX: usize = 25;

/// Shows the queued mail for each destination, and the top senders.
pub(super) fn run(context: &Context) -> Result<(), CliError> {
    let overview = context.send(AdminRequest::queue_summary(None))?;
    context.output.print(&overview, || text(&overview));
    if let Some(text) =
        missing(&overview.unreached, "the summary omits mail in unreachable shards:")
    {
        context.output.warn(&text);
    }
    Ok(())
}

fn text(overview: &QueueOverview) -> String {
    if overview.jobs == 0 {
        return one_line_overview(overview);
    }
    let row = |of: &DestinationBacklog| {
        let time = |ms: Option<u64>| ms.map_or("-".to_owned(), format_duration_ms);
        vec![
            of.destination.to_string(),
            of.jobs.to_string(),
            of.sending.to_string(),
            time(of.oldest_age_ms),
            time(of.rests_ms),
            of.last.as_ref().map_or("-".to_owned(), |last| one_line(last, ANSWER_CHARS_MAX)),
        ]
    };
    let rows: Vec<_> = overview.destinations.iter().map(row).collect();
    let heads = ["DESTINATION", "JOBS", "SENDING", "OLDEST", "BACKOFF", "LAST RESPONSE"];
    let senders = overview.senders.as_ref();
    let senders = senders.map(|senders| senders_text(senders, overview.jobs));
    let mut rest = overview.destinations.iter().skip(DETAILED_MAX);
    let footnote = rest.any(|of| of.oldest_age_ms.is_none()).then(|| {
        format!(
            "Only the first {DETAILED_MAX} rows show the oldest mail, pauses and the last response. \
             For another, run `mailrook queue list --recipient DOMAIN`.\n"
        )
    });
    format!(
        "{}\n\n{}{}{}",
        one_line_overview(overview),
        table(&heads, &rows, ""),
        footnote.unwrap_or_default(),
        senders.unwrap_or_default()
    )
}

fn senders_text(senders: &QueueSenders, queued_jobs: u64) -> String {
    let row = |of: &SenderBacklog| {
        vec![
            (of.sender.as_ref()).map_or("<>".to_owned(), ToString::to_string),
            of.user.clone().unwrap_or_else(|| "-".to_owned()),
            of.jobs.to_string(),
            of.recipients.to_string(),
            of.held.to_string(),
            match of.oldest_age_ms {
                // Scheduled mail has no age.
                0 => "-".to_owned(),
                age => format_duration_ms(age),
            },
        ]
    };
    let rows: Vec<_> = senders.top.iter().map(row).collect();
    let heads = ["SENDER", "ACCOUNT", "JOBS", "RECIPIENTS", "HELD", "OLDEST"];
    let mut text = format!("\n{}", table(&heads, &rows, ""));
    let unlisted = senders.distinct.saturating_sub(rows.len() as u64);
    if unlisted > 0 {
        text +=
            &format!("{} not listed.\n", counted(unlisted, "more sender is", "more senders are"));
    }
    if senders.counted_jobs < queued_jobs {
        text += &format!("The senders of {} were counted.\n", jobs(senders.counted_jobs));
    }
    text
}

/// Formats the overview: `12 messages queued (4.1 MB, 14 jobs, 1 held), oldest 3h`
pub(crate) fn one_line_overview(overview: &QueueOverview) -> String {
    if overview.jobs == 0 {
        return match overview.unreached.is_empty() {
            true => "Nothing is queued.".to_owned(),
            false => "Nothing is queued in the reachable shards.".to_owned(),
        };
    }
    let messages = counted(overview.queued_messages, "message", "messages");
    let mut parts = vec![human_bytes(overview.bytes), jobs(overview.jobs)];
    if overview.held > 0 {
        parts.push(format!("{} held", overview.held));
    }
    if overview.scheduled > 0 {
        parts.push(format!("{} scheduled", overview.scheduled));
    }
    let oldest = overview.oldest_age_ms.map(|ms| format!(", oldest {}", format_duration_ms(ms)));
    format!("{messages} queued ({}){}", parts.join(", "), oldest.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use mailrook_types::Domain;

    use super::*;

    #[test]
    fn a_summary_says_for_whom_and_why() {
        let destination = DestinationBacklog {
            destination: Domain::parse("remote.test").unwrap(),
            jobs: 12,
            sending: 0,
            rests_until: Some("2026-03-01T08:05:00Z".to_owned()),
            rests_ms: Some(300_000),
            oldest_age_ms: Some(10_800_000),
            last: Some("no connection to mx.remote.test".to_owned()),
        };
        let overview = QueueOverview {
            queued_messages: 11,
            jobs: 12,
            held: 1,
            scheduled: 2,
            bytes: 4_100,
            oldest: Some("2026-03-01T05:00:00Z".to_owned()),
            oldest_age_ms: Some(10_800_000),
            destinations: vec![destination],
            unreached: Vec::new(),
            late_after_ms: None,
            journal: Vec::new(),
            undeliverable: None,
            senders: None,
        };
        assert_eq!(
            text(&overview),
            "11 messages queued (4.1 KB, 12 jobs, 1 held, 2 scheduled), oldest 3h\n\n\
             DESTINATION  JOBS  SENDING  OLDEST  BACKOFF  LAST RESPONSE\n\
             remote.test    12        0      3h       5m  no connection to mx.remote.test\n"
        );
        assert_eq!(text(&QueueOverview::default()), "Nothing is queued.");

        let mut long = overview;
        long.destinations.resize(DETAILED_MAX + 1, long.destinations[0].clone());
        assert!(!text(&long).contains("Only the first 25 rows"));
        long.destinations[DETAILED_MAX].oldest_age_ms = None;
        assert!(text(&long).contains("Only the first 25 rows"));
    }
}
