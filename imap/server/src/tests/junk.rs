//! Training of the junk filter by what users do with their mail.

use std::{sync::Arc, time::Duration};

use mailrook_bayes::{JunkClassifier, JunkTrainer};
use mailrook_test_wait::eventually;

use super::rig::{Rig, Wire};

/// Waits until this number of junk and good messages was learnt from the user.
async fn learnt(rig: &Rig, model: &JunkClassifier, junk: u32, good: u32) {
    let what = format!("{junk} junk and {good} good messages");
    eventually(Duration::from_secs(60), &what, async || {
        let stats = model.stats(Some(rig.account)).await.unwrap();
        ((stats.junk, stats.good) == (junk, good)).then_some(()).ok_or_else(|| format!("{stats:?}"))
    })
    .await;
}

async fn taught() -> (Rig, Arc<JunkClassifier>, Wire) {
    let rig = Rig::new().await;
    rig.add_numbered(5).await;
    let model = JunkClassifier::new(Arc::new(rig.twin.clone()));
    let store = Arc::new(rig.twin.clone());
    let trainer = JunkTrainer::with_ham_delay(Arc::clone(&model), store, Some(Duration::ZERO));
    rig.context.set_trainer(trainer);
    let wire = rig.selected().await;
    (rig, model, wire)
}

#[tokio::test]
async fn moving_into_junk_and_back_teaches() {
    let (rig, model, mut wire) = taught().await;
    wire.play("C: a1 MOVE 1:2 Junk\nS~ a1 OK ...").await;
    learnt(&rig, &model, 2, 0).await;
    wire.play("C: a2 COPY 1 Junk\nS~ a2 OK ...\nC: a3 COPY 1 Junk\nS~ a3 OK ...").await;
    learnt(&rig, &model, 3, 0).await;
    wire.play("C: a4 SELECT Junk\nS~ a4 OK ...\nC: a5 MOVE 1 INBOX\nS~ a5 OK ...").await;
    learnt(&rig, &model, 2, 1).await;
    // Junk that is moved to the Trash stays junk.
    wire.play("C: a6 MOVE 1 Trash\nS~ a6 OK ...\nC: a7 MOVE 1 Archive\nS~ a7 OK ...").await;
    learnt(&rig, &model, 1, 2).await;
}

#[tokio::test]
async fn keywords_and_answers_teach() {
    let (rig, model, mut wire) = taught().await;
    wire.play("C: a1 STORE 1:2 +FLAGS ($Junk)\nS~ a1 OK ...").await;
    learnt(&rig, &model, 2, 0).await;
    wire.play("C: a2 STORE 2 +FLAGS (NonJunk)\nS~ a2 OK ...").await;
    // With both keywords the one that was set last counts.
    learnt(&rig, &model, 1, 1).await;
    // A reply to junk does not make it good mail.
    wire.play("C: a3 STORE 1,3 +FLAGS (\\Answered)\nS~ a3 OK ...").await;
    learnt(&rig, &model, 1, 2).await;
}

#[tokio::test]
async fn opening_a_message_teaches_ham_but_marking_all_read_does_not() {
    let (rig, model, mut wire) = taught().await;
    for command in [
        "STORE 1:* +FLAGS (\\Seen)",
        "STORE 1:* -FLAGS (\\Seen)",
        "FETCH 1:2 BODY[]",
        "FETCH 3 BODY.PEEK[]",
        "STORE 4 +FLAGS.SILENT (\\Seen)",
        "FETCH 5 BODY[]",
    ] {
        wire.play(&format!("C: a1 {command}\nS~ a1 OK ...")).await;
    }
    learnt(&rig, &model, 0, 2).await;
    wire.play("C: a2 MOVE 5 Junk\nS~ a2 OK ...").await;
    learnt(&rig, &model, 1, 1).await;
}

#[tokio::test]
async fn usual_names_and_subfolders_of_junk_and_trash_teach_no_ham() {
    let (rig, model, mut wire) = taught().await;
    for command in [
        "MOVE 1:2 Junk",
        "CREATE Spam",
        "MOVE 1 Spam",
        "SELECT Junk",
        "CREATE \"Deleted Messages\"",
        "MOVE 1 \"Deleted Messages\"",
        "CREATE Junk/Checked",
        "MOVE 1 Junk/Checked",
    ] {
        wire.play(&format!("C: a1 {command}\nS~ a1 OK ...")).await;
        rig.context.trainer().unwrap().flush().await;
    }
    let stats = model.stats(Some(rig.account)).await.unwrap();
    assert_eq!((stats.junk, stats.good), (3, 0));
}

#[tokio::test]
async fn appending_to_junk_teaches() {
    let (rig, model, mut wire) = taught().await;
    wire.play("C- a1 APPEND Junk {18+}\\r\\nSubject: x\\r\\n\\r\\nabcd\\r\\n\nS~ a1 OK ...").await;
    learnt(&rig, &model, 1, 0).await;
}

#[tokio::test]
async fn replacing_flags_undoes_only_a_report_by_keyword() {
    let (rig, model, mut wire) = taught().await;
    for (command, junk) in [
        ("STORE 1:2 FLAGS ($Junk)", 2),
        ("STORE 1 FLAGS (\\Flagged)", 1),
        ("COPY 2:3 Junk", 2),
        ("STORE 3 FLAGS (\\Flagged)", 2),
        ("STORE 2:3 FLAGS (\\Deleted)", 2),
        ("EXPUNGE", 2),
    ] {
        wire.play(&format!("C: a1 {command}\nS~ a1 OK ...")).await;
        rig.context.trainer().unwrap().flush().await;
        let stats = model.stats(Some(rig.account)).await.unwrap();
        assert_eq!((stats.junk, stats.good), (junk, 0), "{command}");
    }
}
