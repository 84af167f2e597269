//! Ham that users delete, and reputation that the filter's mistakes must not shape.

use std::{sync::Arc, time::Duration};

use mailrook_bayes::{JunkClassifier, JunkTrainer, UserMailAction};
use mailrook_config::{GreylistScopeConfig, SpamScoreConfig};
use mailrook_dns::{
    DnsName,
    resolve::{QueryType, RecordData},
};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, Mailstore, MailstoreCalls, PreparedMessage,
    shard::{MailboxRef, account_operation},
};
use mailrook_types::{
    AccountId, FlagUpdate, Flags, MailboxId, MailboxName, SystemFlags, Timestamp, UidSet,
};

use super::{
    rig::{Front, GOOD, Rig, TO},
    words::{junk, teach},
};
use crate::{ReputationRecord, ReputationSubject, StandingSink, authenticated_sender};

const NOTICE: &str = "your parcel delivery awaits, track the shipment online";
const PHISHING: &str = "your parcel delivery awaits, confirm the shipment online";

type Stored = (MailboxId, UidSet);

/// Site whose one user trains the filter.
struct Site {
    rig: Rig,
    front: Front,
    store: Arc<dyn Mailstore>,
    model: Arc<JunkClassifier>,
    trainer: JunkTrainer,
    account: AccountId,
}

fn named(mailbox: &str) -> MailboxRef {
    MailboxRef::Name(MailboxName::parse(mailbox).unwrap())
}

impl Site {
    /// Starts a site at which kept mail is not ham for an hour.
    async fn new() -> Site {
        let rig = Rig::new().await;
        let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
        let store: Arc<dyn Mailstore> = Arc::new(rig.twin.clone());
        let model = JunkClassifier::new(Arc::new(rig.twin.clone()));
        model.identify_senders_with(authenticated_sender);
        let reputation = Arc::clone(front.filter.reputation());
        model.add_sink(Arc::new(StandingSink::new(Arc::new(rig.twin.clone()), reputation)));
        let delay = Some(Duration::from_secs(3600));
        let trainer = JunkTrainer::with_ham_delay(Arc::clone(&model), Arc::clone(&store), delay);
        let account = rig.twin.login_account(TO).await.unwrap().unwrap().record.id;
        Site { rig, front, store, model, trainer, account }
    }

    /// Lets the next messages meet a front end that has the current model.
    fn restart_front(&mut self, threshold: i32) {
        self.front = self.rig.front_with(|settings| {
            settings.greylist = GreylistScopeConfig::Never;
            settings.spam_threshold = SpamScoreConfig(threshold);
        });
    }

    /// Sends an authenticated message, checks that it arrives in `mailbox`, and returns it.
    async fn arrives(&self, mailbox: &str, from: &str, text: &str) -> Stored {
        let domain = from.split_once('@').unwrap().1;
        if domain != "good.test" {
            self.authorize(domain);
        }
        let before = self.store.status(self.account, named(mailbox)).await.unwrap().unwrap();
        let uid = before.uid_next;
        let message = format!(
            "From: {from}\nDate: Fri, 18 Dec 2026 12:00:00 +0000\n\
             Message-ID: <{mailbox}.{}@{domain}>\nSubject: {text}\n\n{text}\n",
            uid.get()
        );
        let reply = self.front.send(GOOD, from, &message).await;
        let after = self.store.status(self.account, named(mailbox)).await.unwrap().unwrap();
        assert_eq!(after.messages, before.messages + 1, "{message}: {reply}");
        (before.id, UidSet::from_range(uid..=uid))
    }

    fn authorize(&self, domain: &str) {
        // A second record would make SPF fail.
        self.rig.dns.clear(domain, QueryType::Txt);
        self.rig.dns.add(domain, RecordData::Txt(b"v=spf1 ip4:192.0.2.7 -all"[..].into()));
    }

