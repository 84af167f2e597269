//! Steps that the filter, Sieve and the session add to a message's trace.

use std::sync::Arc;

use mailrook_dns::resolve::RecordData;
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_trace::{Recorder, TraceQuery, search};

use super::{
    failures::with_list,
    hooks::milter,
    rig::{GOOD, ODD, Rig},
};

const MESSAGE: &str =
    "From: a@good.test\nDate: Fri, 18 Dec 2026 12:00:00 +0000\nSubject: x\n\ntext";

/// Steps of the messages that a term finds, one per line.
async fn steps(rig: &Rig, term: &str) -> String {
    let query = TraceQuery { terms: vec![term.to_owned()], limit: 10, ..TraceQuery::default() };
    let found = search(&rig.twin, &query).await.unwrap();
    let events = found.messages.iter().flat_map(|message| &message.events);
    let steps = events.flat_map(|(_, event)| &event.steps);
    let lines = steps.map(|step| format!("{}: {}", step.topic, step.text));
    lines.collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn trace_has_checks_score_sieve_greylisting_and_refused_clients() {
    let mut rig = Rig::new().await;
    let twin = Arc::new(rig.twin.clone());
    let recorder = Recorder::start("mx", twin.clone(), twin.clone());
    rig.tracer = recorder.tracer();
    let scripts = SieveStore::new(twin.clone(), twin, SieveConfig::default());
    let script = b"discard; stop;";
    scripts.put_shared(None, "before", script).await.unwrap();
    let front = rig.front();
    front.send(GOOD, "a@good.test", MESSAGE).await;
    front.send(ODD, "a@nobody.test", MESSAGE).await;
    let listed = RecordData::A([127, 0, 0, 2].into());
    rig.dns.add("9.2.0.192.bl.test", listed);
    rig.front_with(with_list).knock("192.0.2.9:1234").await;
    recorder.stop().await;

    let accepted = steps(&rig, "192.0.2.7").await;
    for step in [
        "checks: ",
        "spf=pass",
        "filter: accepted: score=0.0 required=5.0 tests=none",
        "sieve: discard",
        "discarded: by the Sieve script \"site/before\"",
        "accepted: 250 ",
    ] {
        assert!(accepted.contains(step), "no {step} in {accepted}");
    }
    assert!(!accepted.contains("stored: "), "{accepted}");
    let greylisted = steps(&rig, "a@nobody.test").await;
    for step in ["filter: greylisted: score=", "deferred: 451 4.7.1 greylisted"] {
        assert!(greylisted.contains(step), "no {step} in {greylisted}");
    }
    assert_eq!(
        steps(&rig, "192.0.2.9").await,
        "rejected: at connect: 554 5.7.1 192.0.2.9 is listed at bl.test"
    );
}

#[tokio::test]
async fn trace_names_the_milter_that_discards_a_copy() {
    let discards = milter(&[(b'd', b"")]).await;
    let removes = milter(&[(b'-', b"<user@example.test>\0"), (b'c', b"")]).await;
    for hook in [discards, removes] {
        let mut rig = Rig::new().await;
        let twin = Arc::new(rig.twin.clone());
        let recorder = Recorder::start("mx", twin.clone(), twin);
        rig.tracer = recorder.tracer();
        let front = rig.front_hooked(vec![hook], |_| {});
        let reply = front.send(GOOD, "a@good.test", MESSAGE).await;
        assert!(reply.starts_with("250"), "{reply}");
        recorder.stop().await;
        let steps = steps(&rig, "a@good.test").await;
        assert!(steps.contains("discarded: by filter guard"), "{steps}");
    }
}
