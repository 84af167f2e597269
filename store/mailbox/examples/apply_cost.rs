//! Cost of commands and queries on the in-memory store: `cargo run --release -p mailrook-mailbox
//! --example apply_cost`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a measurement for people")]

use std::time::Instant;

use mailrook_kv::{
    KvStore, KvWriteBatch, MemorySnapshot, MemoryStore, ReadView, StateMachine, WriteOverlay,
};
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, BodyChunk, BodyChunkCodec, BodySource,
    DeduplicationKey, DeliverCommand, DeliverCommandRecipient, DeliveryAckConfirmation, MailboxRef,
    NewMessageBody, QuotaLimit, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
    ShardStateMachine, account_digest, execute_query,
};
use mailrook_types::{
    AccountId, BlobHash, FlagUpdate, Flags, Keyword, MailboxId, MailboxName, ModSeq, OperationId,
    StoreClientId, SystemFlags, Timestamp, Uid, UidSet,
};

const MESSAGES: u32 = 100_000;
/// Number of commands that a group applies in one batch under load.
const BATCH: u32 = 64;
const ACCOUNT: AccountId = AccountId(1);
/// Account whose emails have no index, as below feature level 12.
const OLD_ACCOUNT: AccountId = AccountId(2);
const INBOX: MailboxId = MailboxId(1);

struct Bench {
    store: MemoryStore,
    now: i64,
    n: u64,
}

impl Bench {
    fn op(&mut self) -> OperationId {
        self.n += 1;
        OperationId {
            client: StoreClientId(1),
            sequence: 1,
            number: self.n,
            lowest_unanswered: self.n,
        }
    }

    fn apply(&mut self, commands: Vec<ShardCommand>) -> Vec<ShardReply> {
        let commands: Vec<Vec<u8>> = commands.iter().map(ShardCommand::encode).collect();
        let snapshot = self.store.snapshot();
        let mut view = WriteOverlay::new(&snapshot as &dyn ReadView);
        let mut replies = Vec::new();
        for command in &commands {
            self.now += 1;
            replies.push(ShardStateMachine.apply(&mut view, self.now, command).unwrap().reply);
        }
        let batch: KvWriteBatch = view.into_batch();
        drop(snapshot);
        self.store.write(batch).unwrap();
        replies.iter().map(|reply| ShardReply::decode(reply).unwrap()).collect()
    }

    fn change(&mut self, label: &str, change: AccountOperation) {
        self.change_in(ACCOUNT, label, change);
    }

    fn change_in(&mut self, account: AccountId, label: &str, change: AccountOperation) {
        let op = self.op();
        let command = ShardCommand::Account(AccountCommand { account, op, operation: change });
        let start = Instant::now();
        let reply = self.apply(vec![command]).remove(0);
        assert!(matches!(reply, ShardReply::Account(Ok(_))), "{reply:?}");
        println!("{label}: {:.1} ms", start.elapsed().as_secs_f64() * 1e3);
    }

    /// Delivery of a message, every third of which answers the one before it.
    fn deliver(&mut self, account: AccountId, number: u32) -> ShardCommand {
        let mut detail = vec![1; 600];
        if account == ACCOUNT {
            let first = number - u32::from(number % 3 == 2);
            detail = vec![2, 8 * (number - first + 1) as u8];
            for key in (first..=number).rev() {
                detail.extend_from_slice(&(u64::from(key) << 32).to_le_bytes());
            }
            detail.resize(600, 1);
        }
        let mut hash = [account.0 as u8; 32];
        hash[..4].copy_from_slice(&number.to_le_bytes());
        let key = |number: u32| DeduplicationKey(*blake3::hash(&number.to_le_bytes()).as_bytes());
        let confirmed = number.checked_sub(1).map(|before| DeliveryAckConfirmation {
            account,
            mailbox: INBOX,
            // The first has UID 1.
            uid: Uid::new(before + 1).unwrap_or(Uid::MIN),
            key: key(before),
        });
        ShardCommand::Deliver(DeliverCommand {
            op: self.op(),
            body: NewMessageBody {
                hash: BlobHash(hash),
                size: 4096,
                crlf_growth: 0,
                source: BodySource::Inline(vec![BodyChunk {
                    codec: BodyChunkCodec::Lz4,
                    bytes: vec![7; 2000],
                }]),
                detail,
                signature: vec![2; 256],
            },
            received: Timestamp(self.now),
            key: Some(key(number)),
            recipients: vec![DeliverCommandRecipient {
                account,
                mailbox: None,
                instead_of: None,
                prefix: vec![b'x'; 200],
                flags: Flags::default(),
            }],
            confirmed_acks: confirmed.into_iter().collect(),
        })
    }

    fn ask(&self, label: &str, per: u32, query: ShardQuery) -> ShardAnswer {
        let snapshot: MemorySnapshot = self.store.snapshot();
        let start = Instant::now();
        let told = execute_query(&snapshot, self.now, &query).unwrap();
        let took = start.elapsed().as_secs_f64();
        println!("{label}: {:.2} ms, {:.0} ns each", took * 1e3, took * 1e9 / f64::from(per));
        told
    }
}

