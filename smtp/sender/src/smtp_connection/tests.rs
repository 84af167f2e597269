//! Connections to a scripted remote.

use mailrook_store_memory::MemoryCluster;
use tokio::io::{AsyncBufReadExt, BufReader, DuplexStream, duplex};

use super::*;
use crate::{
    QueuedBodyReader,
    testing::{domain, errand},
};

struct NoTls;

impl TlsHandshake for NoTls {
    fn handshake<'a>(
        &'a self,
        _: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, io::Result<(Box<dyn ByteStream>, bool)>> {
        async { Err(io::Error::other("no TLS in this test")) }.boxed()
    }
}

/// Remote end of the connection.
struct Remote(BufReader<DuplexStream>);

impl Remote {
    async fn say(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).await.unwrap();
        line.trim_end().to_owned()
    }

    /// Answers each command with the reply next to it, and the text after DATA with the last one.
    async fn answers(&mut self, script: &[(&str, &str)]) {
        for (command, reply) in script {
            assert_eq!(self.line().await, *command);
            self.say(reply).await;
        }
    }

    async fn text(&mut self) -> String {
        let mut text = String::new();
        loop {
            match self.line().await {
                line if line == "." => return text,
                line => text += &format!("{line}\r\n"),
            }
        }
    }
}

async fn open(offers: &str) -> (SmtpConnection, Remote) {
    let (ours, theirs) = duplex(1 << 20);
    let mut remote = Remote(BufReader::new(theirs));
    let mut config = SmtpClientConfig::new(RemoteProtocol::Smtp, domain("mx.example.test"));
    config.chunking = false;
    let opening = async {
        remote.say("220 mx.remote.test ESMTP\r\n").await;
        assert_eq!(remote.line().await, "EHLO mx.example.test");
        remote.say(offers).await;
    };
    let talking =
        SmtpConnection::open(Box::new(ours), config, Arc::new(NoTls), "mx.remote.test".to_owned());
    let (smtp, ()) = tokio::join!(talking, opening);
    (smtp.unwrap(), remote)
}

const MAIL: (&str, &str) = ("MAIL FROM:<sender@example.test>", "250 2.1.0 ok\r\n");
const RCPT: (&str, &str) = ("RCPT TO:<a@remote.test>", "250 2.1.5 ok\r\n");
const DATA: (&str, &str) = ("DATA", "354 go on\r\n");

#[tokio::test]
async fn a_message_is_sent_and_another_on_the_same_connection() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let long = "0123456789abcde\r\n".repeat(40_000);
    for text in ["Subject: x\r\n\r\n.dot\r\n", &long] {
        let errand = errand(text.as_bytes(), &["a@remote.test"]).await;
        let serving = async {
            remote.answers(&[MAIL, RCPT, DATA]).await;
            let got = remote.text().await;
            remote.say("250 2.0.0 taken\r\n").await;
            got
        };
        let (results, got) = tokio::join!(smtp.send(&errand), serving);
        assert_eq!(got, format!("Received: here\r\n{text}").replace("\r\n.dot", "\r\n..dot"));
        let [DeliveryResult::Delivered { status, is_final, .. }] = &results.results[..] else {
            panic!("not delivered: {results:?}");
        };
        assert_eq!(status.to_string(), "mx.remote.test said: 250 2.0.0 taken");
        assert!(!is_final && smtp.is_open());
    }
    let saying_goodbye = async {
        remote.answers(&[("QUIT", "221 2.0.0 bye\r\n")]).await;
    };
    tokio::join!(Box::new(smtp).close(), saying_goodbye);
}

#[tokio::test]
async fn each_recipient_has_its_own_answer() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let errand = errand(b"x\r\n", &["a@remote.test", "b@remote.test", "c@remote.test"]).await;
    let serving = async {
        let refused = ("RCPT TO:<b@remote.test>", "550 5.1.1 nobody\r\n");
        let greylisted = ("RCPT TO:<c@remote.test>", "451 4.7.1 later\r\n");
        remote.answers(&[MAIL, RCPT, refused, greylisted, DATA]).await;
        remote.text().await;
        remote.say("250 2.0.0 taken\r\n").await;
    };
    let (results, ()) = tokio::join!(smtp.send(&errand), serving);
    assert!(matches!(
        &results.results[..],
        [DeliveryResult::Delivered { .. }, DeliveryResult::Refused(b), DeliveryResult::Deferred(c)]
            if b.status == "5.1.1" && c.status == "4.7.1"
    ));
}

#[tokio::test]
async fn without_the_lease_there_is_no_final_dot() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let errand = errand(b"x\r\n", &["a@remote.test"]).await;
    errand.lease.mark_lost();
    let serving = async {
        remote.answers(&[MAIL, RCPT, DATA]).await;
        let mut rest = String::new();
        remote.0.read_to_string(&mut rest).await.unwrap();
        rest
    };
    let sending = async {
        let results = smtp.send(&errand).await;
        assert!(!smtp.is_open());
        drop(smtp);
        results
    };
    let (results, rest) = tokio::join!(sending, serving);
    assert_eq!(results.results, [DeliveryResult::NotAttempted]);
    assert_eq!(rest, "Received: here\r\nx\r\n");
}

