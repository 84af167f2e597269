//! Stores that fail once, at any call: SEARCH reports it instead of finding less, POP3 instead of
//! cutting a message, and changes by IMAP commands are still reported. Also a store in which
//! another session makes a change between two calls, and one that counts what is read.

use std::sync::{
    Arc,
    atomic::{AtomicI64, AtomicUsize, Ordering},
};

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use mailrook_search_text::Keyword;
use mailrook_store_api::{
    AccountWatch, AppendRequest, AttachmentTexts, DeliveryRequest, MaildropLockOutcome, Mailstore,
    MessageLocation, OperationTracker, Readback, RestoreRequest, SearchIndex, StoreError,
    StoreFuture, WordMatches,
    budget::MemoryPool,
    shard::{
        AccountOperation, AccountOperationReply, AppendResult, CommandRefusal,
        DeliveryAckConfirmation, DeliveryOutcome, MailboxRef, MaildropLockCommand, ShardAnswer,
        ShardQuery,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{
    AccountId, BlobHash, FlagUpdate, Flags, MailboxName, MessageId, SystemFlags, Uid, UidSet,
};
use parking_lot::Mutex;

use super::{
    qresync::writer::ConcurrentWriter,
    rig::{Door, Rig, Wire},
    visible_text::SampleIndex,
};
use crate::MailAccessContext;

/// Store whose reads and removals fail once, after a number of successful ones.
struct Flaky {
    twin: MemoryCluster,
    left: Arc<AtomicI64>,
    /// Change by another session, made just after the query that would have failed.
    between: Between,
    /// Number of items in all answers: messages, mailboxes, and ranges of UIDs.
    items: Arc<AtomicUsize>,
    /// Length at which all bodies are truncated.
    body_len_max: u32,
    /// Writer that handles all queries and changes of flags.
    writer: Option<Arc<ConcurrentWriter>>,
    words: Option<Arc<SampleIndex>>,
}

type Between = Arc<Mutex<Option<AccountOperation>>>;

impl Flaky {
    fn fails(&self) -> bool {
        self.left.fetch_sub(1, Ordering::SeqCst) == 0
    }
}

/// Checks that a session holds little of its output at a time, however much there is.
fn hold_few(answer: &ShardAnswer) {
    let entries = match answer {
        ShardAnswer::Changes(changes) => changes.changed.len(),
        ShardAnswer::Index(entries) => entries.len(),
        _ => return,
    };
    assert!(entries <= 4096, "{entries} at a time");
}

fn count_items(answer: &ShardAnswer) -> usize {
    let of = |uids: &UidSet| uids.ranges().len();
    match answer {
        ShardAnswer::Uids(uids) => of(uids),
        ShardAnswer::Index(entries) => entries.len(),
        ShardAnswer::Flags(flags) => flags.len(),
        ShardAnswer::Details(details) => details.len(),
        ShardAnswer::Signatures(signatures) => signatures.len(),
        ShardAnswer::Changes(changes) => {
            changes.changed.len() + changes.vanished.as_ref().map_or(0, of)
        }
        ShardAnswer::Mailboxes(list) => list.mailboxes.len(),
        _ => 1,
    }
}

fn failure<T>() -> StoreFuture<'static, T> {
    async { Err(StoreError::Unavailable("once".to_owned())) }.boxed()
}

impl Mailstore for Flaky {
    fn open_operation_sequence(&self) -> StoreFuture<'_, OperationTracker> {
        self.twin.open_operation_sequence()
    }

    fn execute_operation<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        if matches!(change, AccountOperation::Remove { .. }) && self.fails() {
            return failure();
        }
        self.twin.execute_operation(sequence, account, change)
    }

    fn execute_with_readback<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
        readback: &'a mut Readback,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        match &self.writer {
            Some(writer) => writer.execute(sequence, account, change, readback).boxed(),
            None => self.execute_operation(sequence, account, change),
        }
    }

    fn append<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        self.twin.append(sequence, account, append)
    }

    fn replace<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        replaced: MessageLocation,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        self.twin.replace(sequence, account, replaced, append)
    }

    fn restore<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        restore: RestoreRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        self.twin.restore(sequence, account, restore)
    }

    fn deliver<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        self.twin.deliver(sequence, delivery)
    }

    fn deliver_with_sieve<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
        actions: Vec<Option<mailrook_store_api::PreparedActions>>,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        self.twin.deliver_with_sieve(sequence, delivery, actions)
    }

    fn confirm_delivery_acks(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()> {
        self.twin.confirm_delivery_acks(confirmations)
    }

    fn flush_confirmations(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()> {
        self.twin.flush_confirmations(confirmations)
    }

    fn update_maildrop_lock(
        &self,
        command: MaildropLockCommand,
    ) -> StoreFuture<'_, Result<MaildropLockOutcome, CommandRefusal>> {
        self.twin.update_maildrop_lock(command)
    }

    fn query(&self, account: AccountId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        if let Some(writer) = &self.writer {
            return writer.query(account, query).boxed();
        }
        if !self.fails() {
            let answer = Mailstore::query(&self.twin, account, query).inspect_ok(|answer| {
                hold_few(answer);
                self.items.fetch_add(count_items(answer), Ordering::SeqCst);
            });
            return answer.boxed();
        }
        let Some(change) = self.between.lock().take() else {
            return failure();
        };
        async move {
            let answer = Mailstore::query(&self.twin, account, query).await;
            let mut sequence = self.twin.open_operation_sequence().await?;
            self.twin.execute_operation(&mut sequence, account, change).await?.unwrap();
            answer
        }
        .boxed()
    }

    fn read_body(
        &self,
        account: AccountId,
        hash: BlobHash,
        start: u32,
        end: u32,
    ) -> StoreFuture<'_, Bytes> {
        if self.fails() {
            return failure();
        }
        let end = end.min(self.body_len_max.max(start));
        self.twin.read_body(account, hash, start, end)
    }

    fn memory_pool(&self) -> &MemoryPool {
        self.twin.memory_pool()
    }

    fn search_index(&self) -> &SearchIndex {
        self.twin.search_index()
    }

    fn find_words(
        &self,
        _: AccountId,
        _: MessageId,
        keywords: Vec<Keyword>,
    ) -> BoxFuture<'_, WordMatches> {
        let found = self.words.as_ref().map(|words| words.find(&keywords));
        async { found.unwrap_or_default() }.boxed()
    }

    fn attachment_texts(
        &self,
        _: AccountId,
        message: MessageId,
    ) -> BoxFuture<'_, Option<AttachmentTexts>> {
        async move { self.words.as_ref().map(|words| words.documents(message)) }.boxed()
    }

    fn watch_account(&self, account: AccountId) -> StoreFuture<'_, AccountWatch> {
        match self.writer.as_ref().and_then(|writer| writer.lagging_watch()) {
            Some(watch) => futures::future::ok(watch).boxed(),
            None => self.twin.watch_account(account),
        }
    }
}

