//! Instructions to a mover during a move: pause, change speed, cancel, stop for good. The account is written, read and
//! delivered to meanwhile; nothing is lost or duplicated, and it ends up in service.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use mailrook_control::{AccountMoveThrottle, AccountMover, MOVED_ACCOUNT_RETENTION};
use mailrook_mailbox::{
    AccountMoveStage, AccountMoveStep, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
};
use mailrook_meta::{
    AccountMove, AccountMoveState, FeatureLevels, MetaAnswer, MetaCommand, MetaQuery, MetaReply,
    NodeDescription,
};
use mailrook_store_api::{AccountDirectory, Mailstore, StoreError, StoreFuture};
use mailrook_store_client::{ShardClient, StoreClient};
use mailrook_test_wait::eventually;
use mailrook_types::{AccountId, ShardId, Timestamp};
use tokio::{
    sync::Notify,
    task::{JoinHandle, JoinSet},
    time::timeout,
};

use crate::moves::{
    accounts::{Ledger, add_account, ask_for, inbox, shard_of},
    rig::{Cluster, PATIENCE},
};

/// Selects a step of a move.
type At = fn(&AccountMoveStep) -> bool;

/// Access to the shards for a mover, held up once before a selected step.
struct Gate {
    client: StoreClient,
    at: At,
    passed: AtomicBool,
    reached: Notify,
    go_on: Notify,
    /// True if the directory commits the move and loses that, as one recovered from an older replica.
    forgets: bool,
}

impl ShardClient for Gate {
    fn shard_command(&self, shard: ShardId, command: ShardCommand) -> StoreFuture<'_, ShardReply> {
        async move {
            if let ShardCommand::MoveAccount(of) = &command
                && (self.at)(&of.step)
                && !self.passed.swap(true, Ordering::SeqCst)
            {
                self.reached.notify_one();
                self.go_on.notified().await;
            }
            self.client.shard_command(shard, command).await
        }
        .boxed()
    }

    fn shard_query(&self, shard: ShardId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        ShardClient::shard_query(&self.client, shard, query)
    }

    fn log_time(&self, group: ShardId) -> StoreFuture<'_, Timestamp> {
        ShardClient::log_time(&self.client, group)
    }
}

impl AccountDirectory for Gate {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        match command {
            MetaCommand::CommitMove { id, .. } if self.forgets => async move {
                let as_if =
                    AccountMove { state: AccountMoveState::Moved, ..of_id(&self.client, id).await };
                Ok(MetaReply::AccountMove(Box::new(as_if)))
            }
            .boxed(),
            command => AccountDirectory::command(&self.client, command),
        }
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        AccountDirectory::query(&self.client, query)
    }
}