fn all() -> UidSet {
    UidSet::from_range(Uid::MIN..=Uid::MAX)
}

fn main() {
    let mut bench = Bench { store: MemoryStore::new(), now: 1_700_000_000_000, n: 0 };
    for account in [ACCOUNT, OLD_ACCOUNT] {
        let create =
            AccountAdminOperation::Create { mailboxes: Vec::new(), quota: QuotaLimit::default() };
        let create = AccountOperation::Account(create);
        bench.change_in(account, "create an account", create);
    }
    deliver_messages(&mut bench);
    run_queries(&mut bench);
    run_operations(&mut bench);
    let start = Instant::now();
    bench.apply(vec![ShardCommand::Tick]);
    println!("a tick with remains to remove: {:.1} ms", start.elapsed().as_secs_f64() * 1e3);
    let start = Instant::now();
    account_digest(&bench.store.snapshot(), ACCOUNT).unwrap();
    println!("digest of the account: {:.0} µs", start.elapsed().as_secs_f64() * 1e6);
}

fn deliver_messages(bench: &mut Bench) {
    let mut seconds = [0.0; 2];
    for batch in 0..MESSAGES / BATCH {
        // In turns, so that other work on the machine delays both.
        for (account, seconds) in [ACCOUNT, OLD_ACCOUNT].into_iter().zip(&mut seconds) {
            let start = Instant::now();
            let commands =
                (0..BATCH).map(|at| bench.deliver(account, batch * BATCH + at)).collect();
            bench.apply(commands);
            *seconds += start.elapsed().as_secs_f64();
        }
    }
    let [new, old] = seconds.map(|seconds| seconds * 1e6 / f64::from(MESSAGES));
    println!("deliver 4 KiB, encoding and writing included: {new:.1} µs each");
    println!("the same without an index of emails: {old:.1} µs each");
}

fn index() -> ShardQuery {
    ShardQuery::Index { account: ACCOUNT, mailbox: INBOX, uids: all(), limit: u32::MAX }
}

fn run_queries(bench: &mut Bench) {
    bench.ask("UIDs", MESSAGES, ShardQuery::Uids { account: ACCOUNT, mailbox: INBOX });
    bench.ask("status", 1, ShardQuery::Status { account: ACCOUNT, mailbox: MailboxRef::Id(INBOX) });
    bench.ask("index, FETCH 1:* (UID FLAGS)", MESSAGES, index());
    bench.ask(
        "index, nothing changed",
        1,
        ShardQuery::Changes {
            account: ACCOUNT,
            mailbox: INBOX,
            since: ModSeq(u64::from(MESSAGES) * 2),
            uids: None,
            after: None,
            limit: u32::MAX,
        },
    );
    bench.ask(
        "signatures of 10,000",
        10_000,
        ShardQuery::Signatures { account: ACCOUNT, mailbox: INBOX, uids: all(), limit: 10_000 },
    );
}

fn run_operations(bench: &mut Bench) {
    let store = |update, system, keywords: &[&str]| AccountOperation::StoreFlags {
        mailbox: INBOX,
        uids: all(),
        unchanged_since: None,
        update,
        flags: Flags {
            system,
            keywords: keywords.iter().map(|word| Keyword::parse(word).unwrap()).collect(),
        },
    };
    bench.change(
        "STORE 1:* +FLAGS (\\Seen), each delivered alone",
        store(FlagUpdate::Add, SystemFlags::SEEN, &[]),
    );
    bench.change("STORE 1:* +FLAGS (Work)", store(FlagUpdate::Add, SystemFlags::NONE, &["Work"]));
    bench.ask("index with a keyword", MESSAGES, index());
    let one = AccountOperation::StoreFlags {
        mailbox: INBOX,
        uids: UidSet::from_range(Uid::MIN..=Uid::MIN),
        unchanged_since: None,
        update: FlagUpdate::Add,
        flags: Flags::system(SystemFlags::FLAGGED),
    };
    bench.change("STORE of one message", one);
    let archive = MailboxName::parse("Archive").unwrap();
    let new = mailrook_mailbox::NewMailbox {
        name: archive.clone(),
        special_use: None,
        subscribed: false,
    };
    bench.change("CREATE", AccountOperation::CreateMailbox(new));
    let to = MailboxRef::Name(archive.clone());
    bench.change(
        "COPY of all",
        AccountOperation::Copy { mailbox: INBOX, uids: all(), to, remove_originals: false },
    );
    bench.change("DELETE of a full mailbox", AccountOperation::DeleteMailbox(archive));
    bench.change("STORE 1:* +FLAGS (\\Deleted)", store(FlagUpdate::Add, SystemFlags::DELETED, &[]));
    bench.change("EXPUNGE of all", AccountOperation::Expunge { mailbox: INBOX, uids: None });
}
