//! Bytes of kept mail in the log, between nodes and in the tables, as of feature level 16.

use mailrook_types::{
    BlobHash, Flags, Keyword, MailboxId, MessageId, Rights, SystemFlags, Timestamp, Uid,
};

use crate::{
    AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply, AclEntry,
    AclGrantee, AppendBatch, FormerFolder, KeptKind, KeptMessage, MailboxRef, QuotaLimit,
    Retention, RetentionAnswer, RetentionState, ShardAnswer, ShardCommand, ShardReply,
    record::{
        AccountRecord, AccountRetention, FolderNames, IndexRecord, PurgeNote, RemovalRecord,
        RemovedBody,
    },
    retention_call as call,
    testing::*,
};

const RETENTION: Retention =
    Retention { keeps_deleted: true, has_legal_hold: false, excess_bytes: 300 };

fn folder() -> FormerFolder {
    let acl = vec![AclEntry { grantee: AclGrantee::Anyone, rights: Rights::READ }];
    FormerFolder { mailbox: Some(MailboxId(3)), name: name("A"), acl }
}

fn assert_bytes<const N: usize>(encoded: [Vec<u8>; N], golden: [&str; N]) {
    let hex = |bytes: Vec<u8>| -> String { bytes.iter().map(|it| format!("{it:02x}")).collect() };
    assert_eq!(encoded.map(hex), golden);
}

#[test]
fn commands_of_level_16() {
    let op = World::empty().op();
    let command = |operation| {
        ShardCommand::Account(AccountCommand { account: ACCOUNT, op, operation }).encode()
    };
    let create = AccountAdminOperation::create(Vec::new(), QuotaLimit::default(), RETENTION);
    let mailbox = MailboxRef::Kept { folder: name("A"), is_draft: true };
    let encoded = [
        command(AccountOperation::Account(create)),
        command(call::set(RETENTION, 5).request),
        command(call::restore(vec![MessageId(7)], MailboxId(3)).request),
        command(call::end(vec![MessageId(7)]).request),
        command(call::mark_removed(Vec::new()).request),
        AppendBatch { mailbox, messages: Vec::new() }.encode(),
        ShardReply::Account(Ok(AccountOperationReply::Retention(2))).encode(),
    ];
    assert_bytes(
        encoded,
        [
            "0000010201010100030000000100ac02",
            "000001020101011b000100ac0205",
            "000001020101011b01010703",
            "000001020101011b020107",
            "000001020101011b0300",
            "000201410100",
            "0000000c02",
        ],
    );
}

#[test]
fn queries_and_answers_of_level_16() {
    let quota = QuotaLimit::default();
    let state = RetentionState { retention: RETENTION, version: 5, messages: 6, bytes: 7, quota };
    let message = KeptMessage {
        uid: Uid::MIN,
        message: MessageId(7),
        hash: BlobHash([9; 32]),
        size: 100,
        internal_date: Timestamp(2),
        deleted: Timestamp(3),
        flags: Flags::system(SystemFlags::SEEN),
        folder: folder(),
        kind: KeptKind::Removed,
    };
    let encoded = [
        call::state(ACCOUNT).request.encode(),
        call::messages(ACCOUNT, set("2:4"), 10).request.encode(),
        call::removed(ACCOUNT, None).request.encode(),
        ShardAnswer::Retention(RetentionAnswer::State(state)).encode(),
        ShardAnswer::Retention(RetentionAnswer::Messages(vec![message])).encode(),
        ShardAnswer::Retention(RetentionAnswer::Removed(Vec::new())).encode(),
    ];
    assert_bytes(
        encoded,
        [
            "00260100",
            "002601010102040a",
            "0026010200",
            "0028000100ac020506070000",
            "002801010107090909090909090909090909090909090909090909090909090909090909090964040608000103014101010202",
            "00280200",
        ],
    );
}

#[test]
fn records_of_level_16() {
    let kept = AccountRetention {
        retention: RETENTION,
        version: 5,
        messages: 6,
        bytes: 7,
        last_uid: 8,
        has_removals: true,
    };
    let note = PurgeNote {
        folder: folder(),
        is_trash: false,
        is_drafts: true,
        has_legal_hold: false,
        keywords: vec![Keyword::parse("k").unwrap()],
    };
    let entry = IndexRecord {
        modseq: 1,
        system: SystemFlags::SEEN,
        internal_date_ms: 2,
        saved_ms: 3,
        size: 100,
        crlf_growth: 0,
        message: 7,
        keywords: vec![0],
    };
    let removal = RemovalRecord::new(Some(&note), (MailboxId(3), 9), &entry);
    let encoded = [
        AccountRecord { kept, ..AccountRecord::default() }.encode(),
        note.encode(),
        RemovalRecord { uid: Some(8), ..removal }.encode(),
        FolderNames { current: name("B/A"), before_trash: Some(name("A")) }.encode(),
        RemovedBody(9).encode(),
    ];
    assert_bytes(
        encoded,
        [
            "05000001010000000000000000000000000000000000000100ac020506070801",
            "000103014101010200010001016b",
            "00010103014101010201090309030101000801016b0108",
            "0003422f41010141",
            "0009",
        ],
    );
}
