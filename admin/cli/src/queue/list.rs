//! `mailrook queue list`

use clap::{Args, ValueEnum};
use mailrook_admin_api::{
    AdminClient, AdminRequest, DeliveryState, Pages, QueueFilter, QueuedJobInfo, UnreachedShard,
    format_duration_ms,
};
use serde::Serialize;

use super::{FilterArguments, jobs, missing};
use crate::{
    CliError, Context,
    output::{human_bytes, one_line, table},
};

/// Maximum length of a remote response in the list; `show` prints it in full.
const ANSWER_CHARS_MAX: usize = 60;

/// Arguments of `mailrook queue list`.
#[derive(Debug, Args)]
pub struct QueueListArguments {
    #[command(flatten)]
    filter: FilterArguments,
    /// Sort order
    #[arg(long, value_enum, default_value_t = SortOrder::Age)]
    sort: SortOrder,
    /// Maximum number of jobs to show; the total counts all matches
    #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// Sort order of the queue listing.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum SortOrder {
    /// Oldest first
    Age,
    /// Largest first
    Size,
    /// By next delivery attempt, soonest first
    Next,
    /// By destination, then oldest first
    To,
}

impl SortOrder {
    fn sort(self, jobs: &mut [QueuedJobInfo]) {
        match self {
            SortOrder::Age => jobs.sort_by(|a, b| b.age_ms.cmp(&a.age_ms).then(a.id.cmp(&b.id))),
            SortOrder::Size => jobs.sort_by(|a, b| b.bytes.cmp(&a.bytes).then(a.id.cmp(&b.id))),
            SortOrder::Next => jobs.sort_by_key(|job| {
                (
                    job.state != DeliveryState::Sending,
                    job.state == DeliveryState::Held,
                    job.next_try_in_ms,
                    job.id,
                )
            }),
            SortOrder::To => jobs.sort_by(|a, b| {
                let by_age = || b.age_ms.cmp(&a.age_ms).then(a.id.cmp(&b.id));
                a.destination.cmp(&b.destination).then_with(by_age)
            }),
        }
    }
}

/// Matching jobs, up to the display limit.
#[derive(Debug, Default, Serialize)]
struct QueueListing {
    queued: Vec<QueuedJobInfo>,
    /// Total number of matching jobs.
    total: u64,
    unreached: Vec<UnreachedShard>,
}

impl QueueListing {
    /// Adds a page of jobs, keeping the first `limit` in sort order. Sorting and truncation wait
    /// until twice the limit has accumulated, which keeps the cost per page low.
    fn add(&mut self, jobs: Vec<QueuedJobInfo>, sort: SortOrder, limit: usize) {
        self.total += jobs.len() as u64;
        self.queued.extend(jobs);
        if self.queued.len() > limit.saturating_mul(2) {
            self.cut(sort, limit);
        }
    }

    fn cut(&mut self, sort: SortOrder, limit: usize) {
        sort.sort(&mut self.queued);
        self.queued.truncate(limit);
    }

    fn text(&self) -> String {
        let rows: Vec<_> = self.queued.iter().map(row).collect();
        let heads = [
            "ID",
            "LOG ID",
            "AGE",
            "SIZE",
            "FROM",
            "TO",
            "NEXT TRY",
            "LAST RESPONSE",
        ];
        let empty = match self.unreached.is_empty() {
            true => "No matching mail is queued.",
            false => "No matching mail is queued in the reachable shards.",
        };
        let mut text = table(&heads, &rows, empty);
        if self.total > self.queued.len() as u64 {
            let shown = self.queued.len() as u64;
            text += &format!(
                "\nShowing {shown} of {}; raise --limit to see more.",
                jobs(self.total)
            );
        }
        text
    }
}

/// Lists the queued jobs.
pub(super) fn run(arguments: &QueueListArguments, context: &Context) -> Result<(), CliError> {
    let (sort, limit) = (arguments.sort, arguments.limit as usize);
    let filter = arguments.filter.asked();
    let found = context.ask_all(|client| async move {
        let mut found = QueueListing::default();
        let unreached = each_page(&client, filter, |jobs| found.add(jobs, sort, limit)).await?;
        found.unreached = unreached;
        found.cut(sort, limit);
        Ok(found)
    })?;
    context.output.print(&found, || found.text());
    if let Some(text) = missing(
        &found.unreached,
        "the list omits mail in unreachable shards:",
    ) {
        context.output.warn(&text);
    }
    Ok(())
}

/// Passes each page of matching jobs to `take`, and returns the unreachable shards.
pub(super) async fn each_page(
    client: &AdminClient,
    filter: QueueFilter,
    mut take: impl FnMut(Vec<QueuedJobInfo>),
) -> Result<Vec<UnreachedShard>, CliError> {
    let mut pages = Pages::new(AdminRequest::queue_list(filter, None, None));
    let mut unreached = Vec::new();
    while let Some(page) = client.next_page(&mut pages).await? {
        take(page.queued);
        unreached.extend(page.unreached);
    }
    Ok(unreached)
}

