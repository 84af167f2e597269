//! Effect of the users' training, and recipients that it does not concern.

use std::sync::Arc;

use mailrook_bayes::{JunkClassifier, MessageTokens, TrainingSample};
use mailrook_config::SpamScoreConfig;
use mailrook_types::{AccountId, BlobHash, TrainingLabel};

use super::rig::{GOOD, Rig, TO};

fn message(number: usize, words: &str) -> String {
    let id: String = number.to_string().bytes().map(|digit| char::from(digit + 49)).collect();
    format!(
        "From: a@good.test\r\nDate: Fri, 18 Dec 2026 12:00:00 +0000\r\nSubject: {words}\r\n\r\n{words} {id}\r\n"
    )
}

/// Text that was trained as junk, with the line ends of this machine.
pub(crate) fn junk(number: usize) -> String {
    message(number, "cheap pills without prescription, click now").replace("\r\n", "\n")
}

/// Trains with `each` junk and good messages. One user's training applies only to their own mail.
pub(crate) async fn teach(rig: &Rig, by: Option<AccountId>, each: usize) {
    let lesson = |number, words, label| {
        let text = message(number, words);
        TrainingSample {
            message: BlobHash(*blake3::hash(text.as_bytes()).as_bytes()),
            tokens: MessageTokens::from_message(text.as_bytes()),
            label: Some(label),
            is_guess: false,
        }
    };
    let both = |number| {
        [
            lesson(number, "cheap pills without prescription, click now", TrainingLabel::Junk),
            lesson(number, "minutes of our meeting with the agenda attached", TrainingLabel::Good),
        ]
    };
    let lessons: Vec<_> = (0..each).flat_map(both).collect();
    let model = JunkClassifier::new(Arc::new(rig.twin.clone()));
    match by {
        Some(user) => model.learn_from_user(user, &lessons).await.unwrap(),
        None => model.learn(None, &lessons).await.unwrap(),
    };
}

/// Complaints about junk contain it.
#[tokio::test]
async fn who_hears_of_trouble_hears_of_junk() {
    let rig = Rig::new().await;
    teach(&rig, None, 200).await;
    let front = rig.front_with(|settings| settings.reject_threshold = Some(SpamScoreConfig(50)));
    let junk = junk(1_000).replace('\n', "\r\n");
    for (to, code) in
        [(TO, "550"), ("Abuse@example.test", "250"), ("postmaster@example.test", "250")]
    {
        let mut client = front.connect(GOOD).await;
        let mut reply = String::new();
        for line in [
            "EHLO mx.good.test".to_owned(),
            "MAIL FROM:<a@good.test>".to_owned(),
            format!("RCPT TO:<{to}>"),
            "DATA".to_owned(),
            format!("X-To: {to}\r\n{junk}."),
        ] {
            reply = client.say(&line).await;
        }
        assert!(reply.starts_with(code), "{to}: {reply}");
    }
    assert_eq!(front.mail("INBOX").await.len(), 2);
}
