//! Effect of a user's reports, rescues, sent mail and contacts on their later mail.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mailrook_bayes::{MessageTokens, TrainingVerdict, VerdictSink, VerdictSource};
use mailrook_config::{GreylistScopeConfig, SpamFilterConfig, SpamScoreConfig};
use mailrook_dns::DnsName;
use mailrook_rules::Action;
use mailrook_shared_state::table_ids::SENDER_HISTORY;
use mailrook_sieve_store::{Forwarding, ScriptRef, SieveConfig, SieveStore};
use mailrook_smtp_server::DirectSubmission;
use mailrook_store_api::{
    AccountDirectory, Mailstore, MailstoreCalls, SharedTables,
    meta::{MetaCommand, NewAccount},
    shard::{CardWrite, ContactsOperation, ContactsQuery, DeduplicationKey, account_operation},
};
use mailrook_types::{
    AccountId, Address, BlobHash, ReversePath,
    TrainingLabel::{self, Good, Junk},
};
use tokio::time::sleep;

use super::{
    allow_rules,
    forwards::last_text,
    hooks::milter,
    rig::{Front, GOOD, ODD, Rig, TO},
};
use crate::{ReputationSubject, StandingSink, remove_sender_history};

const SENDER: &str = "a@good.test";

const OFFER: &str = "our famous watches are now sold at prices that you have never seen before, \
    so visit the shop today and choose from hundreds of models with free shipping to every country, \
    because this generous offer ends when the last box leaves our warehouse";

/// Fields that the server added, and the message.
type Delivered = (String, String);

struct Site {
    rig: Rig,
    front: Front,
    account: AccountId,
}

impl Site {
    async fn with(adjust: impl FnOnce(&mut SpamFilterConfig)) -> Site {
        let rig = Rig::new().await;
        let front = rig.front_with(|settings| {
            settings.greylist = GreylistScopeConfig::Never;
            adjust(settings);
        });
        let account = rig.twin.login_account(TO).await.unwrap().unwrap().record.id;
        Site { rig, front, account }
    }

    /// Site at which no score makes a message spam.
    async fn lenient() -> Site {
        Site::with(|settings| settings.spam_threshold = SpamScoreConfig(200)).await
    }

    /// Site at which every message of these tests is spam, because it has no `Date`.
    async fn strict() -> Site {
        Site::with(|settings| settings.spam_threshold = SpamScoreConfig(10)).await
    }

    /// Sends a message, and checks where it arrives. Only [`GOOD`] authenticates `good.test`.
    async fn arrives(&self, mailbox: &str, client: &str, from: &str, text: &str) -> Delivered {
        let before = self.front.texts(mailbox).await.len();
        let envelope = if client == GOOD { SENDER } else { "x@odd.test" };
        let message = format!("From: {from}\nSubject: {mailbox} {before}\n\n{text}");
        let reply = self.front.send(client, envelope, &message).await;
        let mut all = self.front.texts(mailbox).await;
        assert_eq!(all.len(), before + 1, "{message} from {client}: {reply}");
        all.pop().unwrap()
    }

    /// Gives the user's verdict at another node.
    async fn label(&self, (prefix, text): &Delivered, label: Option<TrainingLabel>) {
        let verdict = TrainingVerdict {
            message: BlobHash(*blake3::hash(text.as_bytes()).as_bytes()),
            label,
            previous: None,
            source: VerdictSource::User,
            prefix: prefix.clone().into_bytes(),
            content: text.as_bytes().into(),
            tokens: MessageTokens::from_message(text.as_bytes()),
        };
        let tables = Arc::new(self.rig.twin.connect_process());
        let sink = StandingSink::new(tables, Arc::clone(self.front.filter.reputation()));
        sink.apply(Some(self.account), &[verdict]).await.unwrap();
    }

