//! Records that are stored or sent between nodes: any bytes are refused or read, and a record that
//! was read is written so that it reads as the same.

use std::fmt::Debug;

use mailrook_kv::RecordError;
use mailrook_store_api::{
    ParsedMessageDetail, PreparedMessage,
    meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply, NewAccount},
    shard::{
        AccountAdminOperation, AccountCommand, AccountOperation, AnnotationUpdate, AppendBatch,
        BodySource, ColdCommand, JobEdit, JobSelection, MailboxChangeCursor, MailboxRef,
        MaildropLockAction, MaildropLockCommand, MaildropLockHolder, NewMailbox, NewMessage,
        PackId, PackedPart, PartKey, QueueCommand, QuotaLimit, RecalledPart, Retention,
        RetentionOperation, RetentionQuery, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
    },
};
use mailrook_types::{
    AccountId, Address, DeliveryJobId, Domain, Flags, MailboxId, MailboxName, ModSeq, OperationId,
    QueuedMessageId, ShardId, StoreClientId, SystemFlags, Timestamp, Uid, UidSet,
};

use crate::Target;

pub(crate) const STORED_RECORDS: Target = Target {
    name: "stored_records",
    run: stored_records,
    seeds,
    dictionary: &[
        b"\0",
        b"\x01",
        b"\x02",
        b"\xff\xff\xff\xff\x0f",
        b"\x80\x80\x80\x80\x08",
        b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        b"\x05INBOX",
        b"\x10a@b.example.test",
        b"\x08text/abc",
        b"\x01\x01\x01",
    ],
    len_max: 4_000,
    rounds: 300_000,
};

/// Reads every versioned format.
///
/// # Panics
/// If a record is read that its format would not write.
pub fn stored_records(input: &[u8]) {
    check(input, ShardCommand::decode, ShardCommand::encode);
    check(input, ShardReply::decode, ShardReply::encode);
    check(input, ShardQuery::decode, ShardQuery::encode);
    check(input, ShardAnswer::decode, ShardAnswer::encode);
    check(input, MetaCommand::decode, MetaCommand::encode);
    check(input, MetaReply::decode, MetaReply::encode);
    check(input, MetaQuery::decode, MetaQuery::encode);
    check(input, MetaAnswer::decode, MetaAnswer::encode);
    check(input, ParsedMessageDetail::decode, ParsedMessageDetail::encode);
}

fn check<T: Debug + PartialEq>(
    input: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, RecordError>,
    encode: impl Fn(&T) -> Vec<u8>,
) {
    let Ok(record) = decode(input) else { return };
    let written = encode(&record);
    assert_eq!(decode(&written).as_ref(), Ok(&record));
    // Numbers have longer encodings, and names are normalised, but a record grows no further.
    assert!(written.len() <= 4 * input.len() + 64);
}

pub(crate) fn op(n: u64) -> OperationId {
    OperationId { client: StoreClientId(1), sequence: 1, number: n, lowest_unanswered: n }
}

/// A record of every format.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let message = PreparedMessage::new(b"Subject: x\r\nTo: a@b.test\r\n\r\nhello\r\n");
    let message = message.expect("it is small");
    let body = message.to_new_body(BodySource::Inline(message.chunks().to_vec()));
    let new_message = NewMessage {
        body: body.clone(),
        prefix: b"Received: x\r\n".to_vec(),
        internal_date: Timestamp(1),
        flags: Flags::system(SystemFlags::SEEN),
    };
    let account = |n, change| {
        let account = AccountId(1);
        ShardCommand::Account(AccountCommand { account, op: op(n), operation: change }).encode()
    };
    let holder = MaildropLockHolder { client: StoreClientId(1), session: 1 };
    let inbox = || MailboxRef::Name(MailboxName::inbox());
    let uids = UidSet::from_range(Uid::MIN..=Uid::MIN);
    let domain = Domain::parse("example.test").expect("a domain");
    let address = Address::parse("user@example.test").expect("an address");
    let pack = PackId { cluster: 1, shard: ShardId(1), number: 1 };
    let cold = |command| ShardCommand::Cold(command).encode();
    let key = PartKey([2; 32]);
    let parts = vec![PackedPart { digest: [1; 32], written_ms: 1, from: None, offset: 9, key }];
    vec![
        account(
            1,
            AccountOperation::Account(AccountAdminOperation::Create {
                mailboxes: vec![NewMailbox {
                    name: MailboxName::inbox(),
                    special_use: None,
                    subscribed: true,
                }],
                quota: QuotaLimit::default(),
            }),
        ),
        account(
            2,
            AccountOperation::Append(AppendBatch { mailbox: inbox(), messages: vec![new_message] }),
        ),
        account(
            3,
            AccountOperation::Copy {
                mailbox: MailboxId(1),
                uids: uids.clone(),
                to: inbox(),
                remove_originals: true,
            },
        ),
        account(4, AccountOperation::Expunge { mailbox: MailboxId(1), uids: Some(uids.clone()) }),
        ShardCommand::MaildropLock(MaildropLockCommand {
            account: AccountId(1),
            holder,
            step: MaildropLockAction::Take { lease_ms: 30_000 },
        })
        .encode(),
        account(
            5,
            AccountOperation::CloseMaildrop { holder, mailbox: MailboxId(1), uids: uids.clone() },
        ),
        account(
            6,
            AccountOperation::Annotate {
                mailbox: MailboxId(1),
                annotations: vec![AnnotationUpdate {
                    entry: "/private/comment".to_owned(),
                    value: Some(b"x".to_vec()),
                }],
            },
        ),
        account(
            7,
            AccountOperation::Retention(RetentionOperation::Set {
                retention: Retention { keeps_deleted: true, has_legal_hold: true, excess_bytes: 1 },
                version: 0,
            }),
        ),
        ShardQuery::Retention {
            account: AccountId(1),
            query: RetentionQuery::Messages { uids: uids.clone(), limit: 100 },
        }
        .encode(),
        cold(ColdCommand::Begin(pack)),
        cold(ColdCommand::Commit { pack, len: 99, parts }),
        cold(ColdCommand::SetLost { pack, is_lost: true }),
        cold(ColdCommand::Recall(vec![RecalledPart(b"part".to_vec())])),
        cold(ColdCommand::Retire(pack)),
        cold(ColdCommand::Forget(pack)),
        ShardCommand::Tick.encode(),
        ShardCommand::SkipNumbers.encode(),
        ShardCommand::FreeBodies(Some(Timestamp(5))).encode(),
        ShardCommand::RenewUidValidity { account: AccountId(1), mailbox: MailboxId(1) }.encode(),
        ShardCommand::Queue(QueueCommand::Edit {
            jobs: vec![JobSelection {
                job: DeliveryJobId { message: QueuedMessageId(1), number: 0 },
                recipients: Some(vec![address.clone()]),
            }],
            edit: Box::new(JobEdit::Release),
        })
        .encode(),
        ShardQuery::BodyRange { hash: message.hash(), range: 1..9 }.encode(),
        ShardQuery::Changes {
            account: AccountId(1),
            mailbox: MailboxId(1),
            since: ModSeq(1),
            uids: Some(uids),
            after: Some(MailboxChangeCursor { modseq: ModSeq(2), block: 0 }),
            limit: 100,
        }
        .encode(),
        MetaCommand::AddDomain(domain).encode(),
        MetaCommand::AddAccount(NewAccount {
            address: address.clone(),
            credential: None,
            quota_storage_bytes: Some(5),
            quota_messages: None,
        })
        .encode(),
        MetaQuery::Resolve(address).encode(),
        body.detail,
    ]
}