    fn record(&self, (mailbox, uids): &Stored, action: UserMailAction<'_>) {
        self.trainer.record_action(self.account, *mailbox, uids, action);
    }

    async fn move_to(&self, (from, uids): &Stored, to: &str) -> Stored {
        let call = account_operation::copy(*from, uids.clone(), named(to), true);
        let mut sequence = self.store.open_operation_sequence().await.unwrap();
        let moved = self.store.write_account(&mut sequence, self.account, call).await;
        let moved = moved.unwrap().map(|moved| (moved.mailbox, moved.to)).unwrap();
        self.record(&moved, UserMailAction::Copied { from: *from, uids });
        moved
    }

    /// Deletes a message as with `\Deleted` and EXPUNGE, which leave no copy in an ordinary folder.
    async fn expunge(&self, message: &Stored) {
        let flags = &Flags { system: SystemFlags::DELETED, ..Flags::default() };
        self.record(message, UserMailAction::Flagged { update: FlagUpdate::Add, flags });
        self.trainer.before_expunge(self.account, Some(message.0)).await;
        // The trainer does not hear of this move, and so cannot find the message again.
        let call = account_operation::copy(message.0, message.1.clone(), named("Trash"), true);
        let mut sequence = self.store.open_operation_sequence().await.unwrap();
        self.store.write_account(&mut sequence, self.account, call).await.unwrap().unwrap();
    }

    /// Uploads a delivered message again, as mbsync does.
    async fn append(&self, mailbox: &str, (prefix, text): &(String, String)) {
        let upload = format!("{prefix}X-TUID: abc\r\n{text}");
        let message = Arc::new(PreparedMessage::new(upload.as_bytes()).unwrap());
        let messages = vec![(message, Flags::default(), Timestamp::from_secs(1))];
        let request = AppendRequest { mailbox: named(mailbox), messages };
        let mut sequence = self.store.open_operation_sequence().await.unwrap();
        let appended = self.store.append(&mut sequence, self.account, request).await;
        let appended = appended.unwrap().unwrap();
        self.record(&(appended.mailbox, appended.uids), UserMailAction::Appended);
    }

    /// Returns the amount of ham, which must be the same in the site's model and the user's.
    async fn ham(&self) -> u32 {
        self.trainer.flush().await;
        let site = self.model.stats(None).await.unwrap().good;
        assert_eq!(site, self.model.stats(Some(self.account)).await.unwrap().good);
        site
    }

    async fn last_fields(&self, mailbox: &str) -> String {
        self.front.mail(mailbox).await.pop().unwrap()
    }
}

#[tokio::test]
async fn deleted_notices_stay_ham_beside_phishing_that_imitates_them() {
    let mut site = Site::new().await;
    let (mut notices, mut personal, mut phishing) = (Vec::new(), Vec::new(), Vec::new());
    for number in 0..40 {
        let from = format!("alert@fraud{number}.test");
        phishing.push(site.arrives("INBOX", &from, PHISHING).await);
        if number < 30 {
            personal
                .push(site.arrives("INBOX", "anna@friend.test", "shall we meet for lunch").await);
        }
        if number < 12 {
            notices.push(site.arrives("INBOX", "info@carrier.test", NOTICE).await);
        }
    }
    for (number, notice) in notices.iter().enumerate() {
        site.record(notice, UserMailAction::Read);
        match number % 2 {
            0 => drop(site.move_to(notice, "Trash").await),
            _ => site.expunge(notice).await,
        }
    }
    for message in &phishing {
        site.move_to(message, "Junk").await;
    }
    assert_eq!(site.ham().await as usize, notices.len() + personal.len());
    site.restart_front(50);
    site.arrives("INBOX", "info@carrier.test", NOTICE).await;
    site.arrives("Junk", "alert@fraud99.test", PHISHING).await;
    assert!(site.last_fields("Junk").await.contains("BAYES_JUNK"));
}