    /// Submits the user's message to [`SENDER`] at another node.
    async fn write(&self, field: &str) {
        self.rig.keys.are_retired.store(true, Ordering::Relaxed);
        let key = DeduplicationKey(*blake3::hash(field.as_bytes()).as_bytes());
        let submission = DirectSubmission {
            user: self.rig.twin.login_account(TO).await.unwrap().unwrap(),
            sender: (ReversePath::Address(Address::parse(TO).unwrap()), Vec::new()),
            recipients: vec![(Address::parse("A@good.test").unwrap(), Vec::new())],
            message: format!("From: {TO}\r\n{field}\r\n\r\ntext\r\n").into(),
            key,
            release_at: None,
            fence: None,
        };
        self.rig.front().front.submit(submission).await.unwrap();
        tokio::time::pause();
        sleep(Duration::from_millis(100)).await;
        tokio::time::resume();
    }

    /// Strict site whose user has rescued a message from [`SENDER`].
    async fn trusting() -> Site {
        let site = Site::strict().await;
        let first = site.arrives("Junk", GOOD, SENDER, "first").await;
        site.label(&first, Some(Good)).await;
        site
    }

    async fn activate(&self, script: &str) -> SieveStore {
        let twin = Arc::new(self.rig.twin.clone());
        let store = SieveStore::new(twin.clone(), twin, SieveConfig::default());
        let saved = store.put(self.account, "rules", script.as_bytes(), None).await;
        let script = Some(ScriptRef::Id(saved.unwrap().id));
        store.activate(self.account, script, None).await.unwrap();
        store
    }

