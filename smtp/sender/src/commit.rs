//! Stores job results.

use mailrook_store_api::{JobReportWithDsn, MailQueue, StoreError, shard::JobReportOutcome};
use mailrook_types::ShardId;
use tokio::time::sleep;

use crate::settings::STORE_RETRY_DELAY;

/// Retries until the store has accepted the results, because mail that a remote host has accepted
/// must not be sent again. Storing a result is idempotent.
pub(crate) async fn commit_reports(
    queue: &dyn MailQueue,
    shard: ShardId,
    reports: Vec<JobReportWithDsn>,
) {
    let mut batches = vec![reports];
    while let Some(mut reports) = batches.pop() {
        if reports.is_empty() {
            continue;
        }
        match queue.report_jobs(shard, reports.clone()).await {
            Ok(outcomes) => {
                let mut outcomes = outcomes.into_iter();
                reports.retain(|_| outcomes.next() == Some(JobReportOutcome::BodyMissing));
                if !reports.is_empty() {
                    sleep(STORE_RETRY_DELAY).await;
                }
            }
            // One result in the batch is invalid. The senders in the remaining results must still
            // get their DSNs.
            Err(StoreError::Unacceptable(_)) if reports.len() > 1 => {
                let behind = reports.split_off(reports.len() / 2);
                batches.push(behind);
            }
            Err(StoreError::Unacceptable(what)) => {
                if !reports.iter_mut().any(shrink_reports) {
                    tracing::error!(what, "cannot store the result of a queued message");
                    continue;
                }
                tracing::error!(what, "dropping a DSN or remote replies to fit the store's limits");
            }
            Err(error) => {
                tracing::debug!(%shard, %error, "cannot store delivery results, will retry");
                sleep(STORE_RETRY_DELAY).await;
            }
        }
        batches.push(reports);
    }
}

/// Drops one optional part of a result: first the remote replies, which only administrators read,
/// then the DSN, without which the shard holds the bounced recipients as undeliverable. Returns
/// false if nothing is left to drop.
fn shrink_reports(report: &mut JobReportWithDsn) -> bool {
    let mut had_texts = false;
    for one in std::iter::once(&mut report.report).chain(&mut report.other_reports) {
        had_texts |= !std::mem::take(&mut one.deferred).is_empty();
        for (_, text) in one.undeliverable.iter_mut().chain(&mut one.returned) {
            had_texts |= !std::mem::take(text).is_empty();
        }
    }
    had_texts || report.dsn.take().is_some()
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use mailrook_store_api::{
        OutgoingMessage, PreparedMessage,
        shard::{
            ClaimedDeliveryJob, DeliveryJobReport, JobClaimRequest, NewDeliveryJob,
            limits::LAST_TEXT_MAX,
        },
    };
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::{StoreClientId, Timestamp};

    use super::*;
    use crate::testing::{envelope, recipient};

    const SHARD: ShardId = ShardId(1);

    fn mail(to: &str) -> OutgoingMessage {
        let recipient = recipient(to);
        OutgoingMessage {
            envelope: envelope(),
            message: Arc::new(PreparedMessage::new(to.as_bytes()).unwrap()),
            jobs: vec![NewDeliveryJob {
                destination: recipient.address.domain.clone(),
                recipients: vec![recipient],
                due: None,
                hold: None,
            }],
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_is_not_taken_costs_the_others_nothing() {
        let store = MemoryCluster::new();
        let mut reports = Vec::new();
        for number in 0..5 {
            let request = JobClaimRequest {
                runner: StoreClientId(100),
                lease_ms: 60_000,
                limit: 1,
                per_destination_max: 10,
            };
            let queued = store.enqueue(mail(&format!("u{number}@one.test")), None, Some(request));
            let mut claimed = queued.await.unwrap().claimed.unwrap();
            let ClaimedDeliveryJob { id: job, .. } = claimed.jobs.remove(0);
            let is_odd = number == 3;
            let report = DeliveryJobReport {
                job,
                claim: claimed.claim.unwrap(),
                delivered: Vec::new(),
                failed: if is_odd { Vec::new() } else { vec![0] },
                deferred: match is_odd {
                    true => vec![(0, "x".repeat(LAST_TEXT_MAX + 1))],
                    false => Vec::new(),
                },
                retry_at: Timestamp(0),
                delay_dsn_sent: false,
                dsn: None,
                destination_backoff_until: None,
                undeliverable: Vec::new(),
                returned: Vec::new(),
            };
            reports.push(JobReportWithDsn {
                report,
                dsn: (!is_odd).then(|| mail(&format!("s{number}@else.test"))),
                other_reports: Vec::new(),
            });
        }
        let committing = commit_reports(&store, SHARD, reports);
        tokio::time::timeout(Duration::from_secs(60), committing)
            .await
            .expect("it comes to its end");
        let (jobs, _) = store.list_jobs(SHARD, None, None, 100).await.unwrap();
        let mut left: Vec<String> =
            jobs.iter().map(|job| job.recipients[0].address.to_string()).collect();
        left.sort();
        let told = ["s0", "s1", "s2", "s4"].map(|name| format!("{name}@else.test"));
        assert_eq!(left, [&told[..], &["u3@one.test".to_owned()]].concat());
    }
}