/// Sessions on a store that fails on request.
pub(super) async fn flaky_rig() -> (Rig, Arc<AtomicI64>) {
    let (rig, left, _) = meddled_rig().await;
    (rig, left)
}

/// Sessions on a store that counts the items in its answers.
pub(super) async fn counting_rig() -> (Rig, Arc<AtomicUsize>) {
    let items = Arc::default();
    let (rig, ..) = rig_with(Rig::new().await, Arc::clone(&items));
    (rig, items)
}

/// Sessions on a store that fails on request, or lets another session make a change.
async fn meddled_rig() -> (Rig, Arc<AtomicI64>, Between) {
    rig_with(Rig::new().await, Arc::default())
}

fn rig_with(rig: Rig, items: Arc<AtomicUsize>) -> (Rig, Arc<AtomicI64>, Between) {
    let left = Arc::new(AtomicI64::new(-1));
    let between = Between::default();
    let store = Flaky {
        twin: rig.twin.clone(),
        left: Arc::clone(&left),
        between: Arc::clone(&between),
        items,
        body_len_max: u32::MAX,
        writer: None,
        words: None,
    };
    (with_store(rig, store), left, between)
}

/// Sessions on a store in which a writer acts between their calls.
pub(super) fn with_writer(rig: Rig, writer: Arc<ConcurrentWriter>) -> Rig {
    let store = Flaky {
        twin: rig.twin.clone(),
        left: Arc::new(AtomicI64::new(-1)),
        between: Between::default(),
        items: Arc::default(),
        body_len_max: u32::MAX,
        writer: Some(writer),
        words: None,
    };
    with_store(rig, store)
}

