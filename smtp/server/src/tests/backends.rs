//! Mail for users at back ends: verification at RCPT, and the form in which it is queued.

use std::sync::Arc;

use futures::future::{BoxFuture, ready};
use mailrook_hooks::smtp_filter::{
    DeliveryInstructions, FilterResult, FilterSession, MessageVerdict, ReceivedMessage,
    SmtpConnectionInfo, SmtpFilter,
};
use mailrook_smtp_proto::{
    MailCommand,
    SmtpServiceKind::{self, Lmtp, Mx},
};
use mailrook_store_api::{
    AccountDirectory,
    meta::{
        AccountHome, Backend, BackendDelivery, BackendEndpoint, BackendTls, DeliveryProtocol,
        ExternalHome, LoginAccount, MetaCommand, MetaReply,
    },
    shard::QueuedMessageOrigin,
};
use mailrook_types::{Address, Domain};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::{
    custody::{account, targets},
    outgoing::{OTHER, USER, send},
    rig::{Client, Rig},
    sieve::script,
    submission::user,
};

const TEXT: &str = "Subject: x\nC:\ntext";

/// Starts an LMTP server that knows the users of `known`, defers those whose name begins with `down`,
/// and takes no message. Returns its port.
async fn old_server(known: &'static [&'static str]) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (read, mut write) = stream.into_split();
            let mut lines = BufReader::new(read).lines();
            let mut reply = "220 old\r\n";
            while write.write_all(reply.as_bytes()).await.is_ok()
                && let Ok(Some(line)) = lines.next_line().await
            {
                reply = match line.strip_prefix("RCPT TO:<") {
                    Some(to) if to.starts_with("down") => "451 4.3.0 later\r\n",
                    Some(to) if !known.iter().any(|user| to.starts_with(user)) => {
                        "550 5.1.1 unknown\r\n"
                    }
                    _ => "250 ok\r\n",
                };
            }
        }
    });
    port
}

async fn run(rig: &Rig, command: MetaCommand) {
    let reply = rig.twin.command(command).await.unwrap();
    assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
}

/// Makes `example.test` a split domain.
async fn split(rig: &Rig) {
    let endpoint = BackendEndpoint {
        host: "127.0.0.1".to_owned(),
        port: old_server(&["carol@", "user1@", "user2@", "postmaster@"]).await,
        tls: BackendTls::Plaintext,
    };
    let backend = Box::new(Backend {
        delivery: Some(BackendDelivery {
            protocol: DeliveryProtocol::Lmtp,
            endpoint,
            verify_recipients: true,
        }),
        ..Backend::new("old")
    });
    let epoch_before = 0;
    run(rig, MetaCommand::PutBackend { backend, epoch_before }).await;
    let (domain, backend) = (Domain::parse("example.test").unwrap(), Some("old".to_owned()));
    run(rig, MetaCommand::SetDomainBackend { domain, backend }).await;
}

async fn set_home(rig: &Rig, user: &str, home: fn(ExternalHome) -> AccountHome) {
    let address = Address::parse(user).unwrap();
    let record = rig.twin.account_by_address(&address).await.unwrap().unwrap();
    let command = MetaCommand::SetHome {
        account: record.id,
        epoch_before: record.home_epoch,
        home: home(ExternalHome { backend: "old".to_owned(), login: None }),
    };
    run(rig, command).await;
}

async fn client(rig: &Rig, service: SmtpServiceKind) -> Client {
    let mut client = rig.connect(service);
    client.hello().await;
    client
}

/// Sender and recipients of each job.
async fn envelopes(rig: &Rig) -> Vec<String> {
    let jobs = rig.queued().await.into_iter();
    jobs.map(|job| format!("{} {}", job.from(), job.to().join(" "))).collect()
}

/// Filter for which only `spf@` passes SPF.
#[derive(Default)]
struct Spf(bool);

impl SmtpFilter for Spf {
    fn open_session(&self, _: &SmtpConnectionInfo) -> Option<Box<dyn FilterSession>> {
        Some(Box::new(Spf::default()))
    }
}

impl FilterSession for Spf {
    fn on_mail<'a>(
        &'a mut self,
        mail: &'a MailCommand,
        _: Option<&'a LoginAccount>,
    ) -> BoxFuture<'a, FilterResult> {
        self.0 = mail.reverse_path.to_string().starts_with("<spf@");
        Box::pin(ready(Ok(())))
    }

    fn is_sender_authorized(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(ready(self.0))
    }

    fn judge_message<'a>(&'a mut self, _: ReceivedMessage<'a>) -> BoxFuture<'a, MessageVerdict> {
        Box::pin(ready(MessageVerdict::Deliver(DeliveryInstructions::default())))
    }
}

