//! Models on the in-memory store: each label counts once, on every front end, whatever fails.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use futures::FutureExt;
use mailrook_store_api::{
    SharedTables, StoreError, StoreFuture,
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, BlobHash, TrainingLabel};
use proptest::prelude::*;
use tokio::time::advance;

use crate::{
    ClassificationError, JunkClassifier, JunkVerdict, MessageTokens, REFRESH_INTERVAL,
    TrainingSample,
    counts::{CountsDelta, ModelCounts},
    model_copy::ModelCopy,
    scope::ModelScope,
};

mod samples;

const ALICE: Option<AccountId> = Some(AccountId(7));

fn message(number: u32, words: &str) -> String {
    format!("Subject: {words}\r\n\r\n{words} number{}\r\n", letters(number))
}

/// Number written in letters, as digits are normalized.
fn letters(number: u32) -> String {
    let digits = number.to_string();
    digits.bytes().map(|digit| char::from(digit + 49)).collect()
}

fn lesson(text: &str, label: Option<TrainingLabel>) -> TrainingSample {
    TrainingSample {
        message: BlobHash(*blake3::hash(text.as_bytes()).as_bytes()),
        tokens: MessageTokens::from_message(text.as_bytes()),
        label,
        is_guess: false,
    }
}

/// Messages of both labels, with words that are typical of each.
fn lessons(numbers: Range<u32>) -> Vec<TrainingSample> {
    let both = |number| {
        let junk = message(number, "cheap pills offer without prescription click");
        let good = message(number, "minutes of our meeting with the agenda attached");
        [lesson(&junk, Some(TrainingLabel::Junk)), lesson(&good, Some(TrainingLabel::Good))]
    };
    numbers.flat_map(both).collect()
}

fn counted(samples: &[TrainingSample]) -> ModelCounts {
    let mut counts = ModelCounts::default();
    let changes = samples.iter().map(|sample| (&sample.tokens, None, sample.label));
    counts.add(&CountsDelta::from_label_changes(changes));
    counts
}

async fn counts(shared: impl SharedTables, scope: ModelScope) -> ModelCounts {
    let copy = ModelCopy::new(scope, Arc::new(shared));
    copy.catch_up(&mut *copy.position.lock().await).await.unwrap();
    copy.counts.read().clone()
}

#[tokio::test]
async fn what_was_learnt_is_known_again() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    let pills =
        MessageTokens::from_message(message(1000, "cheap pills without prescription").as_bytes());
    let agenda = MessageTokens::from_message(message(1000, "agenda of the meeting").as_bytes());
    let too_little = model.classify(ALICE, &pills).await.unwrap_err();
    assert_eq!(too_little, ClassificationError::TooFewMessages { junk: 0, good: 0 });

    assert_eq!(model.learn(None, &lessons(0..200)).await.unwrap(), 400);
    let junk = model.classify(ALICE, &pills).await.unwrap();
    assert_eq!(junk.verdict(), JunkVerdict::Junk, "{junk}");
    assert_eq!((junk.site_messages, junk.user_messages), ((200, 200), None));
    let good = model.classify(ALICE, &agenda).await.unwrap();
    assert_eq!(good.verdict(), JunkVerdict::Good, "{good}");
    let unknown = model.classify(ALICE, &MessageTokens::default()).await.unwrap();
    assert_eq!(unknown.verdict(), JunkVerdict::Unsure, "{unknown}");
}

#[tokio::test]
async fn a_users_own_mail_has_the_last_word_on_it() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    model.learn(None, &lessons(0..200)).await.unwrap();
    // Alice is a pharmacist, and does not want to read about meetings.
    let turned = |mut lesson: TrainingSample| {
        lesson.label = match lesson.label {
            Some(TrainingLabel::Junk) => Some(TrainingLabel::Good),
            _ => Some(TrainingLabel::Junk),
        };
        lesson
    };
    let own: Vec<_> = lessons(300..330).into_iter().map(turned).collect();
    model.learn(ALICE, &own).await.unwrap();
    let pills =
        MessageTokens::from_message(message(1000, "cheap pills without prescription").as_bytes());
    let of_alice = model.classify(ALICE, &pills).await.unwrap();
    assert_eq!(of_alice.user_messages, Some((30, 30)));
    assert_eq!(of_alice.verdict(), JunkVerdict::Good, "{of_alice}");
    let of_bob = model.classify(Some(AccountId(8)), &pills).await.unwrap();
    assert_ne!(of_bob.verdict(), JunkVerdict::Good, "{of_bob}");
}

