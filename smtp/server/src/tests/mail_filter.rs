//! Filters: their verdicts are carried out, and mail is accepted if they fail.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{
    Mailstore,
    meta::LoginAccount,
    shard::{AccountOperation, MailboxRef},
};
use mailrook_types::{Address, MailboxName};

use super::{
    faults::lose_the_reply,
    rig::{Rig, identified},
};
use mailrook_hooks::smtp_filter::{
    DeliveryInstructions, EarlyTalk, FilterResult, FilterSession, HelloInfo, MessageVerdict,
    ReceivedMessage, RecipientInfo, SmtpConnectionInfo, SmtpFilter,
};

const TO: &str = "user1@example.test";

/// Filter that obeys the words of a client, and records its calls.
#[derive(Clone, Default)]
struct Obedient(Arc<Mutex<Vec<String>>>);

impl Obedient {
    fn hears(&self, what: impl Into<String>) {
        self.0.lock().unwrap().push(what.into());
    }

    fn heard(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

fn no(code: ReplyCode) -> SmtpReply {
    SmtpReply::new(code, EnhancedCode::NOT_AUTHORISED, "no")
}

fn refuse_if(refused: bool, code: ReplyCode) -> FilterResult {
    if refused { Err(no(code)) } else { Ok(()) }
}

impl SmtpFilter for Obedient {
    fn open_session(&self, client: &SmtpConnectionInfo) -> Option<Box<dyn FilterSession>> {
        self.hears(format!("{:?}", client.service));
        (client.service == SmtpServiceKind::Mx)
            .then(|| Box::new(self.clone()) as Box<dyn FilterSession>)
    }
}

impl FilterSession for Obedient {
    fn on_connect(&mut self) -> BoxFuture<'_, FilterResult> {
        self.hears("connected");
        Box::pin(async { Ok(()) })
    }

    fn on_early_talk(&mut self, moment: EarlyTalk) -> FilterResult {
        self.hears(format!("early {moment:?}"));
        let code = match moment {
            EarlyTalk::BeforeGreeting => ReplyCode::TransactionFailed554,
            EarlyTalk::BeforeHelloReply => ReplyCode::NoMail521,
        };
        Err(no(code))
    }

    fn on_hello<'a>(&'a mut self, hello: HelloInfo<'a>) -> BoxFuture<'a, FilterResult> {
        self.hears(format!("hello {}", hello.name));
        let bad = hello.name.as_str() == "bad.test";
        Box::pin(async move { refuse_if(bad, ReplyCode::MailboxUnavailable550) })
    }

    fn on_mail<'a>(
        &'a mut self,
        mail: &'a MailCommand,
        _user: Option<&'a LoginAccount>,
    ) -> BoxFuture<'a, FilterResult> {
        self.hears(format!("mail {}", mail.reverse_path));
        let bad = mail.reverse_path.to_string().contains("bad");
        Box::pin(async move { refuse_if(bad, ReplyCode::LocalError451) })
    }

    fn on_rcpt<'a>(&'a mut self, rcpt: RecipientInfo<'a>) -> BoxFuture<'a, FilterResult> {
        self.hears(format!("rcpt {} {}", rcpt.address, rcpt.accounts.len()));
        let bad = rcpt.address.to_string().starts_with("sales");
        Box::pin(async move { refuse_if(bad, ReplyCode::MailboxUnavailable550) })
    }

    fn judge_message<'a>(
        &'a mut self,
        message: ReceivedMessage<'a>,
    ) -> BoxFuture<'a, MessageVerdict> {
        self.hears("message");
        let text = String::from_utf8(message.octets.to_vec()).unwrap();
        let heard = self.0.lock().unwrap().clone();
        let is_first = heard.iter().filter(|what| *what == "message").count() == 1;
        Box::pin(async move {
            let word = |word: &str| text.contains(word);
            assert!(!word("panic"), "as the message wants");
            if word("stall") {
                pending::<()>().await;
            }
            if word("refuse") {
                return MessageVerdict::Refuse(no(ReplyCode::MailboxBusy450));
            }
            if word("discard") {
                return MessageVerdict::Discard("obedient".to_owned());
            }
            let accounts = &message.recipients[0].accounts;
            MessageVerdict::Deliver(DeliveryInstructions {
                header_fields: b"X-Judged: yes\r\n".to_vec(),
                junk_accounts: if word("junk") || (is_first && word("doubtful")) {
                    accounts.clone()
                } else {
                    Vec::new()
                },
                replacement: word("change")
                    .then(|| Bytes::from(format!("changed\r\n{}", text.len()))),
                ..DeliveryInstructions::default()
            })
        })
    }

    fn on_reset(&mut self) {
        self.hears("reset");
    }
}

async fn rig() -> (Rig, Obedient) {
    let filter = Obedient::default();
    let rig = Rig::with_filter(Arc::new(filter.clone()), |settings| {
        settings.timeouts.filter_message = Duration::from_millis(50);
    })
    .await;
    (rig, filter)
}

#[tokio::test]
async fn is_told_of_all_and_may_refuse() {
    let (rig, filter) = rig().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client
        .talk(
            "
        S: 220
        C: EHLO bad.test
        S: 550 5.7.1
        C: EHLO good.test
        S: 250
        C: MAIL FROM:<bad@client.test>
        S: 451 4.7.1
        C: MAIL FROM:<a@client.test>
        S: 250
        C: RCPT TO:<sales@example.test>
        S: 550 5.7.1
        C: RCPT TO:<both@example.test>
        S: 250
        C: RSET
        S: 250
    ",
        )
        .await;
    client.message(TO, "refuse", "450 4.7.1").await;
    client.message(TO, "discard", "250").await;
    assert_eq!(rig.count(TO).await, 0);
    let expected = [
        "Mx",
        "connected",
        "hello bad.test",
        "hello good.test",
        "mail <bad@client.test>",
        "mail <a@client.test>",
        "rcpt sales@example.test 1",
        "rcpt both@example.test 2",
        "reset",
    ];
    assert_eq!(filter.heard()[..expected.len()], expected);
}

