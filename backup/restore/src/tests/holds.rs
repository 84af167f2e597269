//! Holds on the queued mail of a restored cluster.

use std::time::Duration;

use mailrook_store_api::{
    OutgoingMessage,
    shard::{
        EnqueueCommand, HoldOwner, HoldReason, JobHold, NewDeliveryJob, QueueCommand,
        TransportRequirements,
    },
};
use mailrook_types::Feature;

use super::*;
use crate::{
    cluster_import::records_hold_reasons, command::cluster::held_text, offline_commands::list_jobs,
};

/// Restores a queue with one waiting job and one that a domain's rule holds. Returns the reasons of
/// their holds, and the text that the command prints.
fn restore_queue(level: u32) -> (Vec<Option<HoldReason>>, String) {
    let mut cluster = TestCluster::new();
    cluster.meta(MetaCommand::RaiseFeatureLevel { to: level });
    for (to, is_held) in [("waiting@remote.test", false), ("held@example.test", true)] {
        let body = PreparedMessage::new(b"Subject: s\r\n\r\n").unwrap();
        let source = BodySource::Inline(body.chunks().to_vec());
        let (to, needs) = (Address::parse(to).unwrap(), TransportRequirements::default());
        let (now, lifetime) = (Timestamp(cluster.time_ms), Duration::from_secs(3600));
        let mut mail = OutgoingMessage::new_dsn(to, body.into(), needs, "id", now, lifetime);
        mail.jobs[0].due = is_held.then_some(NewDeliveryJob::ON_HOLD);
        mail.jobs[0].hold = (is_held && level >= Feature::Custody.level()).then(|| JobHold {
            reason: HoldReason::Rule,
            owner: HoldOwner::Domain(Domain::parse("example.test").unwrap()),
            detail: "phishing".to_owned(),
            since: now,
        });
        let command = QueueCommand::Enqueue(Box::new(EnqueueCommand {
            op: cluster.op(),
            message: mail.to_new_queued_message(source),
            key: None,
            transmission_id: 0,
            claim: None,
        }));
        cluster.shard(ONE, &ShardCommand::Queue(command));
    }
    cluster.back_up();

    let dir = tempfile::tempdir().unwrap();
    let folder = import_folder(&dir.path().join("store"));
    let import = DataDirImport::open(&folder, &cluster.shards(), "").unwrap();
    import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    let shard = import.group(ONE).unwrap();
    let jobs = shard.read(|view| list_jobs(view, 0)).unwrap().unwrap();
    let reasons = jobs.into_iter().map(|job| job.hold.map(|of| of.reason));
    let (held, count) = held_jobs(&import, 10).unwrap();
    let text = held_text(&held, count, records_hold_reasons(&import).unwrap());
    (reasons.collect(), text)
}

#[test]
fn hint_after_a_restore_selects_only_the_restores_holds() {
    let (reasons, text) = restore_queue(Feature::Custody.level());
    assert_eq!(reasons, [HoldReason::Restore, HoldReason::Rule].map(Some));
    assert!(text.contains("queue release --reason restore"), "{text}");
    assert!(text.contains("waiting@") && !text.contains("held@"), "{text}");
}

#[test]
fn restore_below_level_14_records_no_reason_and_warns() {
    let (reasons, text) = restore_queue(Feature::Custody.level() - 1);
    assert_eq!(reasons, [None, None]);
    assert!(text.contains("queue release --state held"), "{text}");
    assert!(text.contains("also select mail that a rule"), "{text}");
}
