//! `mailrook queue list`

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, ValueEnum};
use mailrook_admin_api::{
    AdminClient, AdminRequest, DeliveryState, HoldReason, Pages, QueueFilter, QueuedHoldInfo,
    QueuedJobInfo, QueuedMessageName, SUBJECTS_MAX, UnreachedShard, format_duration_ms,
};
use serde_json::{Value, json};

use super::{FilterArguments, jobs, missing};
use crate::{
    CliError, Context,
    output::{human_bytes, one_line, table},
};

/// Maximum length of a remote response in the list; `show` prints it in full.
const ANSWER_CHARS_MAX: usize = 60;

/// Maximum length of a subject in the list.
const SUBJECT_CHARS_MAX: usize = 40;

/// Maximum number of listed jobs whose subject is read, which costs a read of the message's header.
const JOBS_WITH_SUBJECT_MAX: usize = 1_000;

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
#[derive(Debug, Default)]
struct QueueListing {
    queued: Vec<QueuedJobInfo>,
    /// Total number of matching jobs.
    total: u64,
    unreached: Vec<UnreachedShard>,
    subjects: BTreeMap<QueuedMessageName, String>,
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

    /// Reads the subjects of the listed jobs. The list is still useful without them.
    async fn read_subjects(&mut self, client: &AdminClient) {
        let listed = self.queued.iter().take(JOBS_WITH_SUBJECT_MAX);
        let ids = Vec::from_iter(BTreeSet::from_iter(listed.map(|job| job.id.message())));
        for some in ids.chunks(SUBJECTS_MAX) {
            let request = AdminRequest::queue_subjects(some.to_vec());
            let Ok(subjects) = client.send(request).await else {
                return;
            };
            (self.subjects).extend(subjects.into_iter().map(|of| (of.id, of.subject)));
        }
    }

    fn subject(&self, job: &QueuedJobInfo) -> Option<&String> {
        self.subjects.get(&job.id.message())
    }

    fn json(&self) -> Value {
        let with_subject = |job: &QueuedJobInfo| {
            let mut value = json!(job);
            value["subject"] = json!(self.subject(job));
            value
        };
        let queued = Vec::from_iter(self.queued.iter().map(with_subject));
        json!({"queued": queued, "total": self.total, "unreached": self.unreached})
    }