#[tokio::test]
async fn fields_stand_behind_ours_and_a_changed_message_has_the_key_of_what_came() {
    let (rig, _) = rig().await;
    for _ in 0..2 {
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        client.message(TO, &identified("change"), "250").await;
        // The reply is lost: the same bytes sent again are the same message.
        client.vanish().await;
    }
    let mail = rig.mail(TO, "INBOX").await;
    let [(prefix, body)] = mail.as_slice() else {
        panic!("{mail:?}");
    };
    assert!(prefix.starts_with("Return-Path: <a@client.test>\r\nX-Original-To: user1@example.test\r\nDelivered-To: user1@example.test\r\nReceived: from client.test"));
    assert!(prefix.ends_with("+0000\r\nX-Judged: yes\r\n"), "{prefix}");
    // The filter's message has no header, and gets its empty line like any other.
    assert_eq!(body, "\r\nchanged\r\n39");
}

#[tokio::test]
async fn junk_goes_where_the_user_has_it() {
    let (rig, _) = rig().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.message(TO, "junk", "250").await;
    assert_eq!(rig.mail(TO, "Junk").await.len(), 1);

    let account = Address::parse(TO).unwrap();
    let store: &dyn Mailstore = &rig.twin;
    let directory: &dyn mailrook_store_api::AccountDirectory = &rig.twin;
    let account = directory.account_by_address(&account).await.unwrap().unwrap().id;
    let name = |name: &str| MailboxName::parse(name).unwrap();
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let rename = AccountOperation::RenameMailbox { from: name("Junk"), to: name("Unwanted") };
    store.execute_operation(&mut sequence, account, rename).await.unwrap().unwrap();
    client.message("user1+Sent@example.test", "junk too", "250").await;
    assert_eq!(rig.mail(TO, "Unwanted").await.len(), 2);

    // An account without a Junk mailbox gets one.
    let delete = AccountOperation::DeleteMailbox(name("Unwanted"));
    store.execute_operation(&mut sequence, account, delete).await.unwrap().unwrap();
    client.message(TO, "junk again", "250").await;
    let status = store.status(account, MailboxRef::Name(name("Junk"))).await;
    assert!(status.unwrap().is_some());
    assert_eq!(rig.mail(TO, "Junk").await.len(), 1);
    assert_eq!((rig.count(TO).await, rig.metric("copies_junk")), (0, 3));
}

#[tokio::test]
async fn what_comes_again_and_is_no_junk_any_more_is_there_once() {
    let (rig, _) = rig().await;
    lose_the_reply(&rig, "doubtful").await;
    assert_eq!(rig.mail(TO, "Junk").await.len(), 1);
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.message(TO, &identified("doubtful"), "250").await;
    assert_eq!(rig.mail(TO, "Junk").await.len(), 1);
    assert_eq!(rig.count(TO).await, 0);
}

#[tokio::test]
async fn who_does_not_wait_is_found_out() {
    let (rig, filter) = rig().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    // The session has not run yet: it needs this thread.
    client.send(b"EHLO client.test\r\n").await;
    client.talk("S: 554 5.7.1\nS: closed").await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.talk("S: 220").await;
    client.send(b"EHLO client.test\r\nMAIL FROM:<a@client.test>\r\n").await;
    client.talk("S: 521 5.7.1\nS: closed").await;
    let early = |heard: &&String| heard.starts_with("early");
    assert_eq!(
        filter.heard().iter().filter(early).collect::<Vec<_>>(),
        ["early BeforeGreeting", "early BeforeHelloReply"]
    );
}

#[tokio::test]
async fn a_broken_judge_lets_mail_through() {
    let (rig, filter) = rig().await;
    for (n, breaks) in ["panic", "stall"].into_iter().enumerate() {
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        client.message(TO, breaks, "250").await;
        client.message(TO, &format!("after {n}"), "250").await;
        assert_eq!(rig.metric("filter_errors"), n as u64 + 1);
    }
    let mail = rig.mail(TO, "INBOX").await;
    assert_eq!(mail.len(), 4);
    for (prefix, _) in mail {
        let mark = "\r\nX-Spam-Status: Unknown, not scored because the filter failed\r\n";
        assert!(prefix.ends_with(mark), "{prefix}");
    }
    let messages = filter.heard().iter().filter(|h| *h == "message").count();
    assert_eq!(messages, 2);
}

#[tokio::test]
async fn failed_filter_still_removes_a_forged_spam_verdict() {
    let (rig, _) = rig().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let forged = "x-spam-flag: NO\nSubject: x\nX-Spam-Status: No\nC:\npanic";
    client.message(TO, forged, "250").await;
    let mail = rig.mail(TO, "INBOX").await;
    assert_eq!(mail[0].1, "Subject: x\r\n\r\npanic\r\n");
}

#[tokio::test]
async fn others_are_not_judged_unless_it_is_wanted() {
    let (rig, filter) = rig().await;
    let mut client = rig.connect(SmtpServiceKind::Lmtp);
    client.hello().await;
    client.message(TO, "refuse", "250").await;
    rig.connect(SmtpServiceKind::Submission).hello().await;
    assert_eq!(filter.heard(), ["Submission"]);
}
