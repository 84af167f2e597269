//! From users' actions to the model and the sinks.

use futures::future::BoxFuture;
use mailrook_store_api::{
    AppendRequest, DirectoryCalls, MailstoreCalls, PreparedMessage, StoreError,
    meta::{NewAccount, meta_command},
    shard::{MailboxRef, account_operation},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{
    Address, BlobHash, Domain, FlagUpdate, Flags, Keyword, MailboxName, Timestamp, TrainingLabel,
};

use super::*;
use crate::{MessageTokens, TrainingSample, TrainingVerdict, VerdictSink, VerdictSource};

type Label = Option<TrainingLabel>;
type Messages = (MailboxId, UidSet);

const JUNK: Label = Some(TrainingLabel::Junk);
const GOOD: Label = Some(TrainingLabel::Good);
const USER: VerdictSource = VerdictSource::User;
const HOUR: Duration = Duration::from_secs(3600);

/// Sink that notes each verdict's source, previous label and label.
#[derive(Default)]
struct Recorder {
    heard: Mutex<Vec<(VerdictSource, Label, Label)>>,
    next_error: Mutex<Option<StoreError>>,
}

impl VerdictSink for Recorder {
    fn apply<'a>(
        &'a self,
        _: Option<AccountId>,
        verdicts: &'a [TrainingVerdict],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let error = self.next_error.lock().take();
        if error.is_none() {
            let notes = (verdicts.iter()).map(|one| (one.source, one.previous, one.label));
            self.heard.lock().extend(notes);
        }
        Box::pin(std::future::ready(error.map_or(Ok(()), Err)))
    }
}

async fn add_account(cluster: &MemoryCluster, number: u64) -> AccountId {
    let new = meta_command::add_account(NewAccount {
        address: Address::parse(&format!("user{number}@example.test")).unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    cluster.write(new).await.unwrap().unwrap().id
}

struct Rig {
    cluster: MemoryCluster,
    store: Arc<dyn Mailstore>,
    model: Arc<JunkClassifier>,
    trainer: JunkTrainer,
    sink: Arc<Recorder>,
    account: AccountId,
}

impl Rig {
    async fn new(delay: Option<Duration>) -> Rig {
        let cluster = MemoryCluster::new();
        let domain = meta_command::add_domain(Domain::parse("example.test").unwrap());
        cluster.write(domain).await.unwrap().unwrap();
        let account = add_account(&cluster, 0).await;
        let model = JunkClassifier::new(Arc::new(cluster.clone()));
        let store: Arc<dyn Mailstore> = Arc::new(cluster.clone());
        let sink = Arc::new(Recorder::default());
        model.add_sink(Arc::clone(&sink) as _);
        Rig {
            trainer: JunkTrainer::with_ham_delay(Arc::clone(&model), Arc::clone(&store), delay),
            cluster,
            store,
            model,
            sink,
            account,
        }
    }

    async fn add(&self, mailbox: &str, field: &str, count: usize) -> Messages {
        let message = |number: usize| {
            let raw = format!("{field}\r\nMessage-ID: <{number}@b.test>\r\n\r\nsome words\r\n");
            let message = Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap());
            (message, Flags::default(), Timestamp::from_secs(1))
        };
        let request = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
            messages: (0..count).map(message).collect(),
        };
        let mut sequence = self.store.open_operation_sequence().await.unwrap();
        let appended = self.store.append(&mut sequence, self.account, request);
        let appended = appended.await.unwrap().unwrap();
        (appended.mailbox, appended.uids)
    }

    async fn add_read(&self, mailbox: &str, field: &str) -> Messages {
        let message = self.add(mailbox, field, 1).await;
        self.record(&message, UserMailAction::Read);
        message
    }

    fn record(&self, messages: &Messages, action: UserMailAction<'_>) {
        (self.trainer).record_action(self.account, messages.0, &messages.1, action);
    }

    fn record_move(&self, old: &Messages, new: &Messages) {
        let (from, uids) = (old.0, &old.1);
        self.record(new, UserMailAction::Copied { from, uids });
    }

    async fn move_unrecorded(&self, messages: &Messages, to: &str) -> Messages {
        let to = MailboxRef::Name(MailboxName::parse(to).unwrap());
        let call = account_operation::copy(messages.0, messages.1.clone(), to, true);
        let mut sequence = self.store.open_operation_sequence().await.unwrap();
        let moved = self.store.write_account(&mut sequence, self.account, call);
        let moved = moved.await.unwrap().unwrap();
        (moved.mailbox, moved.to)
    }

    async fn move_to(&self, messages: &Messages, to: &str) -> Messages {
        let moved = self.move_unrecorded(messages, to).await;
        self.record_move(messages, &moved);
        moved
    }

    fn mark(&self, messages: &Messages, update: FlagUpdate, keyword: &str) {
        let mut flags = Flags::default();
        flags.insert_keyword(Keyword::parse(keyword).unwrap());
        let flags = &flags;
        self.record(messages, UserMailAction::Flagged { update, flags });
    }

    /// Returns the numbers of spam and ham in the user's model, as of `later` from now.
    async fn learnt(&self, later: Duration) -> (u32, u32) {
        self.trainer.flush().await;
        let then = Timestamp::now().saturating_add(later);
        self.trainer.state.kept_mail.check_due(then).await.unwrap();
        let stats = self.model.stats(Some(self.account)).await.unwrap();
        (stats.junk, stats.good)
    }
}