/// Sessions on a store that has a word index.
pub(super) fn with_word_index(rig: Rig, words: Arc<SampleIndex>) -> Rig {
    let store = Flaky {
        twin: rig.twin.clone(),
        left: Arc::new(AtomicI64::new(-1)),
        between: Between::default(),
        items: Arc::default(),
        body_len_max: u32::MAX,
        writer: None,
        words: Some(words),
    };
    with_store(rig, store)
}

fn with_store(mut rig: Rig, store: Flaky) -> Rig {
    rig.context = MailAccessContext::new(
        Arc::new(store),
        Arc::new(rig.twin.clone()),
        rig.context.logins.clone(),
        rig.context.blocking_pool.clone(),
        rig.context.settings.clone(),
    );
    rig.context.enable_sharing(Arc::new(rig.twin.clone()));
    rig
}

/// Adds a flag to the first message of INBOX.
async fn flag_first(rig: &Rig, flag: SystemFlags) -> AccountOperation {
    let inbox = MailboxRef::Name(MailboxName::inbox());
    let store: &dyn Mailstore = &rig.twin;
    let status = store.status(rig.account, inbox).await.unwrap().unwrap();
    AccountOperation::StoreFlags {
        mailbox: status.id,
        uids: [Uid::MIN].into_iter().collect(),
        unchanged_since: None,
        update: FlagUpdate::Add,
        flags: Flags::system(flag),
    }
}

/// Sends two NOOPs, with the other session's change after the store's call of this number. Returns
/// their responses; `None` if they make fewer calls.
async fn noops_with_change(wire: &mut Wire, left: &AtomicI64, call: i64) -> Option<Vec<String>> {
    left.store(call, Ordering::SeqCst);
    wire.send(b"a1 NOOP\r\na2 NOOP\r\n").await;
    let lines = wire.lines_until("a2 ").await;
    if left.swap(-1, Ordering::SeqCst) >= 0 {
        assert!(call > 2, "{call}");
        return None;
    }
    Some(lines)
}

#[tokio::test]
async fn what_changes_while_changes_are_told_is_told_next() {
    let (rig, left, between) = meddled_rig().await;
    rig.add_numbered(4_100).await;
    let (mut one, mut two) = (rig.selected().await, rig.selected().await);
    for call in 0.. {
        two.play("C: b1 STORE 1:* +FLAGS.SILENT (\\Flagged)\nS~ b1 OK ...").await;
        *between.lock() = Some(flag_first(&rig, SystemFlags::ANSWERED).await);
        let Some(lines) = noops_with_change(&mut one, &left, call).await else {
            break;
        };
        let told = "* 1 FETCH (FLAGS (\\Answered \\Flagged))";
        assert!(lines.iter().any(|line| line == told), "call {call}");
        two.play("C: b2 STORE 1:* FLAGS.SILENT ()\nS~ b2 OK ...").await;
        one.play("C: a3 NOOP\nS~ a3 OK ...").await;
    }
}

/// Makes a new message arrive in INBOX, as a copy of the first.
async fn copy_first(rig: &Rig) -> AccountOperation {
    let inbox = MailboxRef::Name(MailboxName::inbox());
    let store: &dyn Mailstore = &rig.twin;
    let status = store.status(rig.account, inbox.clone()).await;
    AccountOperation::Copy {
        mailbox: status.unwrap().unwrap().id,
        uids: [Uid::MIN].into_iter().collect(),
        to: inbox,
        remove_originals: false,
    }
}

/// Adds 20 messages one by one, which makes more than a page of changes.
async fn add_in_pages(rig: &Rig) {
    for _ in 0..20 {
        rig.add_numbered(1).await;
    }
}

/// Checks that the responses end with `messages` messages, and report flags of none: imapflow takes
/// every FETCH response for an answer to its command.
fn assert_only_arrivals(lines: &[String], messages: usize, call: i64) {
    let exists = lines.iter().rfind(|line| line.ends_with(" EXISTS"));
    assert_eq!(exists, Some(&format!("* {messages} EXISTS")), "call {call}");
    let flags = lines.iter().find(|line| line.contains(" FETCH "));
    assert_eq!(flags, None, "call {call}");
}