#[tokio::test]
async fn what_cannot_be_read_is_put_off_and_never_sent_in_part() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let mut errand = errand(b"x\r\n", &["a@remote.test"]).await;
    // A store without the message.
    let store = Arc::new(MemoryCluster::new());
    errand.body = QueuedBodyReader::new(store, errand.shard, &errand.job);
    let serving = async {
        remote.answers(&[MAIL, RCPT, DATA]).await;
        let mut rest = String::new();
        remote.0.read_to_string(&mut rest).await.unwrap();
        rest
    };
    let sending = async {
        let results = smtp.send(&errand).await;
        drop(smtp);
        results
    };
    let (results, rest) = tokio::join!(sending, serving);
    assert_eq!(results.results, [unreadable_body_result()]);
    assert_eq!(rest, "Received: here\r\n");
}

#[tokio::test]
async fn an_answer_that_is_lost_after_the_dot_is_said_to_be() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let errand = errand(b"x\r\n", &["a@remote.test"]).await;
    let serving = async {
        remote.answers(&[MAIL, RCPT, DATA]).await;
        remote.text().await;
        drop(remote);
    };
    let (results, ()) = tokio::join!(smtp.send(&errand), serving);
    let [DeliveryResult::Deferred(status)] = &results.results[..] else {
        panic!("not put off: {results:?}");
    };
    assert!(status.to_string().contains("the message may have been delivered"), "{status}");
    assert!(!smtp.is_open());
}

#[tokio::test]
async fn a_remote_that_hangs_up_is_heard_to_its_last_word() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let errand = errand(b"x\r\n", &["a@remote.test"]).await;
    remote.say("421 4.3.2 going down\r\n").await;
    drop(remote);
    let results = smtp.send(&errand).await;
    let [DeliveryResult::Deferred(status)] = &results.results[..] else {
        panic!("not put off: {results:?}");
    };
    assert_eq!(status.to_string(), "mx.remote.test said: 421 4.3.2 going down");
}

#[tokio::test(start_paused = true)]
async fn a_silent_remote_is_given_up_in_its_time() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let errand = errand(b"x\r\n", &["a@remote.test"]).await;
    let begun = Instant::now();
    let serving = async {
        assert_eq!(remote.line().await, MAIL.0);
        std::future::pending::<()>().await;
    };
    let results = tokio::select! {
        results = smtp.send(&errand) => results,
        () = serving => panic!("it is silent"),
    };
    // RFC 5321 §4.5.3.2.2: the timeout of MAIL.
    assert_eq!(begun.elapsed().as_secs(), 300);
    assert!(
        matches!(&results.results[..], [DeliveryResult::Deferred(status)] if status.status == "4.4.2")
    );
}

/// Each reply comes in time, but all together would take hours.
#[tokio::test(start_paused = true)]
async fn a_remote_that_dawdles_is_given_up() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let errand = errand(b"x\r\n", &["a@remote.test"; 20]).await;
    let begun = Instant::now();
    let serving = async {
        for _ in 0..21 {
            remote.line().await;
            tokio::time::sleep(Duration::from_secs(290)).await;
            remote.say("250 2.0.0 ok\r\n").await;
        }
    };
    let results = tokio::select! {
        results = smtp.send(&errand) => results,
        () = serving => panic!("it has all day"),
    };
    assert!(begun.elapsed() <= MESSAGE_TIMEOUT + Duration::from_secs(1));
    let timed_out = |outcome: &DeliveryResult| matches!(outcome, DeliveryResult::Deferred(status) if status.status == "4.4.2");
    assert!(results.results.iter().all(timed_out));
}

/// The text has used up the time limit. But closing the connection after the end of the message would send it again.
#[tokio::test(start_paused = true)]
async fn a_verdict_is_waited_for_whatever_came_before() {
    let (mut smtp, mut remote) = open("250 mx.remote.test\r\n").await;
    let errand = errand(b"x\r\n", &["a@remote.test"; 6]).await;
    let serving = async {
        // MAIL and six recipients.
        for _ in 0..7 {
            remote.line().await;
            tokio::time::sleep(Duration::from_secs(240)).await;
            remote.say("250 2.0.0 ok\r\n").await;
        }
        errand.lease.mark_renewed(Instant::now());
        remote.answers(&[DATA]).await;
        remote.text().await;
        tokio::time::sleep(Duration::from_secs(590)).await;
        remote.say("250 2.0.0 taken\r\n").await;
    };
    let (results, ()) = tokio::join!(smtp.send(&errand), serving);
    let is_delivered =
        |outcome: &DeliveryResult| matches!(outcome, DeliveryResult::Delivered { .. });
    assert!(results.results.iter().all(is_delivered), "{results:?}");
}