#[tokio::test]
async fn second_message_makes_a_readers_unread_mail_ham() {
    let site = Site::new().await;
    let other = site.arrives("INBOX", "a@gmail.com", "hello").await;
    site.arrives("INBOX", "b@gmail.com", "hello").await;
    site.arrives("INBOX", "a@carrier.test", NOTICE).await;
    let second = site.arrives("INBOX", "b@news.carrier.test", NOTICE).await;
    site.move_to(&site.arrives("INBOX", "a@once.test", "hello").await, "Trash").await;
    assert_eq!(site.ham().await, 0, "the user has read nothing");
    site.record(&other, UserMailAction::Read);
    assert_eq!(site.ham().await, 2);
    site.move_to(&second, "Trash").await;
    site.expunge(&site.arrives("INBOX", "b@gmail.com", "again").await).await;
    assert_eq!(site.ham().await, 4);
}

#[tokio::test]
async fn spammer_who_is_reported_once_teaches_no_ham() {
    for (before_report, learnt, is_by_append) in [(1, 0, false), (3, 3, false), (3, 3, true)] {
        let site = Site::new().await;
        let mut sent = Vec::new();
        for number in 0..before_report {
            sent.push(site.arrives("INBOX", &format!("{number}@spam.test"), "offer").await);
        }
        let reported = site.front.texts("INBOX").await.remove(0);
        site.record(&sent[0], UserMailAction::Read);
        assert_eq!(site.ham().await, learnt);
        for message in &sent[1..] {
            site.expunge(message).await;
        }
        match is_by_append {
            true => site.append("Junk", &reported).await,
            false => drop(site.move_to(&sent[0], "Junk").await),
        }
        assert_eq!(site.ham().await, 0);
        for from in ["x@spam.test", "y@more.spam.test", "z@spam.test"] {
            site.record(&site.arrives("INBOX", from, "offer").await, UserMailAction::Read);
        }
        assert_eq!(site.ham().await, 0);
    }
}

#[tokio::test]
async fn invented_report_and_one_before_a_reset_block_no_sender() {
    let site = Site::new().await;
    let first = site.arrives("INBOX", "a@spam.test", "offer").await;
    let (prefix, text) = site.front.texts("INBOX").await.remove(0);
    let invented = [prefix, text].map(|part| part.replace("spam.test", "carrier.test"));
    site.append("Junk", &invented.into()).await;
    site.move_to(&first, "Junk").await;
    assert_eq!(site.ham().await, 0);
    for from in ["b@carrier.test", "c@carrier.test"] {
        site.record(&site.arrives("INBOX", from, NOTICE).await, UserMailAction::Read);
    }
    assert_eq!(site.ham().await, 2);
    for model in [None, Some(site.account)] {
        site.model.forget(model).await.unwrap();
    }
    for from in ["b@spam.test", "c@spam.test"] {
        site.record(&site.arrives("INBOX", from, "offer").await, UserMailAction::Read);
    }
    assert_eq!(site.ham().await, 2);
}

#[tokio::test]
async fn forgotten_accounts_report_blocks_no_sender() {
    let site = Site::new().await;
    site.move_to(&site.arrives("INBOX", "a@carrier.test", NOTICE).await, "Junk").await;
    assert_eq!(site.ham().await, 0);
    site.model.forget(Some(site.account)).await.unwrap();
    site.arrives("INBOX", "b@carrier.test", NOTICE).await;
    let last = site.arrives("INBOX", "c@carrier.test", NOTICE).await;
    site.record(&last, UserMailAction::Read);
    assert_eq!(site.ham().await, 2);
    site.move_to(&last, "Junk").await;
    assert_eq!(site.ham().await, 0, "a new report counts");
}