#[tokio::test(start_paused = true)]
async fn new_site_learns_read_mail_early_and_unlearns_what_is_not_kept() {
    let rig = Rig::new(None).await;
    let kept = rig.add_read("INBOX", "Subject: kept").await;
    let filed = rig.add_read("INBOX", "Subject: filed").await;
    let deleted = rig.add_read("INBOX", "Subject: deleted").await;
    let reported = rig.add_read("INBOX", "Subject: reported").await;
    rig.add_read("INBOX", "Auto-Submitted: auto-replied").await;
    for mailbox in ["Junk", "Trash", "Sent"] {
        rig.add_read(mailbox, &format!("Subject: {mailbox}")).await;
    }
    assert_eq!(rig.learnt(HOUR / 60).await, (0, 4));
    rig.move_to(&filed, "Archive").await;
    rig.move_to(&deleted, "Trash").await;
    rig.move_to(&reported, "Junk").await;
    assert_eq!(rig.learnt(HOUR).await, (1, 2));
    assert_eq!(rig.learnt(25 * HOUR).await, (1, 2));
    rig.move_to(&kept, "Trash").await;
    assert_eq!(rig.learnt(99 * HOUR).await, (1, 2));
    assert_eq!(*rig.sink.heard.lock(), [(USER, None, JUNK)]);
}

fn ham_samples(count: u8) -> Vec<TrainingSample> {
    let ham = |number: u8| TrainingSample {
        message: BlobHash([number; 32]),
        tokens: MessageTokens::from_message(b"Subject: agenda\r\n\r\n"),
        label: GOOD,
        is_guess: false,
    };
    (0..count).map(ham).collect()
}

#[tokio::test(start_paused = true)]
async fn user_who_reports_spam_learns_early_at_a_full_site() {
    let rig = Rig::new(None).await;
    rig.model.learn(None, &ham_samples(210)).await.unwrap();
    let spam = rig.add("INBOX", "Subject: offer", 1).await;
    rig.mark(&spam, FlagUpdate::Add, "$Junk");
    rig.trainer.flush().await;
    rig.add_read("INBOX", "Subject: wanted").await;
    assert_eq!(rig.learnt(HOUR).await, (1, 1));
}

#[tokio::test(start_paused = true)]
async fn reader_with_a_full_model_stops_learning_early() {
    let rig = Rig::new(None).await;
    rig.model.learn_privately(rig.account, &ham_samples(200)).await.unwrap();
    rig.add_read("INBOX", "Subject: one more").await;
    for (later, site_ham) in [(HOUR, 0), (25 * HOUR, 1)] {
        assert_eq!(rig.learnt(later).await, (0, 200));
        assert_eq!(rig.model.stats(None).await.unwrap().good, site_ham);
    }
}

#[tokio::test(start_paused = true)]
async fn site_without_spam_stops_learning_early_when_it_takes_no_more_guesses() {
    let rig = Rig::new(None).await;
    rig.add_read("INBOX", "Subject: before").await;
    rig.trainer.flush().await;
    rig.model.learn(None, &ham_samples(200)).await.unwrap();
    rig.add_read("INBOX", "Subject: after").await;
    assert_eq!(rig.learnt(HOUR).await, (0, 0));
    assert_eq!(rig.learnt(25 * HOUR).await, (0, 2));
}

#[tokio::test(start_paused = true)]
async fn follower_runs_only_the_checks_that_the_leader_has_left() {
    let rig = Rig::new(Some(HOUR)).await;
    let just_due = HOUR + Duration::from_secs(1);
    rig.add_read("INBOX", "Subject: at the leader").await;
    assert_eq!(rig.learnt(just_due).await, (0, 1));
    rig.cluster.become_follower();
    rig.add_read("INBOX", "Subject: at a follower").await;
    assert_eq!(rig.learnt(just_due).await, (0, 1));
    assert_eq!(rig.learnt(2 * HOUR).await, (0, 2));
}

