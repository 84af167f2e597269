//! Extraction of messages with cold parts.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use mailrook_store_api::{LocalWordIndex, WordReply, WordRequest};
use mailrook_types::{BlobHash, MessageId, NodeId};
use tokio::time::{Instant, sleep};

use super::{
    jobs::start_jobs,
    rig::{ACCOUNT, Rig, message},
};

const MINUTE: Duration = Duration::from_secs(60);

/// IDs of the old messages.
const DOCUMENT: MessageId = MessageId(1);
const IMAGE: MessageId = MessageId(2);

/// Returns a replica with a cold document that says "needle", and a cold image.
async fn replica(node: u64, was_extracted: bool) -> Rig {
    let mut rig = Rig::new().await;
    rig.host.node.store(node, Relaxed);
    for (id, start) in [(DOCUMENT, "RE9DIG5lZWRsZSAg"), (IMAGE, "QUJDQUJDQUJDQUJD")] {
        let spaces = format!("{}\r\n", "ICAg".repeat(19)).repeat(60);
        let raw = format!(
            "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nhay\r\n--b\r\n\
             Content-Type: application/pdf\r\nContent-Transfer-Encoding: base64\r\n\r\n\
             {start}{}\r\n{spaces}--b--\r\n",
            "ICAg".repeat(15)
        );
        assert_eq!(rig.append(&raw), id);
    }
    if was_extracted {
        rig.settle().await;
    }
    rig.move_to_tier();
    rig
}

fn link(from: &Rig, to: &Rig, is_up: bool) {
    let node = NodeId(to.host.node.load(Relaxed));
    from.host.peers.lock().insert(node, is_up.then(|| to.index.clone()));
}

async fn is_complete(rig: &Rig) -> bool {
    let found = rig.find("needle", false).await;
    found.decide(0, DOCUMENT) == Some(true) && !found.awaits_extraction(IMAGE) && found.backlog == 0
}

#[tokio::test(start_paused = true)]
async fn new_replica_waits_for_the_text_of_another_and_downloads_nothing() {
    let (new, old) = (replica(1, false).await, replica(2, true).await);
    start_jobs(&new);
    for is_up in [false, true] {
        link(&new, &old, is_up);
        sleep(MINUTE * 3).await;
        assert_eq!(is_complete(&new).await, is_up);
    }
    assert_eq!(new.host.downloads.load(Relaxed), 0);
    assert_eq!(new.index.status().backlog, 0);
}

#[tokio::test(start_paused = true)]
async fn text_of_another_body_is_not_supplied() {
    let rig = replica(1, true).await;
    let request = WordRequest::Extracted(vec![(DOCUMENT, BlobHash([0; 32]))]);
    let reply = rig.index.answer(rig.key().0, ACCOUNT, request).await;
    assert_eq!(reply, Some(WordReply::Extracted(vec![None])));
}

#[tokio::test(start_paused = true)]
async fn only_the_first_replica_that_extracts_downloads() {
    let rigs = [replica(1, false).await, replica(2, false).await, replica(3, false).await];
    rigs[0].host.skips_documents.store(true, Relaxed);
    for (from, to) in [(1, 0), (1, 2), (2, 0), (2, 1)] {
        link(&rigs[from], &rigs[to], true);
    }
    // The last replica is ready first.
    for rig in rigs.iter().rev() {
        start_jobs(rig);
        sleep(MINUTE).await;
    }
    assert!(is_complete(&rigs[1]).await && is_complete(&rigs[2]).await);
    assert_eq!(rigs.map(|rig| rig.host.downloads.load(Relaxed) > 0), [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn hung_tier_postpones_only_the_old_documents() {
    let mut rig = replica(1, false).await;
    rig.host.is_tier_hung.store(true, Relaxed);
    start_jobs(&rig);
    sleep(MINUTE).await;
    let (new, started) = (rig.append(&message("straw", Some("thread"))), Instant::now());
    let found = rig.find("hay thread", true).await;
    assert_eq!(started.elapsed(), Duration::ZERO);
    assert_eq!([found.decide(0, DOCUMENT), found.decide(1, new)], [Some(true); 2]);
    assert!(found.awaits_extraction(DOCUMENT));
    rig.host.is_tier_hung.store(false, Relaxed);
    sleep(MINUTE * 25).await;
    assert!(is_complete(&rig).await);
    assert_eq!(rig.index.status().failure, None);
}
