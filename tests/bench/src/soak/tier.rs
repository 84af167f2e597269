//! The soak test's cold tier: its outages, and the only failures that they excuse.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use mailrook_tests::cluster::{Bucket, Cluster};
use serde_json::Value;

use super::run::Run;
use super::{admin, backups, ensure};
use crate::cold::sum_of_counter;

const SETTINGS: &str = "after = \"30s\"\ndelete_after = \"30s\"\n";
/// Shortest outage: twice the timeout of a client's read.
const OUTAGE: Duration = Duration::from_secs(30);
/// Time for an outage to fail a read and appear in `status`, and later to leave it.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(120);
/// Words of a temporary failure in IMAP, POP3 and JMAP, and of a close within a line.
const TEMPORARY: [&str; 4] =
    ["NO [UNAVAILABLE]", "-ERR [SYS/TEMP]", ": 503 ", "stream ended within a line"];

pub(super) struct Tier {
    pub bucket: Arc<Bucket>,
    is_down: AtomicBool,
    failed_reads: AtomicUsize,
}

/// A read of a whole message that has begun.
pub(super) struct Read<'a> {
    /// `None` unless the message has parts that may be cold.
    tier: Option<&'a Tier>,
    began_in_outage: bool,
}

impl Tier {
    pub fn start() -> io::Result<Self> {
        Ok(Self {
            bucket: Arc::new(Bucket::start()?),
            is_down: AtomicBool::new(false),
            failed_reads: AtomicUsize::new(0),
        })
    }

    /// The nodes' `[cold]` section.
    pub fn settings(&self) -> String {
        self.bucket.settings() + SETTINGS
    }

    /// Backs up the initial mail, and waits until its parts begin to move.
    pub fn await_first_move(run: &Run, cluster: &Cluster) -> io::Result<String> {
        // The first request may join a snapshot that is running.
        backups::create(run, cluster)?;
        backups::create(run, cluster)?;
        run.poll(run.options.timeout, || status(run, cluster).map(|status| status.to_string()))
    }

    /// Checks that parts have moved and were read, and that every pack is accounted for.
    pub fn audit(&self, run: &Run, cluster: &Cluster) -> io::Result<String> {
        let status = run.poll(NOTICE_TIMEOUT, || {
            let status = status(run, cluster)?;
            ensure(status["lost_packs"] == 0 && status["unknown_packs"] == 0, &status)?;
            Ok(status)
        })?;
        let requests = sum_of_counter(cluster, "mailrook_cold_read_requests_total")?;
        let megabytes = sum_of_counter(cluster, "mailrook_cold_read_bytes_total")? / 1e6;
        let failed = self.failed_reads.load(Ordering::SeqCst);
        let text = format!(
            "clients read {megabytes:.0} MB in {requests} requests, {failed} reads failed in outages; {status}"
        );
        ensure(requests > 0.0 && megabytes > 0.0 && failed > 0, &text)?;
        Ok(text)
    }
}

impl<'a> Read<'a> {
    /// Begins a read. With a tier, `content_type` must fetch that field of the message, which no
    /// outage may prevent.
    pub fn begin(
        run: &'a Run,
        content_type: impl FnOnce() -> io::Result<String>,
    ) -> io::Result<Self> {
        let mut tier = run.tier.as_ref();
        if tier.is_some() {
            // The generated mail has non-text parts only in these.
            let text = content_type()?;
            tier = tier
                .filter(|_| text.contains("multipart/mixed") || text.contains("multipart/related"));
        }
        let began_in_outage = tier.is_some_and(|tier| tier.is_down.load(Ordering::SeqCst));
        Ok(Self { tier, began_in_outage })
    }

    /// Returns `None` in place of a failure that an outage excuses.
    pub fn finish<T>(self, outcome: io::Result<T>) -> io::Result<Option<T>> {
        match (outcome, self.tier) {
            (Err(error), Some(tier))
                if is_temporary(&error)
                    && (self.began_in_outage || tier.is_down.load(Ordering::SeqCst)) =>
            {
                tier.failed_reads.fetch_add(1, Ordering::SeqCst);
                Ok(None)
            }
            (outcome, _) => outcome.map(Some),
        }
    }
}

/// Breaks the bucket with `fault` until reads have failed and `status` has said so.
pub(super) fn outage(
    run: &Run,
    cluster: &Cluster,
    fault: fn(&Bucket) -> io::Result<()>,
) -> io::Result<String> {
    let tier = run.tier.as_ref().ok_or_else(|| io::Error::other("there is no cold tier"))?;
    let (before, begun) = (tier.failed_reads.load(Ordering::SeqCst), Instant::now());
    let failed = || tier.failed_reads.load(Ordering::SeqCst) - before;
    let reports = || -> io::Result<Vec<String>> {
        let problems = admin::problems(cluster)?.into_values();
        Ok(problems.filter(|problem| problem.contains("cold tier")).collect())
    };
    tier.is_down.store(true, Ordering::SeqCst);
    let noticed = fault(&tier.bucket).and_then(|()| {
        thread::sleep(OUTAGE);
        run.poll(NOTICE_TIMEOUT, || {
            ensure(failed() > 0, "no read failed")?;
            ensure(!reports()?.is_empty(), "the status reports no outage")
        })
    });
    let resumed = tier.bucket.resume();
    let seconds = begun.elapsed().as_secs();
    // Requests that were sent during the outage may still time out.
    let cleared = run.poll(NOTICE_TIMEOUT, || {
        let reports = reports()?;
        ensure(reports.is_empty(), format!("after the outage: {reports:?}"))
    });
    tier.is_down.store(false, Ordering::SeqCst);
    noticed.and(resumed).and(cleared)?;
    Ok(format!("down for {seconds} s, {} reads of attachments failed temporarily", failed()))
}

/// Returns `cold status` if it is complete and has cold parts.
fn status(run: &Run, cluster: &Cluster) -> io::Result<Value> {
    let status = admin::ask(run, cluster.member(0), &["cold", "status"])?;
    ensure(status["is_complete"] == true && status["cold_bytes"].as_u64() > Some(0), &status)?;
    Ok(status)
}

/// A server that has begun to send a message can only close the connection. A client's timeout is
/// not temporary.
fn is_temporary(error: &io::Error) -> bool {
    let text = error.to_string();
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
        || TEMPORARY.iter().any(|words| text.contains(words))
}