fn row(job: &QueuedJobInfo) -> Vec<String> {
    let to = match job.recipients.as_slice() {
        [] => job.destination.to_string(),
        [one] => one.address.to_string(),
        [first, more @ ..] => format!("{} +{}", first.address, more.len()),
    };
    let last = job
        .last()
        .map_or("-".to_owned(), |last| one_line(last, ANSWER_CHARS_MAX));
    vec![
        job.id.to_string(),
        job.log_id.clone().unwrap_or_default(),
        format_duration_ms(job.age_ms),
        human_bytes(job.bytes),
        job.sender
            .as_ref()
            .map_or("<>".to_owned(), ToString::to_string),
        to,
        next_try(job),
        last,
    ]
}

/// Formats the next delivery attempt: `in 12m`, `now`, `held` or `sending`.
pub(super) fn next_try(job: &QueuedJobInfo) -> String {
    match (job.state, job.next_try_in_ms) {
        (DeliveryState::Held, _) => "held".to_owned(),
        (DeliveryState::Sending, _) => "sending".to_owned(),
        (DeliveryState::Waiting, Some(ms)) => format!("in {}", format_duration_ms(ms)),
        (DeliveryState::Waiting, None) => "now".to_owned(),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use mailrook_admin_api::{QueuedJobName, QueuedRecipientInfo};
    use mailrook_types::{Address, Domain};

    use super::*;

    pub(in crate::queue) fn job(
        id: &str,
        age_ms: u64,
        to: &[&str],
        last: Option<&str>,
    ) -> QueuedJobInfo {
        let recipients = to.iter().map(|to| QueuedRecipientInfo {
            address: Address::parse(to).unwrap(),
            last: last.map(str::to_owned),
        });
        QueuedJobInfo {
            id: QueuedJobName::try_from(id.to_owned()).unwrap(),
            log_id: Some("5kx0c2m9rt.1".to_owned()),
            destination: Domain::parse(to[0].split_once('@').unwrap().1).unwrap(),
            sender: Some(Address::parse("alice@example.org").unwrap()),
            recipients: recipients.collect(),
            bytes: 4_100,
            received: "2026-03-01T08:00:00Z".to_owned(),
            age_ms,
            expires: "2026-03-06T08:00:00Z".to_owned(),
            state: DeliveryState::Waiting,
            next_try: Some("2026-03-01T10:12:00Z".to_owned()),
            next_try_in_ms: Some(720_000),
            tries: 3,
        }
    }

    fn found() -> QueueListing {
        let mut held = job("12-9.0", 60_000, &["dan@else.test"], None);
        (held.state, held.next_try_in_ms, held.sender) = (DeliveryState::Held, None, None);
        held.log_id = None;
        let last = "mx.remote.test: 451 4.7.1 Greylisted, please come again in\r\n five minutes or so, thank you";
        let mut found = QueueListing::default();
        found.add(
            vec![
                held,
                job(
                    "3-1f4a.0",
                    7_200_000,
                    &["bob@remote.test", "eve@remote.test"],
                    Some(last),
                ),
            ],
            SortOrder::Age,
            10,
        );
        found.cut(SortOrder::Age, 10);
        found
    }

    #[test]
    fn a_list_is_read_at_a_glance() {
        assert_eq!(
            found().text(),
            "ID        LOG ID        AGE    SIZE  FROM               TO                  NEXT TRY  LAST RESPONSE\n\
             3-1f4a.0  5kx0c2m9rt.1   2h  4.1 KB  alice@example.org  bob@remote.test +1  in 12m    mx.remote.test: 451 4.7.1 Greylisted, please come again in f…\n\
             12-9.0                   1m  4.1 KB  <>                 dan@else.test       held      -\n"
        );
    }

    #[test]
    fn only_so_many_are_kept_and_all_are_counted() {
        let mut found = QueueListing::default();
        for age in 0..100 {
            found.add(
                vec![job("1-1.0", age, &["a@b.test"], None)],
                SortOrder::Age,
                3,
            );
            assert!(found.queued.len() <= 6);
        }
        found.cut(SortOrder::Age, 3);
        let ages: Vec<u64> = found.queued.iter().map(|job| job.age_ms).collect();
        assert_eq!(ages, [99, 98, 97]);
        assert!(
            found
                .text()
                .ends_with("Showing 3 of 100 jobs; raise --limit to see more.")
        );
    }

    #[test]
    fn what_was_not_reached_is_not_empty() {
        let unreached = vec![UnreachedShard {
            shard: Some(1),
            why: "no leader".to_owned(),
        }];
        let found = QueueListing {
            unreached,
            ..QueueListing::default()
        };
        assert!(found.text().contains("in the reachable shards"));
        assert_eq!(
            QueueListing::default().text(),
            "No matching mail is queued."
        );
    }
}