#[tokio::test]
async fn a_message_that_arrives_during_select_is_new_and_not_changed() {
    let (rig, left, between) = meddled_rig().await;
    // Without a gap, SELECT would not read the UIDs.
    rig.add_numbered(2).await;
    let script = "C: b1 MOVE 2 Trash\nS~ b1 OK ...";
    rig.selected().await.play(script).await;
    // The later rounds find the UIDs in the cache.
    for round in 0..10 {
        rig.add_numbered(1).await;
        let mut one = rig.logged_in().await;
        let call = round % 2;
        *between.lock() = Some(copy_first(&rig).await);
        left.store(call, Ordering::SeqCst);
        one.send(b"a1 SELECT INBOX\r\na2 NOOP\r\n").await;
        let lines = one.lines_until("a2 ").await;
        assert!(between.lock().is_none(), "call {call}");
        assert_only_arrivals(&lines, 2 * (round as usize + 1) + 1, call);
    }
}

#[tokio::test]
async fn a_message_that_arrives_while_many_are_told_is_new_and_not_changed() {
    let (rig, left, between) = meddled_rig().await;
    rig.add_numbered(1).await;
    let (mut one, mut messages) = (rig.selected().await, 1);
    for call in 0.. {
        add_in_pages(&rig).await;
        *between.lock() = Some(copy_first(&rig).await);
        let Some(lines) = noops_with_change(&mut one, &left, call).await else {
            break;
        };
        messages += 21;
        assert_only_arrivals(&lines, messages, call);
    }
}

#[tokio::test]
async fn new_messages_of_a_report_that_breaks_off_are_told_again_only_if_they_change() {
    let (rig, left) = flaky_rig().await;
    let (mut one, mut two) = (rig.selected().await, rig.selected().await);
    let mut broken = 0;
    for call in 0.. {
        add_in_pages(&rig).await;
        let messages = 20 * (call as usize + 1);
        left.store(call, Ordering::SeqCst);
        one.send(b"a1 UID FETCH 1000 UID\r\n").await;
        let first = one.lines_until("a1 ").await;
        if left.swap(-1, Ordering::SeqCst) >= 0 {
            break;
        }
        let store = format!("C: b2 STORE {messages} +FLAGS.SILENT (\\Flagged)\nS~ b2 OK ...");
        two.play(&format!("C: b1 NOOP\nS~ b1 OK ...\n{store}")).await;
        one.send(b"a2 NOOP\r\n").await;
        let mut second = one.lines_until("a2 ").await;
        if first.contains(&format!("* {messages} EXISTS")) {
            broken += 1;
            second.pop();
            let changed = format!("* {messages} FETCH (FLAGS (\\Flagged))");
            assert_eq!(second, [changed], "call {call}");
        } else {
            assert_only_arrivals(&second, messages, call);
        }
    }
    assert!(broken > 0);
}

#[tokio::test]
async fn what_a_session_far_behind_has_missed_comes_in_pieces() {
    let (rig, _) = flaky_rig().await;
    let mut one = rig.selected().await;
    rig.add_numbered(5_000).await;
    rig.add_numbered(5_000).await;
    one.play("C: a1 NOOP\nS: * 10000 EXISTS\nS: * ... RECENT\nS: a1 OK ...").await;
    let mut two = rig.selected().await;
    for set in ["7000:*", "1:4999", "5000:6999"] {
        two.play(&format!("C: b1 STORE {set} +FLAGS.SILENT (\\Flagged)\nS~ b1 OK ...")).await;
    }
    one.send(b"a2 NOOP\r\n").await;
    let mut told = [0; 10_000];
    for line in one.lines_until("a2 ").await {
        if let Some(line) = line.strip_suffix(" FETCH (FLAGS (\\Flagged))") {
            told[line[2..].parse::<usize>().unwrap() - 1] += 1;
        }
    }
    assert_eq!(told, [1; 10_000]);
}

#[tokio::test]
async fn an_expunge_that_cannot_be_told_promises_no_modseq() {
    let (rig, left) = flaky_rig().await;
    rig.add_numbered(4).await;
    let mut one = rig.logged_in().await;
    one.play(
        r"C: a1 ENABLE QRESYNC
          S~ a1 OK ...
          C: a2 SELECT INBOX
          S~ a2 OK ...
          C: a3 STORE 3 +FLAGS (\Deleted)
          S~ a3 OK ...",
    )
    .await;
    left.store(0, Ordering::SeqCst);
    one.play(
        "C: a4 EXPUNGE
         S: * OK [HIGHESTMODSEQ 3] ...
         S: a4 OK EXPUNGE completed
         C: a5 NOOP
         S: * VANISHED 3
         S: a5 OK ...",
    )
    .await;
    left.store(0, Ordering::SeqCst);
    one.play(
        r"C: a6 MOVE 1 Archive
          S: * OK [COPYUID ... 1 1] ...
          S: * OK [HIGHESTMODSEQ 4] ...
          S: a6 OK MOVE completed
          C: a7 NOOP
          S: * VANISHED 1
          S: a7 OK ...",
    )
    .await;
}