async fn of_id(client: &StoreClient, id: u64) -> AccountMove {
    let query = MetaQuery::AccountMoves { pending: false, after: id - 1, limit: 1 };
    match AccountDirectory::query(client, query).await {
        Ok(MetaAnswer::AccountMoves(mut moves)) => moves.pop().unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Account in use, with a requested move.
struct Scene {
    cluster: Cluster,
    client: StoreClient,
    account: AccountId,
    home: ShardId,
    ledger: Arc<Ledger>,
    users: JoinSet<()>,
    throttle: Arc<AccountMoveThrottle>,
}

type Carried = JoinHandle<Result<AccountMove, StoreError>>;

impl Scene {
    async fn begin() -> Scene {
        let cluster = Cluster::new(1).await;
        let client = cluster.client(cluster.ids()[0]);
        let account = add_account(&client).await.id;
        let home = shard_of(&client, account).await;
        let ledger = Ledger::new(account);
        let mut users = JoinSet::new();
        let (writes, writer) = (Arc::clone(&ledger), client.clone());
        users.spawn(async move { writes.write_on(writer).await });
        let (delivers, deliverer) = (Arc::clone(&ledger), client.clone());
        users.spawn(async move { delivers.deliver_on(deliverer).await });
        let (reads, reader) = (Arc::clone(&ledger), client.clone());
        users.spawn(async move { reads.read_on(reader).await });
        let scene =
            Scene { cluster, client, account, home, ledger, users, throttle: Arc::default() };
        scene.goes_on().await;
        ask_for(&scene.client, account).await;
        scene
    }

    /// Checks that the account is in service.
    async fn goes_on(&self) {
        let before = self.ledger.there.lock().len();
        let is_served = async || self.ledger.there.lock().len() >= before + 4;
        eventually(PATIENCE, "the account to be served", is_served).await;
    }

    fn gate(&self, at: At, forgets: bool) -> (AccountMover, Arc<Gate>) {
        let gate = Arc::new(Gate {
            client: self.client.clone(),
            at,
            passed: AtomicBool::new(false),
            reached: Notify::new(),
            go_on: Notify::new(),
            forgets,
        });
        let mover = AccountMover {
            directory: Arc::clone(&gate) as _,
            shards: Arc::clone(&gate) as _,
            retention: MOVED_ACCOUNT_RETENTION,
            throttle: Arc::clone(&self.throttle),
        };
        (mover, gate)
    }

    async fn due(&self) -> Vec<AccountMove> {
        let (mover, _) = self.gate(|_| false, false);
        let none = BTreeSet::new();
        mover.due_moves(&none, &none, 9).await.unwrap()
    }

    /// Runs a mover up to a step, and holds it up there.
    async fn held_at(&self, at: At) -> (Arc<Gate>, Carried) {
        self.held(at, false).await
    }

    async fn held(&self, at: At, forgets: bool) -> (Arc<Gate>, Carried) {
        let (mover, gate) = self.gate(at, forgets);
        let of = self.due().await.remove(0);
        let carried = tokio::spawn(async move { mover.advance(&of).await });
        timeout(PATIENCE, gate.reached.notified()).await.unwrap();
        (gate, carried)
    }

    /// Runs a mover without interruption.
    async fn carry_on(&self) -> AccountMove {
        let (mover, _) = self.gate(|_| false, false);
        let of = self.due().await.remove(0);
        mover.advance(&of).await.unwrap()
    }

    async fn last(&self) -> AccountMove {
        match AccountDirectory::query(&self.client, MetaQuery::LastAccountMove(self.account)).await
        {
            Ok(MetaAnswer::LastAccountMove { last, .. }) => *last.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    async fn say(&self, command: MetaCommand) -> MetaReply {
        AccountDirectory::command(&self.client, command).await.unwrap()
    }

    async fn done(&self, command: MetaCommand) {
        let said = self.say(command).await;
        assert!(!matches!(said, MetaReply::Refused(_)), "{said:?}");
    }

    async fn pause(&self, paused: bool) {
        let id = self.last().await.id;
        self.done(MetaCommand::PauseMove { id, paused }).await;
    }

    /// Announces the first node and raises the feature level, as its controller does.
    async fn raise_level(&self) {
        let (lowest, to) = (1, 7);
        let node = NodeDescription {
            id: self.cluster.ids()[0],
            name: "mail1".to_owned(),
            address: "mail1.example.test:7700".to_owned(),
            zone: String::new(),
            levels: FeatureLevels { lowest, highest: to },
        };
        self.done(MetaCommand::AnnounceNode(node)).await;
        self.done(MetaCommand::RaiseFeatureLevel { to }).await;
    }

    async fn cancel(&self) -> MetaReply {
        let (id, cause) = (self.last().await.id, "it was cancelled".to_owned());
        self.say(MetaCommand::AbandonMove { id, cause }).await
    }

    async fn stage(&self, shard: ShardId) -> AccountMoveStage {
        let account = self.account;
        let query = ShardQuery::AccountMoveProgress { account };
        match ShardClient::shard_query(&self.client, shard, query).await {
            Ok(ShardAnswer::AccountMoveProgress(Some(progress))) => progress.stage,
            other => panic!("{other:?}"),
        }
    }

    fn target(&self) -> ShardId {
        ShardId(3 - self.home.0)
    }

    /// Checks that a shard serves the account, with everything that was acknowledged.
    async fn end_on(mut self, shard: ShardId) {
        self.goes_on().await;
        assert_eq!(shard_of(&self.client, self.account).await, shard);
        self.rest().await;
        self.verify().await;
    }
}

async fn soon(carried: Carried) -> AccountMove {
    let ended = timeout(PATIENCE, carried).await;
    ended.expect("the mover does not end").unwrap().unwrap()
}

fn installs(step: &AccountMoveStep) -> bool {
    matches!(step, AccountMoveStep::Install(_))
}

fn fences(step: &AccountMoveStep) -> bool {
    matches!(step, AccountMoveStep::Fence)
}

/// At this step the account is fenced.
fn completes(step: &AccountMoveStep) -> bool {
    matches!(step, AccountMoveStep::Complete { .. })
}

fn opens(step: &AccountMoveStep) -> bool {
    matches!(step, AccountMoveStep::Open)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_paused_during_the_copy_waits_until_it_is_resumed() {
    let scene = Scene::begin().await;
    let (gate, carried) = scene.held_at(installs).await;
    scene.pause(true).await;
    gate.go_on.notify_one();
    let rests = soon(carried).await;
    assert_eq!(
        (&rests.state, rests.copy_progress.may_be_fenced),
        (&AccountMoveState::Copying, false)
    );
    assert_eq!(scene.due().await, []);
    scene.goes_on().await;
    scene.pause(false).await;
    assert_eq!(scene.carry_on().await.state, AccountMoveState::Moved);
    let target = scene.target();
    scene.end_on(target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_moves_can_be_paused_and_resumed() {
    let scene = Scene::begin().await;
    let (gate, carried) = scene.held_at(installs).await;
    scene.throttle.set_paused(true);
    gate.go_on.notify_one();
    scene.goes_on().await;
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert!(!carried.is_finished());
    assert_eq!(scene.last().await.state, AccountMoveState::Copying);
    assert_eq!(shard_of(&scene.client, scene.account).await, scene.home);
    scene.throttle.set_paused(false);
    assert_eq!(soon(carried).await.state, AccountMoveState::Moved);
    let target = scene.target();
    scene.end_on(target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_leaves_no_account_fenced() {
    let scene = Scene::begin().await;
    // The mover dies while the account is fenced, and moves are paused: the account is served again all the same.
    let (_gate, carried) = scene.held_at(completes).await;
    assert!(matches!(scene.stage(scene.home).await, AccountMoveStage::Fenced(_)));
    scene.pause(true).await;
    scene.throttle.set_paused(true);
    carried.abort();
    let stays = scene.carry_on().await;
    assert!(matches!(stays.state, AccountMoveState::Failed(_)), "{stays:?}");
    scene.goes_on().await;
    // After a mover died just before the fence the move pauses, and does not copy again and again.
    scene.throttle.set_paused(false);
    ask_for(&scene.client, scene.account).await;
    let (_gate, carried) = scene.held_at(fences).await;
    scene.pause(true).await;
    carried.abort();
    assert!(scene.last().await.copy_progress.may_be_fenced);
    let rests = scene.carry_on().await;
    assert_eq!(
        (&rests.state, rests.copy_progress.may_be_fenced),
        (&AccountMoveState::Copying, false)
    );
    assert_eq!(scene.due().await, []);
    scene.goes_on().await;
    // A living mover continues to its end.
    scene.pause(false).await;
    let (gate, carried) = scene.held_at(completes).await;
    scene.pause(true).await;
    scene.throttle.set_paused(true);
    gate.go_on.notify_one();
    assert_eq!(soon(carried).await.state, AccountMoveState::Moved);
    let target = scene.target();
    scene.end_on(target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_rate_applies_at_once_and_a_slow_move_can_be_cancelled() {
    let scene = Scene::begin().await;
    scene.throttle.set_rate(Some(1));
    let (mover, _gate) = scene.gate(|_| false, false);
    let of = scene.due().await.remove(0);
    let carried = tokio::spawn(async move { mover.advance(&of).await });
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert!(!carried.is_finished());
    scene.goes_on().await;
    scene.throttle.set_rate(None);
    assert_eq!(soon(carried).await.state, AccountMoveState::Moved);
    // A mover that waits for hours because of a low speed limit is cancelled or paused at once.
    scene.throttle.set_rate(Some(1));
    for cancels in [false, true] {
        ask_for(&scene.client, scene.account).await;
        while scene.due().await[0].state == AccountMoveState::Moved {
            // The remains of the first move are removed first.
            scene.carry_on().await;
        }
        let (gate, carried) = scene.held_at(installs).await;
        gate.go_on.notify_one();
        tokio::time::sleep(Duration::from_millis(300)).await;
        if cancels {
            scene.cancel().await;
        } else {
            scene.pause(true).await;
        }
        let told = soon(carried).await;
        assert_eq!(told.paused, !cancels);
        if !cancels {
            scene.pause(false).await;
        }
    }
    let stays = scene.carry_on().await;
    assert!(matches!(stays.state, AccountMoveState::Failed(_)), "{stays:?}");
    let there = scene.target();
    scene.end_on(there).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_can_be_cancelled_until_it_is_committed() {
    let scene = Scene::begin().await;
    // During the copy, just before the fence, and in it.
    let steps: [(At, bool); 3] = [(installs, false), (fences, true), (completes, true)];
    for (at, is_last) in steps {
        let (gate, carried) = scene.held_at(at).await;
        let said = scene.cancel().await;
        assert!(matches!(said, MetaReply::AccountMove(_)), "{said:?}");
        gate.go_on.notify_one();
        let mut told = soon(carried).await;
        if !is_last {
            assert!(matches!(told.state, AccountMoveState::Abandoned(_)), "{told:?}");
            told = scene.carry_on().await;
        }
        // From the fence on the account returns to service without another mover.
        let cancelled = AccountMoveState::Failed("it was cancelled".to_owned());
        assert_eq!(told.state, cancelled);
        scene.goes_on().await;
        assert_eq!(shard_of(&scene.client, scene.account).await, scene.home);
        ask_for(&scene.client, scene.account).await;
    }
    // The account has arrived, and is not in service yet.
    let (gate, carried) = scene.held_at(opens).await;
    let said = scene.cancel().await;
    assert!(matches!(said, MetaReply::Refused(_)), "{said:?}");
    gate.go_on.notify_one();
    assert_eq!(soon(carried).await.state, AccountMoveState::Moved);
    let said = scene.cancel().await;
    assert!(matches!(said, MetaReply::Refused(_)), "{said:?}");
    let target = scene.target();
    scene.end_on(target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn movers_of_a_controller_that_is_deposed_stop_at_once() {
    let mut scene = Scene::begin().await;
    // The mover waits for a shard that never answers.
    let (_gate, carried) = scene.held_at(installs).await;
    scene.throttle.stop();
    let stopped = timeout(PATIENCE, carried).await;
    let stopped = stopped.expect("it does not stop").unwrap().unwrap();
    assert_eq!((stopped.state, stopped.takeover), (AccountMoveState::Copying, 1));
    scene.goes_on().await;
    // A mover of the next controller.
    scene.throttle = Arc::default();
    let (gate, carried) = scene.held_at(completes).await;
    // While the account is fenced, finishing is fastest.
    scene.throttle.stop();
    gate.go_on.notify_one();
    let moved = soon(carried).await;
    assert_eq!((moved.state, moved.takeover), (AccountMoveState::Moved, 2));
    let target = scene.target();
    scene.end_on(target).await;
}

impl Scene {
    /// Recovers the directory from a replica that lacks the decision about the move.
    async fn recover_directory(&self) {
        self.raise_level().await;
        self.done(MetaCommand::SkipIds { by: 1_000 }).await;
        let last = self.last().await;
        assert_eq!((last.doubtful, last.state), (true, AccountMoveState::Copying));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_step_does_not_open_an_account_on_the_wrong_shard() {
    let scene = Scene::begin().await;
    let (gate, carried) = scene.held(opens, true).await;
    scene.recover_directory().await;
    let stays = scene.carry_on().await;
    assert!(matches!(stays.state, AccountMoveState::Failed(_)), "{stays:?}");
    scene.goes_on().await;
    // The earlier mover continues only now.
    gate.go_on.notify_one();
    let _late = timeout(PATIENCE, carried).await.unwrap();
    assert_eq!(scene.stage(scene.home).await, AccountMoveStage::Served);
    assert_eq!(scene.stage(scene.target()).await, AccountMoveStage::Gone);
    let home = scene.home;
    scene.end_on(home).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_is_found_after_the_directory_lost_the_commit() {
    let scene = Scene::begin().await;
    let (gate, carried) = scene.held(opens, true).await;
    scene.recover_directory().await;
    // Even if the move is cancelled meanwhile.
    scene.cancel().await;
    gate.go_on.notify_one();
    let _late = timeout(PATIENCE, carried).await.unwrap();
    assert_eq!(scene.stage(scene.target()).await, AccountMoveStage::Served);
    let found = scene.carry_on().await;
    assert_eq!(found.state, AccountMoveState::Moved);
    let target = scene.target();
    scene.end_on(target).await;
}

impl Scene {
    /// Stops the account's clients.
    async fn rest(&mut self) {
        self.ledger.stop.store(true, Ordering::SeqCst);
        while let Some(ended) = self.users.join_next().await {
            ended.unwrap();
        }
    }

    /// Waits for the account in vain, as the directory names the wrong shard.
    async fn wait_in_vain(&self, impatient: &StoreClient) {
        let store: &dyn Mailstore = impatient;
        let waited = store.status(self.account, inbox()).await;
        assert!(matches!(waited, Err(StoreError::Unavailable(_))), "{waited:?}");
    }

    async fn request_move(&self, to: ShardId) {
        let accounts = vec![self.account];
        self.done(MetaCommand::MoveAccounts { accounts, to }).await;
    }

    /// Makes the directory name the account's first shard, without a step on any shard.
    async fn point_directory_home(&self) {
        self.request_move(self.home).await;
        let id = self.last().await.id;
        for command in [
            MetaCommand::ClaimMove { id, takeover_before: 0 },
            MetaCommand::CommitMove { id, takeover: 1, found_open: false },
            MetaCommand::EndMove { id, takeover: 1 },
        ] {
            self.done(command).await;
        }
        assert_eq!(shard_of(&self.client, self.account).await, self.home);
        assert_eq!(self.due().await, []);
    }

    async fn verify(self) {
        self.ledger.verify(&self.client).await;
        for shard in [1, 2] {
            self.cluster.verify(ShardId(shard)).await;
        }
        self.cluster.end().await;
    }
}

/// The directory is recovered from a replica older than the whole move, and names the account's old shard.
#[tokio::test(flavor = "multi_thread")]
async fn an_account_is_found_after_the_directory_lost_the_whole_move() {
    let mut scene = Scene::begin().await;
    let moved = scene.carry_on().await;
    assert_eq!(moved.state, AccountMoveState::Moved);
    scene.goes_on().await;
    scene.rest().await;
    // The directory's record is the old one, and the remains on the old shard stay.
    let (id, takeover) = (moved.id, moved.takeover);
    scene.done(MetaCommand::EndMove { id, takeover }).await;
    scene.raise_level().await;
    scene.point_directory_home().await;
    scene.wait_in_vain(&scene.cluster.impatient()).await;
    let found = scene.carry_on().await;
    assert_eq!((&found.state, found.copy_progress.messages), (&AccountMoveState::Moved, 0));
    assert_eq!(shard_of(&scene.client, scene.account).await, scene.target());
    scene.ledger.verify(&scene.client).await;
    // The next move removes those remains first.
    ask_for(&scene.client, scene.account).await;
    assert_eq!(scene.carry_on().await.state, AccountMoveState::Done);
    assert_eq!(scene.carry_on().await.state, AccountMoveState::Moved);
    assert_eq!(shard_of(&scene.client, scene.account).await, scene.home);
    scene.verify().await;
}

/// The directory does not know the move that had fenced the account, either.
#[tokio::test(flavor = "multi_thread")]
async fn an_account_fenced_by_a_lost_move_is_served_again() {
    let mut scene = Scene::begin().await;
    scene.rest().await;
    scene.raise_level().await;
    let impatient = scene.cluster.impatient();
    // Before and after the target shard has all data.
    for at in [completes, opens] {
        let (gate, carried) = scene.held(at, true).await;
        let id = scene.last().await.id;
        scene.cancel().await;
        let takeover = scene.last().await.takeover;
        scene.done(MetaCommand::EndMove { id, takeover }).await;
        assert_eq!(scene.due().await, []);
        scene.wait_in_vain(&impatient).await;
        let stays = scene.carry_on().await;
        assert!(matches!(stays.state, AccountMoveState::Failed(_)), "{stays:?}");
        assert_eq!(scene.stage(scene.home).await, AccountMoveStage::Served);
        scene.ledger.verify(&scene.client).await;
        // The earlier mover continues late.
        gate.go_on.notify_one();
        let _late = timeout(PATIENCE, carried).await.unwrap();
        assert_eq!(scene.stage(scene.target()).await, AccountMoveStage::Gone);
        ask_for(&scene.client, scene.account).await;
    }
    assert_eq!(scene.carry_on().await.state, AccountMoveState::Moved);
    scene.verify().await;
}

/// The directory has lost two moves, and the second one had fenced the account.
#[tokio::test(flavor = "multi_thread")]
async fn account_is_adopted_from_the_intermediate_shard_of_two_lost_moves() {
    let mut scene = Scene::begin().await;
    scene.rest().await;
    scene.raise_level().await;
    let third = ShardId(3);
    scene.cluster.add_shard(third).await;
    assert_eq!(scene.carry_on().await.state, AccountMoveState::Moved);
    for (next, is_named) in [(third, true), (scene.home, true), (third, false)] {
        scene.request_move(next).await;
        assert_eq!(scene.carry_on().await.state, AccountMoveState::Done);
        let (gate, carried) = scene.held(opens, true).await;
        scene.cancel().await;
        let AccountMove { id, takeover, .. } = scene.last().await;
        scene.done(MetaCommand::EndMove { id, takeover }).await;
        scene.point_directory_home().await;

        // An administrator names the shard, or a stalled client searches for it.
        match is_named {
            true => scene.request_move(scene.target()).await,
            false => scene.wait_in_vain(&scene.cluster.impatient()).await,
        }
        let found = scene.carry_on().await;
        assert_eq!(found.state, AccountMoveState::Moved);
        assert_eq!(shard_of(&scene.client, scene.account).await, scene.target());
        // The earlier mover continues late.
        gate.go_on.notify_one();
        let _late = timeout(PATIENCE, carried).await.unwrap();
        assert_eq!(scene.stage(next).await, AccountMoveStage::Gone);
        scene.ledger.verify(&scene.client).await;
    }
    scene.verify().await;
}

/// Access to shards that report the stage before their fence, as they do after a rollback.
struct LostFence(StoreClient);

impl ShardClient for LostFence {
    fn shard_command(&self, shard: ShardId, command: ShardCommand) -> StoreFuture<'_, ShardReply> {
        self.0.shard_command(shard, command)
    }

    fn shard_query(&self, shard: ShardId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        async move {
            let mut answer = ShardClient::shard_query(&self.0, shard, query).await;
            if let Ok(ShardAnswer::AccountMoveProgress(Some(progress))) = &mut answer
                && let AccountMoveStage::Fenced(round) = progress.stage
            {
                progress.stage = AccountMoveStage::Copying(round);
            }
            answer
        }
        .boxed()
    }

    fn log_time(&self, group: ShardId) -> StoreFuture<'_, Timestamp> {
        ShardClient::log_time(&self.0, group)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_copy_is_kept_if_the_source_was_rolled_back() {
    let mut scene = Scene::begin().await;
    scene.rest().await;
    scene.raise_level().await;
    let (_gate, carried) = scene.held(opens, true).await;
    carried.abort();
    let (mut mover, _) = scene.gate(|_| false, false);
    mover.shards = Arc::new(LostFence(scene.client.clone()));
    let state = mover.advance(&scene.last().await).await.unwrap().state;
    assert!(
        matches!(&state, AccountMoveState::Failed(cause) if cause.contains("rolled back")),
        "{state:?}"
    );
    assert_eq!(scene.stage(scene.target()).await, AccountMoveStage::Complete);
    scene.request_move(scene.target()).await;
    // A source that has its fence makes the copy redundant.
    scene.carry_on().await;
    assert_eq!(scene.stage(scene.target()).await, AccountMoveStage::Gone);
    scene.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_erases_a_kept_copy() {
    let mut scene = Scene::begin().await;
    scene.rest().await;
    scene.raise_level().await;
    let (_gate, carried) = scene.held(opens, true).await;
    carried.abort();
    // The source serves the account again, as after a rollback.
    let last = scene.last().await;
    let unfence = ShardCommand::MoveAccount(mailrook_mailbox::AccountMoveCommand {
        account: scene.account,
        token: mailrook_mailbox::MoveFencingToken { move_id: last.id, takeover: last.takeover },
        step: AccountMoveStep::Return,
        cursor: Vec::new(),
    });
    ShardClient::shard_command(&scene.client, scene.home, unfence).await.unwrap();
    assert_eq!(scene.stage(scene.target()).await, AccountMoveStage::Complete);
    let address = mailrook_types::Address::parse("someone@example.test").unwrap();
    scene.say(MetaCommand::RemoveAccount(address)).await;
    assert_eq!(scene.stage(scene.target()).await, AccountMoveStage::Gone);
    scene.cluster.end().await;
}
