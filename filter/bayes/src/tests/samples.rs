//! Samples, the regression fitted to them, and each user's share of them.

use super::*;
use crate::{
    model_copy::PROMPT_REFRESH_INTERVAL,
    rows::{ModelRoot, SnapshotSamples},
    samples::{Sample, SampleSet},
};

const SPAM: Option<TrainingLabel> = Some(TrainingLabel::Junk);
const HAM: Option<TrainingLabel> = Some(TrainingLabel::Good);
const PILLS: &str = "cheap pills offer without prescription click";
const MEETING: &str = "minutes of our meeting with the agenda attached";

fn labelled(numbers: Range<u32>, words: &str, label: Option<TrainingLabel>) -> Vec<TrainingSample> {
    numbers.map(|number| lesson(&message(number, words), label)).collect()
}

fn front_end(cluster: &MemoryCluster) -> Arc<JunkClassifier> {
    JunkClassifier::new(Arc::new(cluster.connect_process()))
}

/// Classifies a new message to Alice.
async fn classify(model: &JunkClassifier, words: &str) -> crate::JunkClassification {
    let tokens = MessageTokens::from_message(message(99_999, words).as_bytes());
    model.classify(ALICE, &tokens).await.unwrap()
}

async fn site_messages(model: &JunkClassifier) -> (u32, u32) {
    let stats = model.stats(None).await.unwrap();
    (stats.junk, stats.good)
}

#[tokio::test(start_paused = true)]
async fn nodes_agree_whatever_the_order_of_training() {
    let (cluster, mut all) = (MemoryCluster::new(), lessons(0..30));
    let (here, there) = (front_end(&cluster), front_end(&cluster));
    for some in all.chunks(7) {
        assert!(there.stats(None).await.is_ok());
        here.learn(None, some).await.unwrap();
    }
    let reversed = front_end(&MemoryCluster::new());
    all.reverse();
    for some in all.chunks(11) {
        reversed.learn(None, some).await.unwrap();
    }
    advance(PROMPT_REFRESH_INTERVAL).await;
    let expected = classify(&here, PILLS).await;
    assert_eq!(expected.verdict(), JunkVerdict::Junk);
    for model in [there, reversed, front_end(&cluster)] {
        assert_eq!(classify(&model, PILLS).await.score, expected.score);
    }
}

#[tokio::test(start_paused = true)]
async fn one_users_reports_do_not_junk_the_ham_of_others() {
    let model = front_end(&MemoryCluster::new());
    model.learn(None, &lessons(0..50)).await.unwrap();
    let words = "agenda attached for quarterly budget review";
    let reports = labelled(100..400, words, SPAM);
    model.learn_from_user(AccountId(8), &reports).await.unwrap();
    assert_ne!(classify(&model, words).await.verdict(), JunkVerdict::Junk);
    assert_eq!(classify(&model, PILLS).await.verdict(), JunkVerdict::Junk);
    let reports = labelled(400..410, words, SPAM);
    model.learn_from_user(AccountId(9), &reports).await.unwrap();
    assert_eq!(classify(&model, words).await.verdict(), JunkVerdict::Junk);
}

#[tokio::test(start_paused = true)]
async fn user_who_calls_spam_ham_is_left_out() {
    let model = front_end(&MemoryCluster::new());
    model.learn(None, &lessons(0..50)).await.unwrap();
    let rescues = labelled(100..200, PILLS, HAM);
    model.learn_from_user(AccountId(8), &rescues).await.unwrap();
    assert!(classify(&model, PILLS).await.score > 0.99);
}

#[tokio::test(start_paused = true)]
async fn small_personal_model_does_not_mask_the_site() {
    let model = front_end(&MemoryCluster::new());
    model.learn(None, &lessons(0..200)).await.unwrap();
    let own = [labelled(0..30, "lottery winner", SPAM), labelled(0..30, "job offer", HAM)].concat();
    model.learn_from_user(AccountId(7), &own).await.unwrap();
    assert_eq!(classify(&model, PILLS).await.verdict(), JunkVerdict::Junk);
}

#[tokio::test]
async fn undo_works_without_allowance_and_only_on_own_labels() {
    let model = front_end(&MemoryCluster::new());
    for (user, numbers, label, expected) in [
        (7, 0..110, HAM, (0, 100)),
        (7, 200..201, SPAM, (1, 100)),
        (8, 200..201, None, (1, 100)),
        (7, 200..201, HAM, (0, 100)),
        (7, 0..110, None, (0, 0)),
        (7, 300..310, HAM, (0, 10)),
    ] {
        let samples = labelled(numbers, MEETING, label);
        model.learn_from_user(AccountId(user), &samples).await.unwrap();
        assert_eq!(site_messages(&model).await, expected);
    }
}