#[tokio::test]
async fn reading_hides_no_flag_that_another_sets() {
    let (rig, left, between) = meddled_rig().await;
    rig.add_numbered(1).await;
    let mut one = rig.selected().await;
    for call in 0.. {
        *between.lock() = Some(flag_first(&rig, SystemFlags::ANSWERED).await);
        left.store(call, Ordering::SeqCst);
        one.send(b"a1 FETCH 1 BODY[TEXT]\r\na2 NOOP\r\na4 NOOP\r\n").await;
        let lines = one.lines_until("a4 ").await;
        if left.swap(-1, Ordering::SeqCst) >= 0 {
            assert!(call > 2, "{call}");
            break;
        }
        // No change can be made while a body is read.
        let came = between.lock().take().is_none();
        let told = |line: &String| line.contains("FLAGS (\\Answered \\Seen)");
        assert!(!came || lines.iter().any(told), "call {call}: {lines:?}");
        one.play("C: a3 STORE 1 FLAGS.SILENT ()\nS~ a3 OK ...").await;
    }
}

#[tokio::test]
async fn what_reading_has_marked_is_told_even_if_it_cannot_be_read() {
    let (rig, left) = flaky_rig().await;
    rig.add_numbered(3).await;
    let mut marked = 0;
    for call in 0.. {
        let mut one = rig.selected().await;
        one.play("C: a0 STORE 1:3 FLAGS.SILENT ()\nS~ a0 OK ...").await;
        left.store(call, Ordering::SeqCst);
        // A failure in the middle of a message ends the session.
        one.send(b"a1 FETCH 1:3 BODY[TEXT]\r\na2 NOOP\r\n").await;
        let mut lines = Vec::new();
        while let Some(line) = one.line().await {
            let is_last = line.starts_with("a2 ");
            lines.push(line);
            if is_last {
                break;
            }
        }
        if left.swap(-1, Ordering::SeqCst) >= 0 {
            break;
        }
        if !lines.iter().any(|line| line.starts_with("a2 OK")) {
            continue;
        }
        let mut two = rig.selected().await;
        two.send(b"b1 FETCH 1:3 FLAGS\r\n").await;
        for line in two.lines_until("b1 ").await {
            let Some((message, _)) = line.split_once(" (FLAGS (\\Seen))") else {
                continue;
            };
            marked += 1;
            let told = |line: &String| line.starts_with(message) && line.contains("FLAGS (\\Seen)");
            assert!(lines.iter().any(told), "call {call}, {message}: {lines:?}");
        }
    }
    assert!(marked >= 3, "{marked}");
}

#[tokio::test]
async fn what_a_store_cannot_tell_at_once_is_told_all_the_same() {
    let (rig, left) = flaky_rig().await;
    rig.add_numbered(2).await;
    let mut one = rig.selected().await;
    for call in 0.. {
        left.store(call, Ordering::SeqCst);
        one.send(b"a1 STORE 1 +FLAGS (\\Flagged)\r\na2 NOOP\r\n").await;
        let lines = one.lines_until("a2 ").await;
        let has_failed = left.swap(-1, Ordering::SeqCst) < 0;
        let told = "* 1 FETCH (FLAGS (\\Flagged))";
        assert!(lines.iter().any(|line| line == told), "call {call}: {lines:?}");
        if !has_failed {
            assert!(call > 1, "{call}");
            break;
        }
        one.play("C: a3 STORE 1 FLAGS.SILENT ()\nS~ a3 OK ...").await;
    }
}