#[tokio::test]
async fn mail_behind_a_backlog_is_learnt_before_it_is_expunged() {
    let site = Site::new().await;
    let old = site.arrives("INBOX", "a@once.test", "hello").await;
    let upload = site.front.texts("INBOX").await.remove(0);
    for _ in 0..250 {
        site.append("INBOX", &upload).await;
    }
    let first = site.arrives("INBOX", "a@carrier.test", NOTICE).await;
    let second = site.arrives("INBOX", "b@carrier.test", NOTICE).await;
    site.trainer.flush().await;
    site.record(&old, UserMailAction::Read);
    site.expunge(&first).await;
    site.expunge(&second).await;
    assert_eq!(site.ham().await, 2);
}

#[tokio::test]
async fn withdrawn_report_lets_the_sender_count_again() {
    let site = Site::new().await;
    let first = site.arrives("INBOX", "a@shop2.test", "offer").await;
    let reported = site.move_to(&first, "Junk").await;
    assert_eq!(site.ham().await, 0);
    site.move_to(&reported, "Archive").await;
    assert_eq!(site.ham().await, 1);
    site.arrives("INBOX", "a@shop2.test", "offer").await;
    site.record(&site.arrives("INBOX", "a@shop2.test", "offer").await, UserMailAction::Read);
    assert_eq!(site.ham().await, 3);
}

#[tokio::test]
async fn move_out_of_junk_by_append_is_a_rescue_in_either_order() {
    for is_expunged_first in [false, true] {
        let mut site = Site::new().await;
        site.arrives("INBOX", "a@other.test", "hello").await;
        site.restart_front(5);
        let junked = site.arrives("Junk", "a@carrier.test", NOTICE).await;
        let text = site.front.texts("Junk").await.remove(0);
        site.append("Archive", &site.front.texts("INBOX").await[0]).await;
        if is_expunged_first {
            site.expunge(&junked).await;
        }
        assert_eq!(site.ham().await, 0);
        site.append("INBOX", &text).await;
        if !is_expunged_first {
            assert_eq!(site.ham().await, 0, "a copy is no move");
            site.expunge(&junked).await;
        }
        assert_eq!(site.ham().await, 1);
        site.arrives("INBOX", "a@carrier.test", "another").await;
        assert!(site.last_fields("INBOX").await.contains("RESCUED_SENDER"));
    }
}

#[tokio::test]
async fn free_provider_is_not_scored_by_reputation() {
    for (is_junk, rule) in [(true, "BAD_REPUTATION"), (false, "GOOD_REPUTATION")] {
        let site = Site::new().await;
        let reputation = site.front.filter.reputation();
        let gmail = ReputationSubject::Domain(DnsName::parse("gmail.com").unwrap());
        let network = ReputationSubject::network_of([192, 0, 2, 7].into());
        for _ in 0..8 {
            reputation.record_message([gmail.clone(), network.clone()], is_junk);
        }
        reputation.sync().await;
        let before = reputation.lookup(&network).await.unwrap();
        site.arrives("INBOX", "a@gmail.com", "hello").await;
        assert!(!site.last_fields("INBOX").await.contains("REPUTATION"));
        reputation.sync().await;
        assert_eq!(reputation.lookup(&network).await.unwrap(), before);
        site.arrives("INBOX", "a@other.test", "hello").await;
        assert!(site.last_fields("INBOX").await.contains(rule));
    }
}

#[tokio::test]
async fn only_the_rules_verdict_counts_against_a_reputation() {
    let mut site = Site::new().await;
    teach(&site.rig, None, 50).await;
    let domain = ReputationSubject::Domain(DnsName::parse("good.test").unwrap());
    // A threshold of zero makes any message spam without the classifier.
    for (threshold, spam) in [(50, 0), (0, 4)] {
        site.restart_front(threshold);
        site.front.send(GOOD, "a@good.test", &junk(1_000 + spam as usize)).await;
        assert!(site.last_fields("Junk").await.contains("BAYES_JUNK"));
        let reputation = site.front.filter.reputation();
        reputation.sync().await;
        let record = reputation.lookup(&domain).await.unwrap();
        assert_eq!(record, ReputationRecord { good: 0, junk: spam });
    }
}