#[tokio::test]
async fn one_user_alone_does_not_teach_the_site() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    let alice = AccountId(7);
    let teach = async |account, samples: &[TrainingSample]| {
        for some in samples.chunks(50) {
            model.learn_from_user(account, some).await.unwrap();
        }
    };
    let known = async |account| {
        let stats = model.stats(account).await.unwrap();
        stats.junk + stats.good
    };
    teach(alice, &lessons(0..200)).await;
    assert_eq!((known(ALICE).await, known(None).await), (400, 200));
    // Another user can still teach the site.
    teach(AccountId(8), &lessons(200..225)).await;
    assert_eq!(known(None).await, 250);
    // After a reset the site learns from all users again.
    model.forget(None).await.unwrap();
    teach(alice, &lessons(300..325)).await;
    assert_eq!(known(None).await, 50);
}

#[tokio::test]
async fn it_is_known_what_a_user_has_said_of_a_message() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    let sample = lesson("Subject: x\r\n\r\ncheap\r\n", Some(TrainingLabel::Junk));
    let (alice, message) = (AccountId(7), sample.message);
    let said = async |account| model.learnt_label(account, message).await.unwrap();
    assert_eq!(said(alice).await, None);
    model.learn_from_user(alice, &[sample]).await.unwrap();
    assert_eq!(said(alice).await, Some(TrainingLabel::Junk));
    assert_eq!(said(AccountId(8)).await, None);
    model.forget(ALICE).await.unwrap();
    assert_eq!(said(alice).await, None);
}

/// Guesses must not drown the junk of a user who answers and files mail all day.
#[tokio::test]
async fn good_mail_leaves_junk_its_share() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    let (mut junk, mut good) = (Vec::new(), Vec::new());
    for sample in lessons(0..150) {
        match sample.label {
            Some(TrainingLabel::Junk) => junk.push(sample),
            _ => good.push(TrainingSample { is_guess: true, ..sample }),
        }
    }
    for some in good.chunks(20).chain(junk[..40].chunks(20)) {
        model.learn_from_user(AccountId(7), some).await.unwrap();
    }
    let site = model.stats(None).await.unwrap();
    assert_eq!((site.junk, site.good), (40, 100));
}

#[tokio::test]
async fn who_writes_many_words_does_not_teach_more() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    // The user's own model is halved each time that it is full.
    for number in 0..150_u32 {
        let words = (0..1_300).map(|word| format!("w{}", letters(number * 10_000 + word)));
        let text = message(number, &words.collect::<Vec<_>>().join(" "));
        let sample = lesson(&text, Some(TrainingLabel::Junk));
        let learnt = model.learn_from_user(AccountId(7), &[sample]).await;
        assert_eq!(learnt.unwrap(), 1);
    }
    let (own, site) = (model.stats(ALICE).await, model.stats(None).await);
    assert!(own.unwrap().junk < 100, "it was not full");
    assert!(site.unwrap().junk < 20);
}

#[tokio::test]
async fn the_first_user_of_a_site_judges_nobody_elses_mail() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    for some in lessons(0..150).chunks(50) {
        model.learn_from_user(AccountId(7), some).await.unwrap();
    }
    let pills =
        MessageTokens::from_message(message(1000, "cheap pills without prescription").as_bytes());
    let own = model.classify(ALICE, &pills).await.unwrap();
    assert_eq!((own.verdict(), own.user_messages), (JunkVerdict::Junk, Some((150, 150))));
    let others = model.classify(Some(AccountId(8)), &pills).await;
    assert!(matches!(others, Err(ClassificationError::TooFewMessages { .. })));
}

#[tokio::test]
async fn a_message_is_learnt_once_and_unlearnt_when_it_is_something_else() {
    let twin = MemoryCluster::new();
    let (here, there) = (
        JunkClassifier::new(Arc::new(twin.clone())),
        JunkClassifier::new(Arc::new(twin.connect_process())),
    );
    let text = message(1, "is it?");
    for (model, label, learnt) in [
        (&here, Some(TrainingLabel::Junk), 1),
        (&there, Some(TrainingLabel::Junk), 0),
        (&there, Some(TrainingLabel::Good), 1),
        (&here, Some(TrainingLabel::Good), 0),
    ] {
        let done = model.learn(ALICE, &[lesson(&text, label)]).await.unwrap();
        assert_eq!(done, learnt, "{label:?}");
    }
    let good = counted(&[lesson(&text, Some(TrainingLabel::Good))]);
    assert_eq!(counts(twin.clone(), ModelScope::Site).await, good);
    assert_eq!(here.learn(ALICE, &[lesson(&text, None)]).await.unwrap(), 1);
    assert_eq!(counts(twin.clone(), ModelScope::Site).await, ModelCounts::default());
    // The same message twice in one call: the last label counts.
    let twice =
        [lesson(&text, Some(TrainingLabel::Junk)), lesson(&text, Some(TrainingLabel::Good))];
    here.learn(None, &twice).await.unwrap();
    assert_eq!(counts(twin, ModelScope::Site).await, good);
}