#[tokio::test]
async fn small_site_learns_all_reports_of_three_users() {
    let model = front_end(&MemoryCluster::new());
    let words = Vec::from_iter((0..100).map(|word| format!("w{}", letters(word)))).join(" ");
    let reports = labelled(0..450, &words, SPAM);
    for (some, user) in reports.chunks(30).zip([7, 8, 9].into_iter().cycle()) {
        model.learn_from_user(AccountId(user), some).await.unwrap();
    }
    assert_eq!(site_messages(&model).await, (450, 0));
}

#[tokio::test(start_paused = true)]
async fn counts_of_an_older_release_classify_until_they_are_retrained() {
    let cluster = MemoryCluster::new();
    let copy = ModelCopy::new(ModelScope::Site, Arc::new(cluster.clone()));
    copy.learn(&lessons(0..200)).await.unwrap();
    // An older release writes a snapshot without samples.
    {
        let mut position = copy.position.lock().await;
        let root = ModelRoot { snapshot: 1, samples: SnapshotSamples::default(), ..position.root };
        let page = copy.scope.put_page(1, 0, &copy.counts.read().sorted());
        page.apply(&cluster).await.unwrap();
        let put = copy.scope.put_root(position.root_row.clone(), &root);
        assert!(put.apply(&cluster).await.unwrap().is_written());
        copy.catch_up(&mut position).await.unwrap();
    }
    assert!(copy.needs_counts());
    let model = front_end(&cluster);
    let newer =
        [labelled(0..30, "lottery winner", SPAM), labelled(0..30, "holiday photos", HAM)].concat();
    model.learn(None, &newer).await.unwrap();
    assert_eq!(classify(&model, PILLS).await.verdict(), JunkVerdict::Junk);
    assert_eq!(classify(&model, MEETING).await.verdict(), JunkVerdict::Good);
    assert_eq!(copy.learn(&lessons(0..200)).await.unwrap(), 400);
    assert_eq!(copy.learn(&lessons(0..200)).await.unwrap(), 0);
    assert!(!copy.needs_counts());
}

#[test]
fn flooding_user_evicts_their_own_samples() {
    let mut set = SampleSet::default();
    for number in 0..100_u8 {
        let sample = Sample {
            id: [number; 16],
            label: SPAM,
            is_guess: false,
            contributor: ALICE.filter(|_| number >= 6),
            tokens: Arc::default(),
        };
        set.apply(&sample, 2_000);
    }
    let kept = Vec::from_iter(set.iter().map(|sample| sample.id[0]));
    assert_eq!(kept, [0, 1, 2, 3, 4, 5, 96, 97, 98, 99]);
    assert!(!set.lacks_much_of((100, 0)));
}

#[test]
fn late_guess_does_not_replace_a_report() {
    let mut set = SampleSet::default();
    for (label, is_guess) in [(SPAM, false), (HAM, true)] {
        let sample =
            Sample { id: [1; 16], label, is_guess, contributor: ALICE, tokens: Arc::default() };
        set.apply(&sample, 2_000);
    }
    assert_eq!((set.spam.samples.len(), set.ham.samples.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn only_user_has_a_filter_although_the_site_model_is_inactive() {
    let model = front_end(&MemoryCluster::new());
    let mut samples = lessons(0..30);
    for sample in &mut samples {
        sample.is_guess = sample.label == HAM;
    }
    model.learn_from_user(AccountId(7), &samples).await.unwrap();
    assert_eq!(classify(&model, PILLS).await.verdict(), JunkVerdict::Junk);
    assert!(model.is_active(ALICE).await.unwrap());
    assert!(!model.is_active(None).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn constant_training_does_not_cause_a_fit_per_message() {
    let copy = ModelCopy::new(ModelScope::Site, Arc::new(MemoryCluster::new()));
    copy.learn(&lessons(0..200)).await.unwrap();
    let deadline = || tokio::time::Instant::now() + crate::REFRESH_TIMEOUT;
    let mut waits = 0;
    for _ in 0..20 {
        copy.edit_samples(|_| {});
        copy.fit_if_due(deadline()).await;
        waits += usize::from(!copy.fitting.is_outdated());
    }
    assert!((1..=5).contains(&waits), "{waits}");
    // The paused clock stands still until the background fit has ended.
    tokio::time::sleep(REFRESH_INTERVAL).await;
    copy.edit_samples(|_| {});
    copy.fit_if_due(deadline()).await;
    assert!(!copy.fitting.is_outdated());
}