#[tokio::test]
async fn split_domain_queues_verified_recipients_with_the_original_sender() {
    let rig = Rig::open().await;
    split(&rig).await;
    set_home(&rig, OTHER, AccountHome::Backend).await;
    let script = "
        C: MAIL FROM:<a@client.test>
        S: 250
        C: RCPT TO:<nobody@example.test>
        S: 550 5.1.1
        C: RCPT TO:<carol@elsewhere.test>
        S: 550 5.7.1
        C: RCPT TO:<carol@example.test>
        S: 250
        C: RCPT TO:<both@example.test>
        S: 250
        C: DATA
        S: 354
        Subject: x
        C: .
        S: 250";
    client(&rig, Mx).await.talk(script).await;
    let expected = "<a@client.test> carol@example.test user2@example.test";
    assert_eq!(envelopes(&rig).await, [expected]);
    let accounts = [None, Some(account(&rig, OTHER).await)];
    assert_eq!(targets(&rig.queued().await), accounts);
    let origin = rig.queued().await[0].envelope.origin;
    assert!(matches!(origin, QueuedMessageOrigin::Deferred(..)), "{origin:?}");
    assert_eq!((rig.count(USER).await, rig.count(OTHER).await), (1, 0));
}

#[tokio::test]
async fn unverified_recipient_is_accepted_only_if_a_bounce_is_no_backscatter() {
    let rig = Rig::open_with_filter(Arc::new(Spf::default())).await;
    split(&rig).await;
    for (service, from, reply) in [(Mx, "spf", "250"), (Mx, "a", "451 4.4.1"), (Lmtp, "spf", "451")]
    {
        let script = format!(
            "C: MAIL FROM:<{from}@client.test>\nS: 250\nC: RCPT TO:<down@example.test>\nS: {reply}"
        );
        client(&rig, service).await.talk(&script).await;
    }
    let mut client = user(&rig).await;
    send(&mut client, &["down@example.test"], TEXT).await;
    client.talk("S: 250").await;
    assert_eq!(envelopes(&rig).await, ["<user1@example.test> down@example.test"]);
}

#[tokio::test]
async fn mail_for_a_switching_account_is_queued_and_delivered_after_the_cutover() {
    let rig = Rig::open().await;
    split(&rig).await;
    set_home(&rig, OTHER, AccountHome::Switching).await;
    client(&rig, Lmtp).await.message(OTHER, TEXT, "250").await;
    assert_eq!(rig.count(OTHER).await, 0);
    set_home(&rig, OTHER, |_| AccountHome::Here).await;
    rig.run_queue().await;
    let mail = rig.mail(OTHER, "INBOX").await;
    assert_eq!(mail.len(), 1);
    assert!(
        mail[0]
            .0
            .starts_with("Return-Path: <a@client.test>\r\nX-Original-To: user2@example.test\r\nDelivered-To: user2@example.test\r\nReceived: "),
        "{mail:?}"
    );
}

#[tokio::test]
async fn account_that_leaves_after_rcpt_gets_its_mail_at_the_back_end() {
    let rig = Rig::open().await;
    split(&rig).await;
    let mut client = client(&rig, Mx).await;
    let envelope = "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<both@example.test>\nS: 250";
    client.talk(envelope).await;
    set_home(&rig, OTHER, AccountHome::Backend).await;
    client.talk("C: DATA\nS: 354\nSubject: x\nC: .\nS: 250").await;
    assert_eq!((rig.count(USER).await, rig.count(OTHER).await), (1, 0));
    assert_eq!(envelopes(&rig).await, ["<a@client.test> user2@example.test"]);
}

#[tokio::test]
async fn message_that_the_back_end_sends_back_is_rejected() {
    let rig = Rig::open().await;
    split(&rig).await;
    let mut client = client(&rig, Mx).await;
    let text = format!("X-Mailrook-Routed-To: carol@example.test\n{TEXT}");
    client.message("carol@example.test", &text, "554 5.4.6").await;
    assert_eq!(rig.jobs().await, 0);
    // A straggler: the old server hands on mail for a user who has moved here.
    let text = format!("X-Mailrook-Routed-To: {USER}\n{TEXT}");
    client.message(USER, &text, "250").await;
}

#[tokio::test]
async fn sieve_redirect_to_a_back_end_keeps_the_sender() {
    let rig = Rig::open().await;
    split(&rig).await;
    script(&rig, USER, "redirect \"carol@example.test\";").await;
    client(&rig, Mx).await.message(USER, TEXT, "250").await;
    assert_eq!(envelopes(&rig).await, ["<a@client.test> carol@example.test"]);
}

#[tokio::test]
async fn success_dsn_for_a_user_at_a_back_end_is_queued() {
    let rig = Rig::open().await;
    split(&rig).await;
    set_home(&rig, USER, AccountHome::Backend).await;
    let script = "
        C: MAIL FROM:<user1@example.test>
        S: 250
        C: RCPT TO:<user2@example.test> NOTIFY=SUCCESS
        S: 250
        C: DATA
        S: 354
        Subject: x
        C: .
        S: 250";
    user(&rig).await.talk(script).await;
    assert_eq!(rig.count(USER).await, 0);
    assert_eq!(envelopes(&rig).await, ["<> user1@example.test"]);
}