#[tokio::test]
async fn a_search_finds_all_or_fails() {
    let (rig, left) = flaky_rig().await;
    rig.add_numbered(100).await;
    let mut client = rig.selected().await;
    let (mut failed, mut despite_failure) = (0, Vec::<String>::new());
    for call in 0.. {
        left.store(call, Ordering::SeqCst);
        client.send(b"a SEARCH BODY \"7\" NOT TEXT \"body 7\" NOT SUBJECT 7x\r\n").await;
        let lines = client.lines_until("a ").await;
        if left.load(Ordering::SeqCst) >= 0 {
            // All calls were made, and none of them failed.
            assert!(lines[0].starts_with("* SEARCH 17 27"), "{lines:?}");
            assert_eq!(despite_failure, lines[..1]);
            break;
        }
        // The last call only looks for new mail, after the whole result.
        if lines[0].starts_with("* SEARCH") {
            despite_failure.push(lines[0].clone());
            continue;
        }
        failed += 1;
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].starts_with("a NO [UNAVAILABLE]"), "{lines:?}");
    }
    assert!(failed > 20, "{failed}");
}

#[tokio::test]
async fn search_fails_if_it_must_read_a_truncated_body() {
    let rig = Rig::new().await;
    let store = Flaky {
        twin: rig.twin.clone(),
        left: Arc::new(AtomicI64::new(-1)),
        between: Between::default(),
        items: Arc::default(),
        body_len_max: 30,
        writer: None,
        words: None,
    };
    let rig = with_store(rig, store);
    rig.add_mail(&[
        "Subject: long\n\nsome text, and after it the needle\n",
        "Subject: short\n\nintact\n",
    ])
    .await;
    let mut client = rig.selected().await;
    client
        .play(
            "C: a1 SEARCH SUBJECT long
             S: * SEARCH 1
             S: a1 OK ...
             C: a2 SEARCH BODY intact
             S: * SEARCH 2
             S: a2 OK ...
             C: a3 SEARCH BODY needle
             S: a3 NO [SERVERBUG] ...",
        )
        .await;
}

#[tokio::test]
async fn a_message_comes_whole_or_is_refused() {
    let (rig, left) = flaky_rig().await;
    let line = "a line of a long message\n";
    rig.add_mail(&[&format!("Subject: long\n\n{}", line.repeat(40_000))]).await;
    let mut outcomes = Vec::new();
    for call in 0.. {
        let door = Door { pop3: true, ..Door::default() };
        let mut client = rig.connect(door);
        client
            .play("S: +OK ...\nC: USER user1@example.test\nS: +OK ...\nC: PASS secret\nS: +OK ...")
            .await;
        left.store(call, Ordering::SeqCst);
        client.send(b"RETR 1\r\nQUIT\r\n").await;
        let mut lines = Vec::new();
        while let Some(line) = client.line().await {
            lines.push(line);
        }
        client.session.await.unwrap();
        if left.load(Ordering::SeqCst) >= 0 {
            assert_eq!(lines.len(), 1 + 2 + 40_000 + 2);
            break;
        }
        let whole = lines.iter().any(|line| line == ".");
        let refused = lines[0].starts_with("-ERR [SYS/TEMP]");
        assert_ne!(whole, refused, "call {call}");
        let expected = if whole { 1 + 2 + 40_000 + 2 } else { 2 };
        assert_eq!(lines.len(), expected, "call {call}");
        outcomes.push(refused);
    }
    // The details and the first piece can still be refused; reads of later pieces are repeated.
    assert_eq!(outcomes[..3], [true, true, false]);
}

#[tokio::test]
async fn a_fetch_goes_on_where_the_back_end_died() {
    let (rig, left) = flaky_rig().await;
    let text = "a line of a long message\n".repeat(40_000);
    rig.add_mail(&[&format!("Subject: long\n\n{text}")]).await;
    let mut client = rig.selected().await;
    for item in ["BODY.PEEK[]", "BINARY.PEEK[1]"] {
        let mut whole = 0;
        for call in 0.. {
            left.store(call, Ordering::SeqCst);
            client.send(format!("a1 FETCH 1 {item}\r\n").as_bytes()).await;
            let lines = client.lines_until("a1 ").await;
            let has_failed = left.swap(-1, Ordering::SeqCst) < 0;
            let is_whole = lines.len() > 40_000;
            whole += usize::from(is_whole && has_failed);
            match lines.last().unwrap() {
                end if is_whole => assert!(end.starts_with("a1 OK"), "{item}, call {call}: {end}"),
                end => {
                    assert!(end.starts_with("a1 NO [UNAVAILABLE]"), "{item}, call {call}: {end}")
                }
            }
            if !has_failed {
                break;
            }
        }
        assert!(whole >= 3, "{item}: {whole} went on in the middle");
    }
}