    async fn change_card(&self, write: CardWrite) {
        let store: &dyn Mailstore = &self.rig.twin;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let change = account_operation::contacts(ContactsOperation {
            if_in_state: None,
            writes: vec![write],
        });
        store.write_account(&mut sequence, self.account, change).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn report_junks_the_sender_until_it_is_undone() {
    let site = Site::lenient().await;
    let first = site.arrives("INBOX", GOOD, SENDER, "one").await;
    for undo in [None, Some(Good)] {
        site.label(&first, Some(Junk)).await;
        let next = site.arrives("Junk", GOOD, "New <A@good.test>", "two").await;
        assert!(next.0.contains("REPORTED_SENDER="), "{next:?}");
        site.arrives("INBOX", GOOD, "b@good.test", "one").await;
        site.label(&first, undo).await;
        site.arrives("INBOX", GOOD, SENDER, "three").await;
    }
    remove_sender_history(&site.rig.twin, site.account).await.unwrap();
    let rows = SharedTables::scan(&site.rig.twin, SENDER_HISTORY, Vec::new(), 10);
    assert!(rows.await.unwrap().is_empty());
}

#[tokio::test]
async fn report_junks_nearly_the_same_text() {
    let site = Site::lenient().await;
    let first = site.arrives("INBOX", GOOD, SENDER, OFFER).await;
    site.label(&first, Some(Junk)).await;
    let varied = format!("Dear Bob, {}", OFFER.replace("famous", "fine"));
    let copy = site.arrives("Junk", ODD, "b@odd.test", &varied).await;
    assert!(copy.0.contains("REPORTED_TEXT="), "{copy:?}");
    let same_words = Vec::from_iter(OFFER.split(' ').rev()).join(" ");
    site.arrives("INBOX", ODD, "b@odd.test", &same_words).await;
    site.label(&copy, Some(Good)).await;
    site.arrives("INBOX", ODD, "c@odd.test", &varied).await;
}

#[tokio::test]
async fn forgery_earns_its_victim_no_blame() {
    let site = Site::lenient().await;
    let forged = site.arrives("INBOX", ODD, SENDER, OFFER).await;
    site.label(&forged, Some(Junk)).await;
    site.arrives("Junk", ODD, SENDER, "two").await;
    let genuine = site.arrives("INBOX", GOOD, SENDER, OFFER).await;
    let appended = format!("Received: by old.test\r\n{}{}", genuine.0, genuine.1);
    site.label(&(String::new(), appended), Some(Junk)).await;
    site.arrives("INBOX", GOOD, SENDER, "three").await;
}

#[tokio::test]
async fn report_never_blocks_a_list() {
    let site = Site::lenient().await;
    let from = |name: &str| format!("{name} <talk@good.test>\nList-Post: <mailto:talk@good.test>");
    for name in ["Mallory via Talk", "Talk"] {
        let text = format!("{name} sells cheap pills\n{OFFER}");
        let post = site.arrives("INBOX", GOOD, &from(name), &text).await;
        site.label(&post, Some(Junk)).await;
    }
    site.arrives("Junk", GOOD, &from("Mallory via Talk"), "more").await;
    for name in ["Alice via Talk", "Talk"] {
        let text = format!("thanks, that works\n{OFFER}");
        site.arrives("INBOX", GOOD, &from(name), &text).await;
    }
}

#[tokio::test]
async fn one_users_reports_end_a_good_reputation_but_make_no_bad_one() {
    let site = Site::lenient().await;
    let mut all = Vec::new();
    for _ in 0..8 {
        all.push(site.arrives("INBOX", GOOD, SENDER, "text").await);
    }
    let reputation = site.front.filter.reputation();
    reputation.sync().await;
    for label in [Some(Junk), Some(Good)] {
        for message in &all {
            site.label(message, label).await;
        }
        for subject in [
            ReputationSubject::Domain(DnsName::parse("good.test").unwrap()),
            ReputationSubject::network_of([192, 0, 2, 7].into()),
        ] {
            let record = reputation.lookup(&subject).await.unwrap();
            assert_eq!(record.is_good(), label == Some(Good), "{subject:?}");
            assert!(!record.is_bad());
        }
    }
}

#[tokio::test]
async fn rescue_counts_only_between_authenticated_messages() {
    let site = Site::strict().await;
    let forged = site.arrives("Junk", ODD, SENDER, "one").await;
    site.label(&forged, Some(Good)).await;
    let genuine = site.arrives("Junk", GOOD, SENDER, "two").await;
    site.label(&genuine, Some(Good)).await;
    let next = site.arrives("INBOX", GOOD, SENDER, "three").await;
    assert!(next.0.contains("RESCUED_SENDER=-"), "{next:?}");
    site.arrives("Junk", ODD, SENDER, "four").await;
    allow_rules::add(&site.rig, Action::Junk, SENDER).await;
    let site = Site { front: site.rig.front(), ..site };
    site.arrives("Junk", GOOD, SENDER, "five").await;
}

#[tokio::test]
async fn only_personal_mail_makes_a_correspondent() {
    let site = Site::strict().await;
    for field in ["Auto-Submitted: auto-replied", "Subject: Unsubscribe", "Precedence: bulk"] {
        site.write(field).await;
    }
    site.arrives("Junk", GOOD, SENDER, "one").await;
    site.write("Subject: a loan").await;
    let answer = site.arrives("INBOX", GOOD, SENDER, "two").await;
    assert!(answer.0.contains("CORRESPONDENT="), "{answer:?}");
    site.arrives("Junk", ODD, SENDER, "three").await;
    site.label(&answer, Some(Junk)).await;
    site.arrives("Junk", GOOD, SENDER, "four").await;
    site.write("Subject: sorry").await;
    site.arrives("INBOX", GOOD, SENDER, "five").await;
}

#[tokio::test]
async fn contact_is_not_rejected_while_its_card_exists() {
    let site = Site::with(|settings| {
        settings.spam_threshold = SpamScoreConfig(10);
        settings.reject_threshold = Some(SpamScoreConfig(10));
    })
    .await;
    let content = r#"{"emails":{"e":{"address":"A@good.test"}}}"#.to_owned();
    site.change_card(CardWrite::Create { key: 1, token: None, content }).await;
    let mail = site.arrives("INBOX", GOOD, SENDER, "one").await;
    assert!(mail.0.contains("CONTACT="), "{mail:?}");
    let message = format!("From: {SENDER}\n\ntext");
    assert!(site.front.send(ODD, "x@odd.test", &message).await.starts_with("550"));
    let store: &dyn Mailstore = &site.rig.twin;
    let page = store.contacts(site.account, ContactsQuery::Cards(vec![1])).await;
    site.change_card(CardWrite::Destroy(page.unwrap().unwrap().cards[0].id)).await;
    assert!(site.front.send(GOOD, SENDER, &message).await.starts_with("550"));
}

#[tokio::test]
async fn each_copy_shows_only_its_own_standing() {
    const OTHER: &str = "other@example.test";
    let mut site = Site::lenient().await;
    let add = MetaCommand::AddAccount(NewAccount {
        address: Address::parse(OTHER).unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    AccountDirectory::command(&site.rig.twin, add).await.unwrap();
    let first = site.arrives("INBOX", GOOD, SENDER, "one").await;
    for (reporter, mailbox, count) in [(OTHER, "INBOX", 2), (TO, "Junk", 1)] {
        site.label(&first, None).await;
        site.account = site.rig.twin.login_account(reporter).await.unwrap().unwrap().record.id;
        site.label(&first, Some(Junk)).await;
        let mut client = site.front.connect(GOOD).await;
        let lines = format!(
            "EHLO mx.good.test|MAIL FROM:<{SENDER}>|RCPT TO:<{OTHER}>|RCPT TO:<{TO}>|DATA|\
             From: {SENDER}\r\n\r\n{mailbox}\r\n."
        );
        for line in lines.split('|') {
            client.say(line).await;
        }
        let fields = site.front.mail(mailbox).await.remove(count - 1);
        assert_eq!(fields.matches("X-Spam-Status").count(), 1);
        for text in ["X-Spam-Status: Yes", "REPORTED_SENDER"] {
            assert_eq!(fields.contains(text), reporter == TO, "{fields}");
        }
    }
}

#[tokio::test]
async fn unauthenticated_sender_is_reported_and_rescued() {
    let (site, sender) = (Site::lenient().await, "a@plain.test");
    let first = site.arrives("INBOX", ODD, sender, "one").await;
    site.label(&first, Some(Junk)).await;
    let next = site.arrives("Junk", ODD, sender, "two").await;
    site.label(&next, Some(Good)).await;
    site.arrives("INBOX", ODD, sender, "three").await;
}

#[tokio::test]
async fn trust_applies_behind_an_alias_that_also_forwards() {
    let site = Site::trusting().await;
    let address = |text: &str| Address::parse(text).unwrap();
    let add = MetaCommand::AddAlias {
        address: address("team@example.test"),
        targets: vec![address(TO), address("x@elsewhere.test")],
    };
    AccountDirectory::command(&site.rig.twin, add).await.unwrap();
    let message = format!("From: {SENDER}\n\ntext");
    site.front.send_to(GOOD, SENDER, "team@example.test", &message).await;
    assert!(site.front.mail("INBOX").await[0].contains("RESCUED_SENDER"));
}

#[tokio::test]
async fn scripts_and_hooks_override_trust() {
    let site = Site::trusting().await;
    site.activate(r#"require "fileinto"; fileinto "Junk";"#).await;
    let filed = site.arrives("Junk", GOOD, SENDER, "one").await;
    assert!(filed.0.contains("RESCUED_SENDER"), "{filed:?}");
    let hook = milter(&[(b'y', b"550 5.7.1 a virus\0")]).await;
    let front = site.rig.front_hooked(vec![hook], |_| {});
    let reply = front.send(GOOD, SENDER, &format!("From: {SENDER}\n\ntwo")).await;
    assert_eq!(reply.trim_end(), "550 5.7.1 a virus");
}

#[tokio::test]
async fn held_copy_keeps_its_standing() {
    let site = Site::trusting().await;
    allow_rules::add(&site.rig, Action::Hold, SENDER).await;
    let message = format!("From: {SENDER}\n\ntext");
    site.rig.front().send(GOOD, SENDER, &message).await;
    assert!(last_text(&site.rig).await.contains("RESCUED_SENDER"));
}

#[tokio::test]
async fn redirect_hides_the_standing() {
    let site = Site::trusting().await;
    site.activate(r#"redirect "x@elsewhere.test"; keep;"#).await;
    site.arrives("INBOX", GOOD, SENDER, "one").await;
    let sent = last_text(&site.rig).await;
    assert!(sent.contains("spf=pass") && !sent.contains("RESCUED_SENDER"), "{sent}");
}

#[tokio::test]
async fn blocked_sender_is_not_forwarded() {
    let site = Site::lenient().await;
    let script = r#"# Mailrook webmail rules
require "fileinto";
# rule: {"id":"blocked-senders","isEnabled":true,"conditions":[{"field":"from","operator":"is","value":"a@good.test"}]}
if address :is "from" "a@good.test" { fileinto "Junk"; }
"#;
    let store = site.activate(script).await;
    let forwarding = Forwarding {
        targets: vec![Address::parse("x@elsewhere.test").unwrap()],
        keep_copy: true,
        ..Forwarding::default()
    };
    store.set_forwarding(site.account, forwarding, None).await.unwrap();
    site.arrives("Junk", GOOD, "Ann <A@good.test>", "one").await;
    assert_eq!(site.rig.queued().await, 0);
    site.arrives("INBOX", GOOD, "b@good.test", "two").await;
    assert_eq!(site.rig.queued().await, 1);
}

#[tokio::test]
async fn report_by_append_junks_an_authenticated_sender() {
    let site = Site::lenient().await;
    let (fields, text) = site.arrives("INBOX", GOOD, SENDER, "one").await;
    let upload = (String::new(), format!("{fields}{text}"));
    site.label(&upload, Some(Junk)).await;
    site.arrives("Junk", GOOD, SENDER, "two").await;
    site.label(&upload, Some(Good)).await;
    let next = site.arrives("INBOX", GOOD, SENDER, "three").await;
    assert!(!next.0.contains("RESCUED_SENDER"), "{next:?}");
}

#[tokio::test]
async fn reported_imitation_spares_only_the_original() {
    for (team, client, host, mailbox) in [
        ("Good", GOOD, "www.good.test", "INBOX"),
        ("Good", ODD, "www.good.test", "Junk"),
        ("Good", GOOD, "odd.test", "Junk"),
        ("Sales", GOOD, "www.good.test", "Junk"),
    ] {
        let site = Site::lenient().await;
        let text = |host: &str| format!("{OFFER}\nThe {team} team https://{host}/a");
        let first = site.arrives("INBOX", ODD, "x@odd.test", &text("odd.test")).await;
        site.label(&first, Some(Junk)).await;
        site.arrives(mailbox, client, SENDER, &text(host)).await;
    }
}

#[tokio::test]
async fn reported_imitation_spares_a_reputable_original_without_links() {
    let site = Site::lenient().await;
    for _ in 0..8 {
        site.arrives("INBOX", GOOD, SENDER, "text").await;
    }
    site.front.filter.reputation().sync().await;
    let imitation = site.arrives("INBOX", ODD, "x@odd.test", OFFER).await;
    site.label(&imitation, Some(Junk)).await;
    site.arrives("INBOX", GOOD, SENDER, OFFER).await;
    // The same text as a footer.
    site.arrives("INBOX", GOOD, SENDER, &format!("Please sign this today.\n\n{OFFER}")).await;
}

#[tokio::test]
async fn footer_of_a_domain_is_not_reported_text() {
    let site = Site::lenient().await;
    let advert = format!("Join the webinar on Thursday.\n\n{OFFER}");
    let first = site.arrives("INBOX", GOOD, SENDER, &advert).await;
    site.label(&first, Some(Junk)).await;
    let note = format!("Please sign the attached today.\n\n{OFFER}");
    site.arrives("INBOX", GOOD, "b@good.test", &note).await;
    site.arrives("Junk", ODD, "b@odd.test", &note).await;
    let copy = format!("Dear Bob,\n\n{advert}");
    site.arrives("Junk", GOOD, "c@good.test", &copy).await;
}
