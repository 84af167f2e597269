//! Sessions that an administrator ends, and records of stalls while the store is unavailable.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::FutureExt;
use mailrook_net::{
    SESSION_END_TIMEOUT, SessionEndMessage, SessionEntry, StallReporter, StalledCommand,
};
use mailrook_sasl::{ChannelBindings, Mechanism, SaslClient};
use mailrook_store_api::call_context::current_stall_observer;
use mailrook_store_api::{
    AccountDirectory, AccountWatch, AppendRequest, DeliveryRequest, MaildropLockOutcome, Mailstore,
    MessageLocation, OperationTracker, RestoreRequest, SearchIndex, StoreError, StoreFuture,
    budget::MemoryPool,
    meta::MetaCommand,
    shard::{
        AccountOperation, AccountOperationReply, AppendResult, CommandRefusal,
        DeliveryAckConfirmation, DeliveryOutcome, MaildropLockCommand, ShardAnswer, ShardQuery,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{
    AccountId, Address, BlobHash, NodeId, ShardId, StalledCall, StalledCallCause,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::rig::{Door, PASSWORD, Rig, USER, Wire};
use crate::MailAccessContext;

/// Time in which an ended session must be closed: the limit, and what a busy machine adds.
const BOUND: Duration = Duration::from_secs(SESSION_END_TIMEOUT.as_secs() + 15);

fn reason() -> SessionEndMessage {
    SessionEndMessage::parse("come back tomorrow").unwrap()
}

/// Ends the user's sessions, and returns their number.
fn end_all(rig: &Rig) -> usize {
    let ended =
        (rig.registry()).end_sessions(&reason(), |entry| entry.user.as_deref() == Some(USER));
    ended.len()
}

/// Record of the only session.
fn only(rig: &Rig) -> SessionEntry {
    let mut all = rig.registry().list();
    assert_eq!(all.len(), 1, "{all:?}");
    all.remove(0)
}

#[tokio::test]
async fn a_session_in_idle_is_told_why() {
    let rig = Rig::new().await;
    let mut client = rig.selected().await;
    client.play("C: a1 IDLE\nS: + idling").await;
    let entry = only(&rig);
    assert_eq!(entry.command, Some("IDLE"));
    assert_eq!(entry.mailbox.as_deref(), Some("INBOX"));
    assert_eq!(entry.account, Some(rig.account));
    assert_eq!(end_all(&rig), 1);
    client.play("S: * BYE come back tomorrow\nEND").await;
    client.session.await.unwrap();
    assert!(rig.registry().is_empty());
}

#[tokio::test]
async fn a_session_between_commands_is_told_why() {
    let rig = Rig::new().await;
    let mut client = rig.logged_in().await;
    assert_eq!(end_all(&rig), 1);
    client.play("S: * BYE come back tomorrow\nEND").await;
    client.session.await.unwrap();
}

#[tokio::test]
async fn a_session_before_its_login_is_ended_by_its_id() {
    let rig = Rig::new().await;
    let mut client = rig.connect(Door::default());
    client.play("S: * OK [CAPABILITY ...] ...").await;
    let id = only(&rig).id;
    rig.registry().end_sessions(&reason(), |entry| entry.id == id);
    client.play("S: * BYE come back tomorrow\nEND").await;
}

#[tokio::test]
async fn a_client_that_does_not_read_is_dropped_in_time() {
    let rig = Rig::new().await;
    let text = "a line of a long message\n".repeat(40_000);
    rig.add_mail(&[&format!("Subject: long\n\n{text}")]).await;
    let mut client = rig.selected().await;
    client.send(b"a1 FETCH 1 BODY.PEEK[]\r\n").await;
    let begun = Instant::now();
    while only(&rig).command != Some("FETCH") {
        assert!(begun.elapsed() < BOUND, "it does not begin");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let sent = only(&rig).sent;
    assert_eq!(end_all(&rig), 1);
    assert!(only(&rig).end_message.is_some());
    let begun = Instant::now();
    let ended = timeout(BOUND, client.session).await;
    ended.expect("it goes on").unwrap();
    // The session has used up its time.
    assert!(begun.elapsed() >= SESSION_END_TIMEOUT - Duration::from_secs(1));
    assert!(sent > 0);
    assert!(rig.registry().is_empty());
}

#[tokio::test]
async fn a_pop3_session_is_told_why_and_removes_nothing() {
    let rig = Rig::new().await;
    rig.add_numbered(2).await;
    let door = Door { pop3: true, ..Door::default() };
    let login = "S: +OK ...\nC: USER user1@example.test\nS: +OK ...\nC: PASS secret\nS: +OK ...";
    let mut client = rig.connect(door);
    client.play(login).await;
    client.play("C: DELE 1\nS: +OK ...").await;
    assert_eq!(only(&rig).mailbox.as_deref(), Some("INBOX"));
    assert_eq!(end_all(&rig), 1);
    client.play("S: -ERR [SYS/TEMP] come back tomorrow\nEND").await;
    client.session.await.unwrap();
    let mut again = rig.connect(door);
    again.play(login).await;
    again.play("C: STAT\nS: +OK 2 ...").await;
}

/// Answers a SASL challenge.
async fn respond(wire: &mut Wire, sasl: &mut SaslClient) {
    let line = wire.line().await.unwrap();
    let challenge = line.strip_prefix("+ ").expect("a challenge");
    let response = sasl.respond(&STANDARD.decode(challenge).unwrap()).unwrap();
    wire.send(format!("{}\r\n", STANDARD.encode(response)).as_bytes()).await;
}

/// Checks an exchange that has read the account before it is disabled, and completes after its
/// sessions were ended.
#[tokio::test]
async fn a_login_that_began_before_its_account_was_disabled_fails() {
    for (pop3, command, refusal) in [
        (false, "a1 AUTHENTICATE", "S: a1 NO [AUTHENTICATIONFAILED] ..."),
        (true, "AUTH", "S: -ERR [AUTH] ..."),
    ] {
        let rig = Rig::new().await;
        let mut wire = rig.connect(Door { pop3, ..Door::default() });
        wire.line().await.unwrap();
        let bindings = ChannelBindings::default();
        let mut sasl = SaslClient::new(Mechanism::ScramSha256, USER, PASSWORD, &bindings);
        let first = STANDARD.encode(sasl.initial_response().unwrap());
        wire.send(format!("{command} SCRAM-SHA-256 {first}\r\n").as_bytes()).await;
        respond(&mut wire, &mut sasl).await;
        // The client only acknowledges the server's signature.
        let line = wire.line().await.unwrap();
        let disable =
            MetaCommand::SetEnabled { address: Address::parse(USER).unwrap(), enabled: false };
        rig.twin.command(disable).await.unwrap();
        assert_eq!(end_all(&rig), 0, "nobody has logged in yet");
        let signature = line.strip_prefix("+ ").expect("the signature");
        sasl.respond(&STANDARD.decode(signature).unwrap()).unwrap();
        wire.send(b"\r\n").await;
        wire.play(refusal).await;
        let entry = only(&rig);
        assert_eq!((entry.user, entry.account), (None, None));
    }
}

/// Store whose leader fails at the next query: the third attempt succeeds.
struct Stalling {
    twin: MemoryCluster,
    next: Arc<AtomicBool>,
}

impl Stalling {
    fn stall(done: bool) -> StalledCall {
        StalledCall {
            cause: StalledCallCause::FailOver,
            shard: ShardId(1),
            leader_before: Some(NodeId(3)),
            leader_after: done.then_some(NodeId(1)),
            duration: Duration::from_millis(143),
            retries: 2,
            is_answered: done,
        }
    }
}

impl Mailstore for Stalling {
    fn open_operation_sequence(&self) -> StoreFuture<'_, OperationTracker> {
        self.twin.open_operation_sequence()
    }

    fn execute_operation<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        self.twin.execute_operation(sequence, account, change)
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
        async move {
            let answer = Mailstore::query(&self.twin, account, query).await;
            if self.next.swap(false, Ordering::SeqCst) {
                let observer = current_stall_observer().expect("a session asks");
                observer.report_stall(Stalling::stall(answer.is_ok()));
            }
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
        self.twin.read_body(account, hash, start, end)
    }

    fn memory_pool(&self) -> &MemoryPool {
        self.twin.memory_pool()
    }

    fn search_index(&self) -> &SearchIndex {
        self.twin.search_index()
    }

    fn watch_account(&self, account: AccountId) -> StoreFuture<'_, AccountWatch> {
        self.twin.watch_account(account)
    }
}

#[derive(Default)]
struct Told(Mutex<Vec<StalledCommand>>);

impl StallReporter for Told {
    fn report_stall(&self, session: &SessionEntry, resumed: &StalledCommand) {
        assert_eq!(session.user.as_deref(), Some(USER));
        self.0.lock().push(resumed.clone());
    }
}

/// Sessions on a store that stalls once on request, and the reports of stalls.
async fn stalling_rig() -> (Rig, Arc<AtomicBool>, Arc<Told>) {
    let mut rig = Rig::new().await;
    let next = Arc::new(AtomicBool::new(false));
    let store = Stalling { twin: rig.twin.clone(), next: Arc::clone(&next) };
    rig.context = MailAccessContext::new(
        Arc::new(store),
        Arc::new(rig.twin.clone()),
        rig.context.logins.clone(),
        rig.context.blocking_pool.clone(),
        rig.context.settings.clone(),
    );
    let told = Arc::new(Told::default());
    rig.registry().set_stall_reporter(Arc::clone(&told) as _);
    (rig, next, told)
}

#[tokio::test]
async fn a_session_that_went_on_has_its_story() {
    let (rig, next, told) = stalling_rig().await;
    rig.add_numbered(3).await;
    let mut client = rig.selected().await;
    next.store(true, Ordering::SeqCst);
    client.play("C: a1 UID FETCH 1:* (FLAGS ENVELOPE)\nS~ a1 OK ...").await;
    // The next command ensures that the previous one was reported.
    client.play("C: a2 NOOP\nS~ a2 OK ...").await;
    let stories = told.0.lock().clone();
    let [story] = stories.as_slice() else {
        panic!("{stories:?}");
    };
    assert_eq!(story.command, Some("UID FETCH"));
    assert_eq!((story.retries, story.is_answered), (2, true));
    assert_eq!(story.leader_before, Some(NodeId(3)));
    assert_eq!(story.leader_after, Some(NodeId(1)));
    assert_eq!(story.duration, Duration::from_millis(143));
    let entry = only(&rig);
    assert_eq!((entry.stalled_commands, entry.retried_calls), (1, 2));
    assert_eq!(rig.registry().get_with_stalls(entry.id).unwrap().1, stories);
}

#[tokio::test]
async fn what_was_given_up_is_told_as_that() {
    let (rig, next, told) = stalling_rig().await;
    let mut client = rig.logged_in().await;
    rig.twin.set_reachable(false);
    next.store(true, Ordering::SeqCst);
    client.play("C: a1 STATUS INBOX (MESSAGES)\nS: a1 NO [UNAVAILABLE] ...").await;
    rig.twin.set_reachable(true);
    client.play("C: a2 NOOP\nS: a2 OK ...").await;
    let stories = told.0.lock().clone();
    assert_eq!(stories.len(), 1);
    assert!(!stories[0].is_answered && stories[0].leader_after.is_none());
    assert_eq!(only(&rig).stalled_commands, 0);
}