#[tokio::test]
async fn a_guess_counts_until_somebody_says_something() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    let text = message(1, "is it?");
    let guess = TrainingSample { is_guess: true, ..lesson(&text, Some(TrainingLabel::Good)) };
    for (lesson, junk, good) in
        [(guess.clone(), 0, 1), (lesson(&text, Some(TrainingLabel::Junk)), 1, 0), (guess, 1, 0)]
    {
        model.learn(None, &[lesson]).await.unwrap();
        let stats = model.stats(None).await.unwrap();
        assert_eq!((stats.junk, stats.good), (junk, good));
    }
}

#[tokio::test]
async fn guesses_end_when_there_is_enough_good_mail() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    let text = |number| message(number, "filed away");
    let guess = |number| TrainingSample {
        is_guess: true,
        ..lesson(&text(number), Some(TrainingLabel::Good))
    };
    let guesses: Vec<_> = (0..250).map(guess).collect();
    for some in guesses.chunks(50) {
        model.learn(None, some).await.unwrap();
    }
    assert_eq!(model.stats(None).await.unwrap().good, 200);
    assert!(model.wants_guesses(AccountId(7)).await, "not for the user");
    // An explicit label still counts.
    let said = lesson(&text(300), Some(TrainingLabel::Good));
    assert_eq!(model.learn(None, &[said]).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn two_front_ends_know_the_same_within_the_bound() {
    let twin = MemoryCluster::new();
    let here = JunkClassifier::new(Arc::new(twin.clone()));
    let there = JunkClassifier::new(Arc::new(twin.connect_process()));
    let pills =
        MessageTokens::from_message(message(1000, "cheap pills without prescription").as_bytes());
    here.learn(None, &lessons(0..200)).await.unwrap();
    assert_eq!(there.classify(ALICE, &pills).await.unwrap().site_messages, (200, 200));
    here.learn(None, &lessons(200..210)).await.unwrap();
    advance(REFRESH_INTERVAL).await;
    assert_eq!(there.classify(ALICE, &pills).await.unwrap().site_messages, (210, 210));
}

#[tokio::test(start_paused = true)]
async fn without_the_tables_an_old_copy_goes_on() {
    let twin = MemoryCluster::new();
    let (used, new) = (twin.connect_process(), twin.connect_process());
    let pills =
        MessageTokens::from_message(message(1000, "cheap pills without prescription").as_bytes());
    let model = JunkClassifier::new(Arc::new(used.clone()));
    model.learn(None, &lessons(0..200)).await.unwrap();
    assert!(!model.classify(ALICE, &pills).await.unwrap().is_stale);

    used.set_reachable(false);
    new.set_reachable(false);
    advance(3 * REFRESH_INTERVAL).await;
    let old = model.classify(ALICE, &pills).await.unwrap();
    assert_eq!((old.verdict(), old.is_stale), (JunkVerdict::Junk, true));
    assert!(model.learn(ALICE, &lessons(200..201)).await.is_err());
    let none = JunkClassifier::new(Arc::new(new)).classify(ALICE, &pills).await;
    assert_eq!(none.unwrap_err(), ClassificationError::Unreachable);

    used.set_reachable(true);
    advance(REFRESH_INTERVAL).await;
    assert!(!model.classify(ALICE, &pills).await.unwrap().is_stale);
}

#[tokio::test]
async fn the_journal_is_folded_and_counts_stay_what_they_are() {
    let twin = MemoryCluster::new();
    let scope = ModelScope::User(AccountId(7));
    let copies =
        [twin.clone(), twin.connect_process()].map(|twin| ModelCopy::new(scope, Arc::new(twin)));
    let all = lessons(0..100);
    for (at, one) in all.chunks(1).enumerate() {
        copies[at % 2].learn(one).await.unwrap();
    }
    let root = copies[1].position.lock().await.root;
    assert!(root.compacted_until >= 128 && root.pages == 1, "{root:?}");
    assert_eq!(counts(twin.clone(), scope).await, counted(&all));
    for copy in &copies {
        copy.catch_up(&mut *copy.position.lock().await).await.unwrap();
        assert_eq!(*copy.counts.read(), counted(&all));
    }
    copies[0].forget().await.unwrap();
    assert_eq!(counts(twin, scope).await, ModelCounts::default());
}

#[tokio::test]
async fn a_model_does_not_outgrow_its_bound() {
    let twin = MemoryCluster::new();
    let scope = ModelScope::User(AccountId(7));
    let copy = ModelCopy::new(scope, Arc::new(twin.clone()));
    let bystander = ModelCopy::new(scope, Arc::new(twin.connect_process()));
    for some in 0..60_u32 {
        let words = (0..1_400).map(|word| format!("w{}", letters(some * 10_000 + word)));
        let text = message(some, &words.collect::<Vec<_>>().join(" "));
        copy.learn(&[lesson(&text, Some(TrainingLabel::Junk))]).await.unwrap();
        if some % 7 == 0 {
            bystander.catch_up(&mut *bystander.position.lock().await).await.unwrap();
        }
    }
    let learnt = copy.counts.read().clone();
    assert!(copy.position.lock().await.root.rewrite_count > 0);
    assert!(learnt.len() < 2 * scope.tokens_max(), "{}", learnt.len());
    bystander.catch_up(&mut *bystander.position.lock().await).await.unwrap();
    assert_eq!(*bystander.counts.read(), learnt);
    assert_eq!(counts(twin, scope).await, learnt);
}

#[tokio::test]
async fn what_was_forgotten_can_be_learnt_again() {
    let model = JunkClassifier::new(Arc::new(MemoryCluster::new()));
    let samples = lessons(0..3);
    assert_eq!(model.learn(ALICE, &samples).await.unwrap(), 6);
    model.forget(ALICE).await.unwrap();
    assert_eq!(model.stats(ALICE).await.unwrap().junk, 0);
    assert_eq!(model.stats(None).await.unwrap().junk, 3);
    assert_eq!(model.learn(ALICE, &samples).await.unwrap(), 6);
    assert_eq!(model.stats(ALICE).await.unwrap().junk, 3);
    assert_eq!(model.stats(None).await.unwrap().junk, 3);
}

/// Store that loses two of three requests, or their replies.
struct Flaky {
    twin: MemoryCluster,
    calls: AtomicU32,
}

impl SharedTables for Flaky {
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        async move {
            let lost = || StoreError::Unavailable("lost".to_owned());
            match self.calls.fetch_add(1, Ordering::Relaxed) % 3 {
                0 => Err(lost()),
                1 => self.twin.update(changes).await.and_then(|_| Err(lost())),
                _ => self.twin.update(changes).await,
            }
        }
        .boxed()
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.twin.get(table, key)
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        self.twin.scan(table, prefix, limit)
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        self.twin.scan_descending(table, keys, limit)
    }
}