#[tokio::test]
async fn cached_chunks_serve_imap_and_pop3_until_the_message_is_expunged() {
    let rig = Rig::with(|settings| settings.imap.body_cache.0 = 8 << 20).await;
    let (rig, left, _) = rig_with(rig, Arc::default());
    // Two chunks.
    let text: String = (0..3_000).map(|n| format!("{n:098}\n")).collect();
    rig.add_mail(&[&format!("Subject: long\n\n{text}")]).await;
    let mut client = rig.selected().await;
    let mut pop3 = rig.connect(Door { pop3: true, ..Door::default() });
    pop3.play("S: +OK ...\nC: USER user1@example.test\nS: +OK ...\nC: PASS secret\nS: +OK ...")
        .await;
    // Returns the response, and the number of calls to the store, one of which reads the details.
    let run = async |wire: &mut Wire, command: &str, end: &str| {
        left.store(-1, Ordering::SeqCst);
        wire.send(format!("{command}\r\n").as_bytes()).await;
        let lines = wire.lines_until(end).await;
        (lines, -1 - left.load(Ordering::SeqCst))
    };
    let (header, whole) = ("a FETCH 1 BODY.PEEK[HEADER]", "a FETCH 1 BODY.PEEK[]");
    let partial = "a FETCH 1 BODY.PEEK[]<262100.100>";
    let (header_lines, _) = run(&mut client, header, "a ").await;
    for _ in 0..2 {
        assert_eq!(run(&mut client, header, "a ").await.1, 2);
    }
    let (whole_lines, calls) = run(&mut client, whole, "a ").await;
    assert_eq!(calls, 3);
    let (partial_lines, calls) = run(&mut client, partial, "a ").await;
    assert_eq!(calls, 3);
    assert_eq!(run(&mut client, header, "a ").await, (header_lines, 1));
    assert_eq!(run(&mut client, partial, "a ").await, (partial_lines, 1));
    let (lines, calls) = run(&mut pop3, "RETR 1", ".").await;
    assert_eq!((&lines[1..3_003], calls), (&whole_lines[1..3_003], 1));
    assert_eq!(run(&mut client, whole, "a ").await, (whole_lines, 1));
    let expunge = "C: b1 STORE 1 +FLAGS (\\Deleted)\nS~ b1 OK ...\nC: b2 EXPUNGE\nS~ b2 OK ...";
    rig.selected().await.play(expunge).await;
    client.play("C: a FETCH 1 BODY.PEEK[]\nS: a OK [EXPUNGEISSUED] ...").await;
    pop3.play("C: RETR 1\nS: -ERR ...").await;
}

/// Replaces the newest message of the selected mailbox by a new one in `to`, again and again, while
/// the store fails once at each call.
async fn replace_each(client: &mut Wire, left: &AtomicI64, to: &str) {
    let mut failed = 0;
    for call in 0.. {
        left.store(call, Ordering::SeqCst);
        let replace = format!("REPLACE * {to} {{7+}}\r\nnew {call:03}\r\n");
        client.send(format!("a1 {replace}").as_bytes()).await;
        let lines = client.lines_until("a1 ").await;
        let has_failed = left.swap(-1, Ordering::SeqCst) < 0;
        if lines.last().is_some_and(|line| line.starts_with("a1 NO")) {
            failed += 1;
            client.send(format!("a2 {replace}").as_bytes()).await;
            let lines = client.lines_until("a2 ").await;
            assert!(lines.last().unwrap().starts_with("a2 OK"), "{lines:?}");
        }
        client
            .play(&format!(
                "C: a3 STATUS {to} (MESSAGES)\nS~ * STATUS {to} (MESSAGES {})\nS~ a3 OK ...",
                call + 1
            ))
            .await;
        if !has_failed {
            // The check for the other message, and its removal.
            assert!(failed >= 2, "{failed}");
            break;
        }
    }
}

#[tokio::test]
async fn a_message_that_replaces_one_elsewhere_is_appended_once() {
    let (rig, left) = flaky_rig().await;
    rig.add_numbered(40).await;
    rig.context.enable_sharing(Arc::new(rig.twin.clone()));
    let mut owner = rig.logged_in().await;
    owner.play("C: a1 SETACL INBOX user2 lrte\nS: a1 OK ...").await;
    let mut bob = rig.logged_in_as("user2@example.test").await;
    bob.play("C: a1 SELECT \"Other Users/user1@example.test/INBOX\"\nS~ a1 OK ...").await;
    replace_each(&mut bob, &left, "Drafts").await;
}