    fn text(&self) -> String {
        let mut rows = Vec::from_iter(self.queued.iter().map(|job| row(job, self.subject(job))));
        let mut heads = vec![
            "ID",
            "LOG ID",
            "AGE",
            "SIZE",
            "FROM",
            "TO",
            "SUBJECT",
            "NEXT TRY",
            "HOLD",
            "LAST RESPONSE",
        ];
        for optional in ["SUBJECT", "HOLD"] {
            if let Some(at) = heads.iter().position(|head| *head == optional)
                && rows.iter().all(|row| row[at].is_empty())
            {
                heads.remove(at);
                for row in &mut rows {
                    row.remove(at);
                }
            }
        }
        let empty = match self.unreached.is_empty() {
            true => "No matching mail is queued.",
            false => "No matching mail is queued in the reachable shards.",
        };
        let mut text = table(&heads, &rows, empty);
        if self.total > self.queued.len() as u64 {
            let shown = self.queued.len() as u64;
            text +=
                &format!("\nShowing {shown} of {}; raise --limit to see more.", jobs(self.total));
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
        found.read_subjects(&client).await;
        Ok(found)
    })?;
    context.output.print(&found.json(), || found.text());
    if let Some(text) = missing(&found.unreached, "the list omits mail in unreachable shards:") {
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

fn row(job: &QueuedJobInfo, subject: Option<&String>) -> Vec<String> {
    let to = match job.recipients.as_slice() {
        [] => job.destination.to_string(),
        [one] => one.address.to_string(),
        [first, more @ ..] => format!("{} +{}", first.address, more.len()),
    };
    let last = job.last().map_or("-".to_owned(), |last| one_line(last, ANSWER_CHARS_MAX));
    vec![
        job.id.to_string(),
        job.log_id.clone().unwrap_or_default(),
        if job.scheduled_for.is_some() { "-".to_owned() } else { format_duration_ms(job.age_ms) },
        human_bytes(job.bytes),
        job.sender.as_ref().map_or("<>".to_owned(), ToString::to_string),
        to,
        subject.map_or_else(String::new, |text| one_line(text, SUBJECT_CHARS_MAX)),
        next_try(job),
        (job.hold.as_ref()).map_or_else(String::new, |hold| hold_text(hold, ANSWER_CHARS_MAX)),
        last,
    ]
}

/// Describes a hold: its reason, its owner, and its detail or, for undeliverable mail, its expiry.
pub(super) fn hold_text(hold: &QueuedHoldInfo, detail_chars_max: usize) -> String {
    let owner = hold.domain.as_ref().map_or("site", |domain| domain.as_str());
    let text = format!("{} ({owner})", hold.reason);
    match &hold.expires {
        // The detail repeats the last response.
        Some(expires) if hold.reason == HoldReason::Undeliverable || hold.detail.is_empty() => {
            format!("{text}, expires {expires}")
        }
        Some(expires) => {
            format!("{text}: {}, expires {expires}", one_line(&hold.detail, detail_chars_max))
        }
        None if hold.detail.is_empty() => text,
        None => format!("{text}: {}", one_line(&hold.detail, detail_chars_max)),
    }
}

/// Formats the next delivery attempt: `in 12m`, `now`, `held`, `sending` or `scheduled for …`.
pub(super) fn next_try(job: &QueuedJobInfo) -> String {
    if let Some(time) = &job.scheduled_for {
        return format!("scheduled for {time}");
    }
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
            scheduled_for: None,
            expires: "2026-03-06T08:00:00Z".to_owned(),
            state: DeliveryState::Waiting,
            hold: None,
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
                job("3-1f4a.0", 7_200_000, &["bob@remote.test", "eve@remote.test"], Some(last)),
            ],
            SortOrder::Age,
            10,
        );
        found.cut(SortOrder::Age, 10);
        found
    }

    #[test]
    fn scheduled_job_shows_its_time_and_no_age() {
        let mut job = job("12-9.0", 0, &["dan@else.test"], None);
        job.scheduled_for = Some("2026-03-02T08:00:00Z".to_owned());
        let row = row(&job, None);
        assert_eq!((&*row[2], &*row[7]), ("-", "scheduled for 2026-03-02T08:00:00Z"));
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

    pub(in crate::queue) fn held(reason: HoldReason, domain: Option<&str>) -> QueuedJobInfo {
        let is_undeliverable = reason == HoldReason::Undeliverable;
        QueuedJobInfo {
            state: DeliveryState::Held,
            hold: Some(QueuedHoldInfo {
                reason,
                kind: mailrook_admin_api::QueuedHoldKind::Ordinary,
                domain: domain.map(|domain| Domain::parse(domain).unwrap()),
                detail: "rule r1\x1b[2J".to_owned(),
                since: "2026-03-01T08:00:00Z".to_owned(),
                expires: is_undeliverable.then(|| "2026-03-31T08:00:00Z".to_owned()),
            }),
            ..job("3-1f4a.0", 60_000, &["bob@example.org"], None)
        }
    }

    #[test]
    fn held_mail_is_listed_with_subject_and_reason_as_plain_text() {
        let job = held(HoldReason::Rule, Some("example.org"));
        let subject = "New\r\nbank\x07details\u{202e}".to_owned();
        let found = QueueListing {
            subjects: [(job.id.message(), subject.clone())].into(),
            queued: vec![job],
            total: 1,
            unreached: Vec::new(),
        };
        let text = found.text();
        for part in ["SUBJECT", "New bank details", "rule (example.org): rule r1"] {
            assert!(text.contains(part), "{text}");
        }
        assert!(!text.contains(['\x1b', '\x07', '\r', '\u{202e}']), "{text:?}");
        let listed = &found.json()["queued"][0];
        assert_eq!(listed["subject"], subject);
        assert_eq!(listed["hold"]["reason"], "rule");
    }

    #[test]
    fn only_so_many_are_kept_and_all_are_counted() {
        let mut found = QueueListing::default();
        for age in 0..100 {
            found.add(vec![job("1-1.0", age, &["a@b.test"], None)], SortOrder::Age, 3);
            assert!(found.queued.len() <= 6);
        }
        found.cut(SortOrder::Age, 3);
        let ages: Vec<u64> = found.queued.iter().map(|job| job.age_ms).collect();
        assert_eq!(ages, [99, 98, 97]);
        assert!(found.text().ends_with("Showing 3 of 100 jobs; raise --limit to see more."));
    }

    #[test]
    fn what_was_not_reached_is_not_empty() {
        let unreached = vec![UnreachedShard { shard: Some(1), why: "no leader".to_owned() }];
        let found = QueueListing { unreached, ..QueueListing::default() };
        assert!(found.text().contains("in the reachable shards"));
        assert_eq!(QueueListing::default().text(), "No matching mail is queued.");
    }
}