fn any_label() -> impl Strategy<Value = Option<TrainingLabel>> {
    prop_oneof![Just(Some(TrainingLabel::Junk)), Just(Some(TrainingLabel::Good)), Just(None)]
}

fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(test)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Three front ends train the same messages again and again, while the store loses requests and replies. In the end
    /// only each message's last label counts.
    #[test]
    fn whatever_is_lost_the_last_word_on_a_message_counts_once(
        steps in prop::collection::vec((0..3_usize, prop::collection::vec((0..8_u32, any_label()), 1..4)), 1..40),
    ) {
        let text = |number| message(number, "some words that all have");
        let (left, expected) = run(async {
            let twin = MemoryCluster::new();
            let front_end = |_| {
                let shared = Flaky { twin: twin.connect_process(), calls: AtomicU32::new(0) };
                ModelCopy::new(ModelScope::User(AccountId(7)), Arc::new(shared))
            };
            let front_ends: Vec<_> = (0..3).map(front_end).collect();
            let mut last = HashMap::new();
            for (at, taught) in steps {
                let samples: Vec<_> = taught.iter().map(|(number, label)| lesson(&text(*number), *label)).collect();
                front_ends[at].learn(&samples).await.unwrap();
                last.extend(taught);
            }
            let known: Vec<_> = last.into_iter().map(|(number, label)| lesson(&text(number), label)).collect();
            (counts(twin, ModelScope::User(AccountId(7))).await, counted(&known))
        });
        prop_assert_eq!(left, expected);
    }

    /// Changes may arrive in any order, and a removed label leaves nothing behind.
    #[test]
    fn order_does_not_matter(
        taught in prop::collection::vec((0..20_u32, any_label(), any_label()), 1..20),
        turn in 0..20_usize,
    ) {
        let tokens: Vec<_> = taught.iter().map(|(number, ..)| lesson(&message(*number, "a few words"), None).tokens).collect();
        let mut changes: Vec<_> = taught.iter().zip(&tokens).flat_map(|((_, one, other), tokens)| {
            [(tokens, None, *one), (tokens, *one, *other), (tokens, *other, None)]
        }).collect();
        changes.rotate_left(turn % taught.len());
        let mut counts = ModelCounts::default();
        for change in changes {
            counts.add(&CountsDelta::from_label_changes([change]));
        }
        prop_assert_eq!(counts, ModelCounts::default());
    }
}
