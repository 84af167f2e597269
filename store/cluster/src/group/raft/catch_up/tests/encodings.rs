//! Catch-up of a real shard whose message was deleted, and stored again in another encoding.

use mailrook_kv::{KeySpace, KvStore, ReadView, StateMachine, WriteOverlay};
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, AppendBatch, BodyChunk,
    BodyChunkCodec, BodySource, MailboxRef, NewMessage, NewMessageBody, PART_KEYS, QuotaLimit,
    ShardCommand, ShardReply, ShardStateMachine, SplitChunk,
};
use mailrook_types::{
    AccountId, BlobHash, Flags, MailboxName, OperationId, StoreClientId, Timestamp,
};

use super::{Pairs, attempt, pairs_of, store_of};

/// State of a shard with one message, whose hash is always the same.
fn shard_with(codec: BodyChunkCodec, bytes: Vec<u8>) -> Pairs {
    let create =
        AccountAdminOperation::Create { mailboxes: Vec::new(), quota: QuotaLimit::default() };
    let message = NewMessage {
        body: NewMessageBody {
            hash: BlobHash([1; 32]),
            size: 100,
            crlf_growth: 0,
            source: BodySource::Inline(vec![BodyChunk { codec, bytes }]),
            detail: vec![0],
            signature: vec![0],
        },
        prefix: Vec::new(),
        internal_date: Timestamp(5),
        flags: Flags::default(),
    };
    let append =
        AppendBatch { mailbox: MailboxRef::Name(MailboxName::inbox()), messages: vec![message] };
    let shard = store_of(&Pairs::new());
    let snapshot = shard.store.snapshot();
    let mut view = WriteOverlay::new(&snapshot as &dyn ReadView);
    for (number, operation) in
        [(1, AccountOperation::Account(create)), (2, AccountOperation::Append(append))]
    {
        let op = OperationId {
            client: StoreClientId(1),
            sequence: 1,
            number,
            lowest_unanswered: number,
        };
        let command =
            ShardCommand::Account(AccountCommand { account: AccountId(1), op, operation });
        let applied = ShardStateMachine.apply(&mut view, 1_000, &command.encode());
        let reply = ShardReply::decode(&applied.unwrap().reply).unwrap();
        assert!(matches!(reply, ShardReply::Account(Ok(_))), "{reply:?}");
    }
    shard.store.write(view.into_batch()).unwrap();
    pairs_of(&shard)
}

#[tokio::test]
async fn replica_takes_over_the_encoding_and_the_parts_of_the_leader() {
    let split = |own: &str| {
        let chunk = SplitChunk {
            base64_len: 50,
            layout: b"text",
            parts: vec![b"logo".as_slice(), own.as_bytes()],
        };
        shard_with(BodyChunkCodec::Split, chunk.encode())
    };
    let states = [
        shard_with(BodyChunkCodec::Lz4, vec![1]),
        shard_with(BodyChunkCodec::Zstd, vec![2]),
        shard_with(BodyChunkCodec::Zstd, vec![3]),
        split("one"),
        split("two"),
    ];
    for old in &states {
        for new in &states {
            let (leader, replica) = (store_of(new), store_of(old));
            attempt(&leader, &replica, ShardStateMachine.body_key_decoder(), usize::MAX).await;
            assert_eq!(pairs_of(&replica), *new);
        }
    }
}

#[tokio::test]
async fn replica_keeps_a_part_that_the_leader_has_lost() {
    let [old, new] = [1, 2].map(|references: usize| {
        let chunk = SplitChunk {
            base64_len: 50,
            layout: b"text",
            parts: vec![b"logo".as_slice(); references],
        };
        shard_with(BodyChunkCodec::Split, chunk.encode())
    });
    let mut damaged = new.clone();
    damaged.retain(|(space, key), _| *space != KeySpace::Body || !key.starts_with(PART_KEYS));
    let (leader, replica) = (store_of(&damaged), store_of(&old));
    attempt(&leader, &replica, ShardStateMachine.body_key_decoder(), usize::MAX).await;
    assert_eq!(pairs_of(&replica), new);
}
