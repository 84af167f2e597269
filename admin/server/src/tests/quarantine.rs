//! Journal reports of mail that a hook quarantines.

use std::time::Duration;

use mailrook_admin_api::QueuedMessageName;
use mailrook_store_api::{
    MailQueue,
    shard::{HoldOwner, HoldReason, JobHold, NewDeliveryJob},
};
use mailrook_types::{ShardId, Timestamp};

use super::{
    lifecycle::{done, held_for_bob, server_with_users},
    *,
};

const HOOK: &str = "hook scanner";

async fn journaling_server() -> Server {
    let server = server_with_users().await;
    let add = json!({"command": "journal", "operation": "add", "to": "bob@a.test"});
    done(&server, add).await;
    server
}

/// Queues a held job, which is a report if its log ID says so.
async fn hold(server: &Server, log_id: &str, detail: &str) -> (ShardId, String) {
    let days = if log_id.ends_with("-j") { 36_500 } else { 1 };
    let mut mail = held_for_bob(server, Duration::from_secs(days * 86_400)).await;
    mail.envelope.log_id = log_id.to_owned();
    mail.jobs[0].due = Some(NewDeliveryJob::ON_HOLD);
    mail.jobs[0].hold = Some(JobHold {
        reason: HoldReason::Rule,
        owner: HoldOwner::Site,
        detail: detail.to_owned(),
        since: Timestamp(1),
    });
    let queued = server.twin.enqueue(mail, None, None).await.unwrap();
    let (shard, id) = (queued.shard, queued.message.unwrap());
    (shard, format!("{}.0", QueuedMessageName { shard, id }))
}

#[tokio::test]
async fn report_is_released_with_the_first_copy_and_deleted_with_the_last() {
    // Each step has an action, the index of its job, and the queued and held jobs that remain.
    for steps in [
        [("release", 0, 4, 2), ("delete", 1, 3, 1)],
        [("delete", 0, 3, 3), ("delete", 1, 1, 1)],
        [("delete", 2, 4, 4), ("delete", 3, 3, 3)],
    ] {
        let server = journaling_server().await;
        let mut jobs = Vec::new();
        for log_id in ["a", "a", "a-j", "orphan-j"] {
            jobs.push(hold(&server, log_id, HOOK).await);
        }
        for (change, at, queued, held) in steps {
            let (shard, job) = &jobs[at];
            let request = json!({"command": "queue-change", "jobs": [job], "change": change});
            done(&server, request).await;
            let (left, _) = server.twin.list_jobs(*shard, None, None, 10).await.unwrap();
            let holds = left.iter().filter(|job| job.hold.is_some()).count();
            assert_eq!((left.len(), holds), (queued, held), "{steps:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn quarantined_reports_neither_raise_nor_hide_a_backlog() {
    let server = journaling_server().await;
    for _ in 0..201 {
        hold(&server, "a-j", HOOK).await;
    }
    hold(&server, "b-j", "another hold").await;
    let backlog = crate::journal_backlog(&server.twin, &server.twin).await;
    assert_eq!(Vec::from_iter(backlog.iter().map(|of| of.reports)), [1]);
}