#[tokio::test(start_paused = true)]
async fn reading_teaches_no_ham_after_a_withdrawn_report() {
    let rig = Rig::new(None).await;
    let message = rig.add("INBOX", "Subject: doubtful", 1).await;
    rig.mark(&message, FlagUpdate::Add, "$Junk");
    rig.mark(&message, FlagUpdate::Remove, "$Junk");
    rig.trainer.flush().await;
    rig.record(&message, UserMailAction::Read);
    assert_eq!(rig.learnt(25 * HOUR).await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn configured_waiting_period_survives_a_restart() {
    let mut rig = Rig::new(Some(HOUR)).await;
    rig.add_read("INBOX", "Subject: kept").await;
    let deleted = rig.add_read("INBOX", "Subject: deleted").await;
    rig.trainer.stop().await;
    let (model, store) = (Arc::clone(&rig.model), Arc::clone(&rig.store));
    rig.trainer = JunkTrainer::with_ham_delay(model, store, Some(HOUR));
    assert_eq!(rig.learnt(HOUR / 2).await, (0, 0));
    rig.move_to(&deleted, "Trash").await;
    assert_eq!(rig.learnt(2 * HOUR).await, (0, 1));
}

#[tokio::test(start_paused = true)]
async fn not_junk_keyword_only_reverses_a_spam_verdict() {
    let rig = Rig::new(None).await;
    let missed = rig.add("INBOX", "Subject: missed", 1).await;
    for (update, keyword, expected) in [
        (FlagUpdate::Add, "NonJunk", (0, 0)),
        (FlagUpdate::Add, "$NotJunk", (0, 0)),
        (FlagUpdate::Add, "Junk", (1, 0)),
        (FlagUpdate::Remove, "Junk", (0, 0)),
        (FlagUpdate::Add, "NonJunk", (0, 1)),
    ] {
        rig.mark(&missed, update, keyword);
        assert_eq!(rig.learnt(HOUR).await, expected, "{update:?} {keyword}");
    }
    let caught = rig.add("Junk", "Subject: caught", 1).await;
    rig.mark(&caught, FlagUpdate::Add, "NonJunk");
    assert_eq!(rig.learnt(HOUR).await, (0, 2));
}

#[tokio::test(start_paused = true)]
async fn large_report_reaches_each_sink_once_although_one_fails() {
    let rig = Rig::new(None).await;
    let flaky = Arc::new(Recorder::default());
    *flaky.next_error.lock() = Some(StoreError::Unavailable("no leader".to_owned()));
    rig.model.add_sink(Arc::clone(&flaky) as _);
    let mut all = rig.add("INBOX", "Subject: 0", 25).await;
    for number in 1..20 {
        let more = rig.add("INBOX", &format!("Subject: {number}"), 25).await;
        all.1 = all.1.union(&more.1);
    }
    let moved = rig.move_to(&all, "Junk").await;
    rig.mark(&moved, FlagUpdate::Add, "$Junk");
    rig.trainer.flush().await;
    for sink in [&rig.sink, &flaky] {
        assert_eq!(*sink.heard.lock(), [(USER, None, JUNK); 500]);
    }
}

#[tokio::test(start_paused = true)]
async fn verdicts_follow_a_message_that_has_moved_on() {
    let rig = Rig::new(None).await;
    let mut places = vec![rig.add("INBOX", "Subject: mistake", 1).await];
    for mailbox in ["Junk", "INBOX", "Archive"] {
        let moved = rig.move_unrecorded(places.last().unwrap(), mailbox).await;
        places.push(moved);
    }
    for step in places.windows(2) {
        rig.record_move(&step[0], &step[1]);
    }
    assert_eq!(rig.learnt(HOUR).await, (0, 1));
    let expected = [(USER, None, JUNK), (USER, JUNK, GOOD)];
    assert_eq!(*rig.sink.heard.lock(), expected);
}

#[tokio::test(start_paused = true)]
async fn imports_and_commands_reach_the_sinks() {
    let rig = Rig::new(None).await;
    let (junk, uids) = rig.add("Junk", "Subject: old", 1).await;
    rig.model.seed(&*rig.store, rig.account).await.unwrap();
    let locations = [(junk, uids.first().unwrap())];
    for label in [GOOD, GOOD, None] {
        let trained = (rig.model).train_on_mailbox(&*rig.store, rig.account, &locations, label);
        trained.await.unwrap();
    }
    let expected = [
        (VerdictSource::Import, None, JUNK),
        (VerdictSource::Command, JUNK, GOOD),
        (VerdictSource::Command, GOOD, None),
    ];
    assert_eq!(*rig.sink.heard.lock(), expected);
}

#[tokio::test(start_paused = true)]
async fn moving_by_append_undoes_and_repeats_a_report() {
    let rig = Rig::new(None).await;
    for (mailbox, fields, expected) in [
        ("Junk", "X-TUID: a\r\nSubject: mistake", (1, 0)),
        ("INBOX", "X-TUID: b\r\nSubject: other", (1, 0)),
        ("Trash", "X-TUID: c\r\nSubject: mistake", (1, 0)),
        ("INBOX", "X-TUID: d\r\nSubject: mistake", (0, 1)),
        ("Junk", "X-TUID: e\r\nSubject: mistake", (1, 0)),
    ] {
        let upload = rig.add(mailbox, fields, 1).await;
        rig.record(&upload, UserMailAction::Appended);
        assert_eq!(rig.learnt(HOUR).await, expected, "{fields}");
    }
}

#[tokio::test(start_paused = true)]
async fn expunge_waits_only_for_reports_in_its_mailbox() {
    let rig = Rig::new(None).await;
    let spam = rig.add("INBOX", "Subject: spam", 3).await;
    let moved = rig.move_to(&spam, "Junk").await;
    for (mailbox, heard) in [(spam.0, 0), (moved.0, 3)] {
        rig.trainer.before_expunge(rig.account, Some(mailbox)).await;
        assert_eq!(rig.sink.heard.lock().len(), heard);
    }
}

#[tokio::test(start_paused = true)]
async fn busy_accounts_cost_a_few_queries_each() {
    const ACCOUNTS: u64 = 12;
    let mut rig = Rig::new(Some(HOUR)).await;
    let mut users = Vec::new();
    for number in 1..=ACCOUNTS {
        rig.account = add_account(&rig.cluster, number).await;
        let read = rig.add_read("INBOX", "Subject: read").await;
        let old = rig.add("INBOX", "Subject: filed", 1).await;
        let filed = rig.move_unrecorded(&old, "Archive").await;
        users.push((rig.account, read, old, filed));
    }
    rig.trainer.flush().await;
    let before = rig.cluster.mail_queries();
    for _ in 0..30 {
        for (account, read, old, filed) in &users {
            rig.account = *account;
            rig.record(read, UserMailAction::Appended);
            rig.record(read, UserMailAction::Read);
            rig.record_move(old, filed);
            rig.trainer.before_expunge(*account, None).await;
        }
        sleep(Duration::from_millis(5)).await;
    }
    sleep(Duration::from_secs(2)).await;
    assert!(rig.trainer.is_idle());
    // One per mailbox, and three more whenever the roles expire, which they do in real time.
    let queries = rig.cluster.mail_queries() - before;
    assert!((ACCOUNTS..=8 * ACCOUNTS).contains(&queries), "{queries}");
    assert_eq!(rig.learnt(2 * HOUR).await, (0, 2));
}

#[tokio::test(start_paused = true)]
async fn reports_and_rescues_do_not_linger_behind_guesses() {
    let rig = Rig::new(Some(HOUR)).await;
    let mut message = rig.add_read("INBOX", "Subject: mistake").await;
    for (mailbox, heard) in [("Junk", 1), ("INBOX", 2)] {
        rig.trainer.flush().await;
        rig.add_read("INBOX", "Subject: other").await;
        message = rig.move_to(&message, mailbox).await;
        sleep(Duration::from_millis(50)).await;
        assert_eq!(rig.sink.heard.lock().len(), heard);
    }
}

#[tokio::test(start_paused = true)]
async fn expunge_waits_for_a_report_whose_message_has_moved_on() {
    let rig = Rig::new(Some(HOUR)).await;
    let spam = rig.add_read("INBOX", "Subject: spam").await;
    rig.trainer.flush().await;
    let deleted = rig.move_unrecorded(&spam, "Trash").await;
    rig.mark(&spam, FlagUpdate::Add, "$Junk");
    rig.record_move(&spam, &deleted);
    rig.trainer.before_expunge(rig.account, Some(deleted.0)).await;
    assert_eq!(*rig.sink.heard.lock(), [(USER, None, JUNK)]);
}

#[tokio::test(start_paused = true)]
async fn training_skips_a_message_that_needs_a_failed_or_hung_tier() {
    for delay in [Duration::ZERO, HOUR] {
        let rig = Rig::new(None).await;
        let old = rig.add("INBOX", &format!("Subject: {}", "old ".repeat(100)), 1).await;
        let new = rig.add("INBOX", "Subject: new", 1).await;
        rig.cluster.set_tier_outage(200..300, delay);
        let started = tokio::time::Instant::now();
        rig.move_to(&(old.0, old.1.union(&new.1)), "Junk").await;
        rig.trainer.flush().await;
        assert_eq!(*rig.sink.heard.lock(), [(USER, None, JUNK)]);
        assert!(started.elapsed() < HOUR);
    }
}
