//! Sends due reports. Runs on each front end, and sends each report once.

use std::{collections::BTreeSet, future::ready, sync::Arc};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
    stream::{self, StreamExt, TryStreamExt},
};
use mailrook_dns::{DnsName, Resolve, resolve::LookupError};
use mailrook_routing::tlsrpt::{DomainTlsResults, storage::TlsResultsKey};
use mailrook_shared_state::Change;
use mailrook_store_api::{MailQueue, SharedTables, StoreError};
use mailrook_types::{Address, Timestamp};
use parking_lot::Mutex;
use rustls::RootCertStore;
use thiserror::Error;
use tracing::{debug, info, warn};

use crate::{
    day::UtcDay,
    dmarc::{self, DmarcCounts, DmarcDayTotal, DmarcReport},
    layout::{DueReport, ROWS, ReportLease, ReportTopic, bucket_prefix, slot_of_bucket},
    mail::{ReportMail, ReportSigner},
    settings::{
        BATCH_MAX, CHECK_INTERVAL, COUNTS_GRACE_PERIOD, DNS_GIVE_UP_AFTER, DUE_REPORTS_MAX,
        LEASE_DURATION, PAGES_PER_REPORT_MAX, REPORTS_AT_ONCE, RETENTION, ReportSettings,
        SLOT_COUNT, SLOT_DURATION,
    },
    tls::{self, HttpsReportPoster, ReportPoster},
};

/// Sends aggregate reports.
pub struct AggregateReportSender {
    settings: ReportSettings,
    shared: Arc<dyn SharedTables>,
    queue: Arc<dyn MailQueue>,
    dns: Arc<dyn Resolve>,
    signer: Option<Arc<dyn ReportSigner>>,
    poster: Arc<dyn ReportPoster>,
    /// Random ID that identifies this process as the holder of a report lease.
    sender_id: u64,
    /// Buckets of TLS results that are known to be permanently empty.
    empty_buckets: Mutex<BTreeSet<(UtcDay, u8)>>,
}

