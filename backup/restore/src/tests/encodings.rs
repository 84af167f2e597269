//! Backups of messages with attachments, in the encodings before and since feature level 14.

use std::collections::BTreeMap;

use mailrook_kv::KeySpace;
use mailrook_store_api::{
    PreparedMessage,
    meta::AccountRecord,
    shard::{BodyChunk, BodyChunkCodec, ShardCommand},
};

use super::TestCluster;
use crate::account_state::AccountState;

/// Message whose attachment is the same for every subject.
pub(super) fn with_attachment(subject: &str) -> Vec<u8> {
    let lines = "YW4gYXR0YWNobWVudCwg\r\n".repeat(300);
    format!("Subject: {subject}\r\nContent-Transfer-Encoding: base64\r\n\r\n{lines}").into_bytes()
}

fn restored_bodies(cluster: &TestCluster, record: &AccountRecord) -> Vec<Vec<u8>> {
    let restored = AccountState::with(cluster, record, |state| {
        let mut bodies = Vec::new();
        for info in state.mailboxes()?.mailboxes {
            for message in state.messages(&info)? {
                state.read_ahead(&[&message])?;
                bodies.push(state.body(&message)?);
            }
        }
        Ok(bodies)
    });
    restored.unwrap()
}

#[test]
fn message_stored_again_in_another_encoding_reuses_no_key() {
    let mut cluster = TestCluster::new();
    let account = cluster.add("a@example.test");
    let raw = with_attachment("twice");
    let message = PreparedMessage::new(&raw).unwrap();
    let split = message.chunks()[0].clone();
    let legacy = BodyChunk { codec: BodyChunkCodec::Raw, bytes: raw.clone() };
    // A repository keeps the first value of each key.
    let mut repository = BTreeMap::new();
    for (uid, chunk) in [(1, legacy), (2, split)] {
        cluster.deliver_chunks(&account, &message, vec![chunk]);
        cluster.back_up();
        for (space, key, value) in cluster.groups[&account.shard].backup.0.pairs() {
            if space == KeySpace::Body {
                assert_eq!(repository.insert(key.to_vec(), value.to_vec()), None);
            }
        }
        assert_eq!(restored_bodies(&cluster, &account).concat(), raw);
        cluster.remove(&account, "INBOX", uid);
        for _ in 0..3 {
            cluster.time_ms += 3_700_000;
            cluster.shard(account.shard, &ShardCommand::Tick);
        }
    }
    assert_eq!(repository.len(), 3, "two chunks and a part");
}

#[test]
fn shared_part_is_restored_for_messages_of_the_snapshot_and_of_the_log() {
    let mut cluster = TestCluster::new();
    let account = cluster.add("a@example.test");
    // Enough for the body records to be loaded in one scan.
    let all: Vec<_> = (0..80).map(|number: u32| with_attachment(&number.to_string())).collect();
    for (number, raw) in all.iter().enumerate() {
        let message = PreparedMessage::new(raw).unwrap();
        cluster.deliver_chunks(&account, &message, message.chunks().to_vec());
        if number == 70 {
            cluster.back_up();
        }
    }
    assert!(restored_bodies(&cluster, &account) == all);
}