/// Reason why a report is deferred.
#[derive(Debug, Error)]
enum PostponeReason {
    #[error("store error: {0}")]
    Store(#[from] StoreError),
    #[error("DNS error: {0}")]
    Dns(#[from] LookupError),
}

impl AggregateReportSender {
    /// Creates a report sender that trusts `roots` for HTTPS.
    pub fn new(
        settings: ReportSettings,
        shared: Arc<dyn SharedTables>,
        queue: Arc<dyn MailQueue>,
        dns: Arc<dyn Resolve>,
        sign: Option<Arc<dyn ReportSigner>>,
        roots: Arc<RootCertStore>,
    ) -> AggregateReportSender {
        let post = HttpsReportPoster::new(Arc::clone(&dns), roots);
        AggregateReportSender {
            settings,
            shared,
            queue,
            dns,
            signer: sign,
            poster: Arc::new(post),
            sender_id: rand::random(),
            empty_buckets: Mutex::default(),
        }
    }

    /// Replaces the HTTPS client, for tests.
    #[cfg(test)]
    pub(crate) fn with_poster(mut self, poster: Arc<dyn ReportPoster>) -> AggregateReportSender {
        self.poster = poster;
        self
    }

    /// Checks for due reports every few minutes, until the future is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                match self.send_due_reports(Timestamp::now()).await {
                    Ok(0) => {}
                    Ok(reports) => info!(reports, "queued aggregate reports"),
                    Err(error) => debug!(%error, "cannot check for due reports"),
                }
            }
        })
    }

    /// Sends all due reports that no other front end is working on. Returns how many were queued or posted.
    ///
    /// # Errors
    /// Fails if the store cannot be reached.
    pub async fn send_due_reports(&self, now: Timestamp) -> Result<usize, StoreError> {
        let days = u32::try_from(RETENTION.as_secs() / 86_400).unwrap_or(1);
        let mut sent = 0;
        for day in UtcDay::from_timestamp(now).preceding_days(days) {
            let is_due = |slot: &u8| {
                now >= day.end_plus(COUNTS_GRACE_PERIOD + SLOT_DURATION * u32::from(*slot))
            };
            let slots: Vec<u8> = (0..SLOT_COUNT).filter(is_due).collect();
            if self.settings.reports.dmarc {
                sent += self.send_due_dmarc_reports(day, &slots, now).await?;
            }
            if self.settings.tls {
                sent += self.send_due_tls_reports(day, &slots, now).await?;
            }
        }
        Ok(sent)
    }

    async fn send_due_dmarc_reports(
        &self,
        day: UtcDay,
        slots: &[u8],
        now: Timestamp,
    ) -> Result<usize, StoreError> {
        let prefixes = match slots.len() == usize::from(SLOT_COUNT) {
            true => vec![DueReport::day_prefix(ReportTopic::Dmarc, day)],
            false => slots
                .iter()
                .map(|slot| DueReport::slot_prefix(ReportTopic::Dmarc, day, *slot))
                .collect(),
        };
        let mut sent = 0;
        for prefix in prefixes {
            let found = ROWS.scan(&*self.shared, &prefix, DUE_REPORTS_MAX).await?.rows;
            let subjects = found.into_iter().filter_map(|(key, claim)| {
                let due_report = DueReport::from_key(ReportTopic::Dmarc, day, &key)?;
                Some((due_report, Some(claim)))
            });
            sent += self.process_reports(subjects.collect(), now).await?;
        }
        Ok(sent)
    }

    async fn send_due_tls_reports(
        &self,
        day: UtcDay,
        slots: &[u8],
        now: Timestamp,
    ) -> Result<usize, StoreError> {
        let mut sent = 0;
        for bucket in 0..=u8::MAX {
            let is_emptied = self.empty_buckets.lock().contains(&(day, bucket));
            if is_emptied || !slots.contains(&slot_of_bucket(bucket)) {
                continue;
            }
            let prefix = bucket_prefix(day, bucket);
            let counts = ROWS.scan(&*self.shared, &prefix, DUE_REPORTS_MAX).await?.rows;
            if counts.is_empty() {
                let mut emptied = self.empty_buckets.lock();
                emptied.insert((day, bucket));
                emptied.retain(|(known, _)| known.0 + 7 > day.0);
            }
            let keys = counts.iter().filter_map(|(key, _)| TlsResultsKey::parse(key));
            let domains: BTreeSet<_> = keys.map(|key| key.domain).collect();
            let mut subjects = Vec::new();
            for domain in domains {
                let due_report = DueReport { topic: ReportTopic::Tls, day, domain };
                let lease = ROWS.get(&*self.shared, &due_report.key()).await?;
                subjects.push((due_report, lease));
            }
            sent += self.process_reports(subjects, now).await?;
        }
        Ok(sent)
    }

    /// Processes reports with bounded concurrency. Each report comes with its lease as last read.
    async fn process_reports(
        &self,
        subjects: Vec<(DueReport, Option<Vec<u8>>)>,
        now: Timestamp,
    ) -> Result<usize, StoreError> {
        let reports = subjects.into_iter().map(|(due_report, claim)| async move {
            self.process_report(&due_report, claim, now).await
        });
        stream::iter(reports)
            .buffer_unordered(REPORTS_AT_ONCE)
            .try_fold(0, |all, sent| ready(Ok(all + sent)))
            .await
    }

    /// Sends a report, unless another front end is working on it. Returns the number of recipients.
    async fn process_report(
        &self,
        due_report: &DueReport,
        lease: Option<Vec<u8>>,
        now: Timestamp,
    ) -> Result<usize, StoreError> {
        if !self.acquire_lease(due_report, lease, now).await? {
            return Ok(0);
        }
        let domain = &due_report.domain;
        match self.send_report(due_report, now).await {
            Ok(sent) => return Ok(sent),
            // A domain with broken DNS must not block other domains for days.
            Err(PostponeReason::Dns(error))
                if now >= due_report.day.end_plus(DNS_GIVE_UP_AFTER) =>
            {
                debug!(%domain, %error, "dropping a report: cannot look up its recipients");
                self.delete_counts(due_report).await?;
            }
            // The report is retried when the lease expires.
            Err(error) => debug!(%domain, %error, "report deferred"),
        }
        Ok(0)
    }

    /// Acquires the lease on a due report, unless another front end holds it.
    ///
    /// This is no [`Lease`](mailrook_shared_state::Lease): the row is the work item, and
    /// the time in it also schedules the retry, so it is neither renewed nor released.
    async fn acquire_lease(
        &self,
        due_report: &DueReport,
        seen: Option<Vec<u8>>,
        now: Timestamp,
    ) -> Result<bool, StoreError> {
        match seen.as_deref().map(ReportLease::decode) {
            None | Some(Some(ReportLease::Free)) => {}
            Some(Some(ReportLease::Held { until, .. })) if until <= now => {}
            _ => return Ok(false),
        }
        let taken =
            ReportLease::Held { by: self.sender_id, until: now.saturating_add(LEASE_DURATION) };
        let expires = Some(now.saturating_add(RETENTION));
        let take = ROWS.compare_and_put(&due_report.key(), seen, &taken.encode(), expires);
        Ok(take.apply(&*self.shared).await?.is_written())
    }

    /// Merges all front ends' counts of a domain, sends the report, and deletes the counts.
    async fn send_report(
        &self,
        due_report: &DueReport,
        now: Timestamp,
    ) -> Result<usize, PostponeReason> {
        let prefix = due_report.counts_prefix();
        let counts = ROWS.scan(&*self.shared, &prefix, PAGES_PER_REPORT_MAX);
        let counts = counts.await?.rows.into_iter().map(|(_, value)| value);
        let (counts, domain) = (counts.collect(), due_report.domain.clone());
        let sent = match due_report.topic {
            ReportTopic::Dmarc => {
                let gather = move || {
                    let mut total = DmarcDayTotal::default();
                    decode_readable(counts, &domain, DmarcCounts::decode)
                        .for_each(|page| total.add(page));
                    total
                };
                self.send_dmarc_report(due_report, run_blocking(gather).await?, now).await?
            }
            ReportTopic::Tls => {
                let gather = move || {
                    let mut all = DomainTlsResults::default();
                    decode_readable(counts, &domain, DomainTlsResults::from_stored)
                        .for_each(|one| all.merge(one));
                    all
                };
                self.send_tls_report(due_report, run_blocking(gather).await?, now).await?
            }
        };
        self.delete_counts(due_report).await?;
        Ok(sent)
    }

    async fn send_dmarc_report(
        &self,
        due_report: &DueReport,
        total: DmarcDayTotal,
        now: Timestamp,
    ) -> Result<usize, PostponeReason> {
        let Some((published, rows)) = total.finish() else {
            return Ok(0);
        };
        let to = dmarc::find_recipients(&self.dns, &due_report.domain, &published.reports_to).await;
        if let Some(error) = to.lookup_error
            && now < due_report.day.end_plus(DNS_GIVE_UP_AFTER)
        {
            return Err(error.into());
        }
        let report = DmarcReport {
            settings: self.settings.clone(),
            due_report: due_report.clone(),
            published,
            rows,
        };
        if to.addresses.is_empty() {
            return Ok(0);
        }
        let mail = run_blocking(move || report.to_mail()).await?;
        for address in &to.addresses {
            self.enqueue_mail(&mail, address, now).await?;
        }
        Ok(to.addresses.len())
    }

    async fn send_tls_report(
        &self,
        due_report: &DueReport,
        results: DomainTlsResults,
        now: Timestamp,
    ) -> Result<usize, PostponeReason> {
        let domain = &due_report.domain;
        let wanted = tls::find_report_uris(&self.dns, domain).await?;
        if wanted.is_empty() || results.is_empty() {
            return Ok(0);
        }
        let written = tls::write_report(&self.settings, due_report, results, &wanted);
        let report = match written {
            Ok(report) => report,
            Err(error) => {
                warn!(%domain, error, "cannot generate a TLS report");
                return Ok(0);
            }
        };
        for to in &report.mail_to {
            self.enqueue_mail(&report.mail, to, now).await?;
        }
        let mut sent = report.mail_to.len();
        let file = Bytes::from(report.mail.file.octets);
        let posts = report.post_to.iter().map(|url| {
            // If the report is posted again after a crash, the recipient can deduplicate it by its
            // ID.
            let posted = self.poster.post(url, file.clone());
            posted.map(move |posted| (url, posted))
        });
        for (url, posted) in join_all(posts).await {
            match posted {
                Ok(()) => sent += 1,
                Err(error) => warn!(%domain, url, error, "a TLS report was not accepted"),
            }
        }
        Ok(sent)
    }

    async fn enqueue_mail(
        &self,
        mail: &ReportMail,
        to: &Address,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let signer = self.signer.as_deref();
        let queued = mail.enqueue(&*self.queue, signer, &self.settings, to, now);
        queued.await
    }

    /// Deletes a report's stored counts, and then the entry that marks the report as due.
    async fn delete_counts(&self, due_report: &DueReport) -> Result<(), StoreError> {
        let prefix = due_report.counts_prefix();
        loop {
            let pages = ROWS.scan(&*self.shared, &prefix, BATCH_MAX as u32);
            let pages = pages.await?.rows;
            if pages.is_empty() {
                break;
            }
            let removed = pages.iter().map(|(key, _)| ROWS.delete(key)).collect();
            Change::apply_all(&*self.shared, removed).await?;
        }
        ROWS.delete(&due_report.key()).apply(&*self.shared).await
    }
}

/// Runs a computation on a blocking thread. With attacker-controlled counts it may take seconds.
async fn run_blocking<T: Send + 'static>(
    compute: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StoreError> {
    let computed = tokio::task::spawn_blocking(compute).await;
    computed.map_err(|error| StoreError::Internal(error.to_string()))
}

/// Decodes the counts, skipping and logging any that are unreadable.
fn decode_readable<T>(
    counts: Vec<Vec<u8>>,
    domain: &DnsName,
    read: impl Fn(&[u8]) -> Option<T>,
) -> impl Iterator<Item = T> {
    counts.into_iter().filter_map(move |value| {
        let counts = read(&value);
        if counts.is_none() {
            warn!(%domain, "omitting unreadable counters from a report");
        }
        counts
    })
}
