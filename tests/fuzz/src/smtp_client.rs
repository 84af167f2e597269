//! SMTP and LMTP client against any answers of a remote: the result does not depend on how they are
//! cut, and never contradicts what the remote received.

use std::time::Duration;

use mailrook_smtp_proto::{
    BodyType, ForwardPath,
    client::{
        ConnectionSecurity, EnvelopeRecipient, RecipientOutcome, RemoteProtocol, SmtpClient,
        SmtpClientAction, SmtpClientConfig, SmtpCredentials, SmtpEnvelope, StartTlsPolicy,
    },
    limits,
};
use mailrook_types::{Address, Domain, ReversePath};

use crate::{
    Target,
    choices::{Choices, pieces},
};

pub(crate) const SMTP_CLIENT: Target = Target {
    name: "smtp_client",
    run: smtp_client,
    seeds: || {
        let hello = "220 x\r\n250-x\r\n250-PIPELINING\r\n250-SIZE 1000\r\n250 DSN\r\n";
        let text = "354 go\r\n250 2.0.0 stored\r\n";
        let mail = "250 ok\r\n250 ok\r\n550 5.1.1 nobody\r\n452 4.5.3 too many\r\n";
        let chunks = "220 x\r\n250-x\r\n250-CHUNKING\r\n250-BINARYMIME\r\n250 LIMITS RCPTMAX=1\r\n250 ok\r\n250 ok\r\n250 ok\r\n";
        let tls = "220 x\r\n250-x\r\n250 STARTTLS\r\n220 go\r\n250-x\r\n250 AUTH LOGIN SCRAM-SHA-256\r\n334 QQ==\r\n334 QQ==\r\n235 ok\r\n";
        let old = "220 x\r\n500 what\r\n250 x\r\n250 ok\r\n250 ok\r\n354 go\r\n421 4.3.2 bye\r\n";
        vec![
            [&[0, 5, 3], format!("{hello}{mail}{text}{mail}554 no\r\n").as_bytes()].concat(),
            [
                &[1, 5, 2],
                format!("{hello}250 a\r\n250 b\r\n250 c\r\n354 go\r\n250 x\r\n450 y\r\n")
                    .as_bytes(),
            ]
            .concat(),
            [&[4, 5, 0], chunks.as_bytes()].concat(),
            [&[8, 5, 0], tls.as_bytes()].concat(),
            [&[0, 5, 0], old.as_bytes()].concat(),
        ]
    },
    dictionary: &[
        b"\r\n",
        b"\n",
        b"220 x\r\n",
        b"250 x\r\n",
        b"250-x\r\n",
        b"250 PIPELINING\r\n",
        b"250 CHUNKING\r\n",
        b"250-BINARYMIME\r\n",
        b"250-STARTTLS\r\n",
        b"250-AUTH PLAIN LOGIN SCRAM-SHA-256\r\n",
        b"250-8BITMIME\r\n",
        b"250-SMTPUTF8\r\n",
        b"250-LIMITS MAILMAX=1 RCPTMAX=1\r\n",
        b"250-SIZE 9\r\n",
        b"334 \r\n",
        b"235 x\r\n",
        b"354 x\r\n",
        b"421 x\r\n",
        b"450 x\r\n",
        b"452 4.5.3 x\r\n",
        b"550 5.1.1 x\r\n",
        b"552 x\r\n",
        b"5.7.1",
        b"-",
        b"\0",
        b"\xff",
    ],
    len_max: 3_000,
    rounds: 60_000,
};

/// Password, which must not appear in any event.
const PASSWORD: &str = "dark";

/// Text with sequences that some hosts take for the end of a message.
const TEXT: &[u8] = b"Subject: x\r\n\r\n.\r\n\n.\n\r.\r..\r\nlast\xc3\xa9";

/// Runs a client with the options that the first bytes choose. It reads the rest line by line,
/// whenever it waits for input; then the connection is lost.
///
/// # Panics
/// If the result depends on how the input is cut, or an outcome is impossible.
pub fn smtp_client(input: &[u8]) {
    let mut choices = Choices::new(input);
    let (switches, seed, recipients) = (choices.byte(), choices.byte(), choices.below(5));
    let bytes = choices.rest();
    let whole = hold(switches, recipients, bytes, None);
    let cut = hold(switches, recipients, bytes, Some(seed));
    // The nonce of a login is random, so the output differs.
    assert_eq!(cut, whole, "the cuts matter");
}

/// Result of a session.
#[derive(Debug, Default, PartialEq, Eq)]
struct Held {
    outcomes: Vec<Vec<RecipientOutcome>>,
    ended: String,
    written: usize,
    commits: usize,
}

fn config(switches: u8) -> SmtpClientConfig {
    let protocol = [RemoteProtocol::Smtp, RemoteProtocol::Lmtp][usize::from(switches & 1)];
    let hostname = Domain::parse("out.example.test").expect("a domain's name");
    SmtpClientConfig {
        starttls: [StartTlsPolicy::Opportunistic, StartTlsPolicy::Required]
            [usize::from(switches >> 1 & 1)],
        credentials: (switches & 8 != 0)
            .then(|| SmtpCredentials { user: "ann".into(), password: PASSWORD.to_owned().into() }),
        tls: [ConnectionSecurity::Off, ConnectionSecurity::Verified]
            [usize::from(switches >> 4 & 1)],
        ..SmtpClientConfig::new(protocol, hostname)
    }
}

fn envelope(switches: u8, recipients: usize) -> SmtpEnvelope {
    let address = |text: &str| Address::parse(text).expect("an address");
    let to = ["c@d.test", "e@d.test", "j\u{fc}@f.test", "\"a>b\"@g.test", "h@i.test"];
    let to = to[..=recipients]
        .iter()
        .map(|to| EnvelopeRecipient::new(ForwardPath::Address(address(to))));
    SmtpEnvelope {
        body: [BodyType::SevenBit, BodyType::BinaryMime][usize::from(switches >> 2 & 1)],
        smtputf8: switches & 32 != 0,
        require_tls: switches & 64 != 0,
        ..SmtpEnvelope::new(ReversePath::Address(address("a@b.test")), to.collect(), 50)
    }
}

/// A client with its record.
struct Caller {
    client: SmtpClient,
    envelope: SmtpEnvelope,
    held: Held,
    written: Vec<u8>,
    messages: u8,
    text: &'static [u8],
    committed: bool,
    abandons: bool,
}

fn hold(switches: u8, recipients: usize, bytes: &[u8], cut: Option<u8>) -> Held {
    let now = Duration::ZERO;
    let mut caller = Caller {
        client: SmtpClient::new(config(switches), now),
        envelope: envelope(switches, recipients),
        held: Held::default(),
        written: Vec::new(),
        messages: 0,
        text: TEXT,
        committed: false,
        abandons: switches & 128 != 0,
    };
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        caller.pump();
        let parts = cut.map_or_else(|| vec![line], |seed| pieces(line, seed));
        for part in parts {
            caller.client.receive(part, now);
            assert!(caller.client.deadline().is_none_or(|deadline| deadline > now));
        }
    }
    caller.pump();
    caller.client.connection_lost();
    caller.pump();
    caller.check(bytes);
    caller.held
}

impl Caller {
    /// Follows the client's requests until it waits for input, or is done.
    fn pump(&mut self) {
        let now = Duration::ZERO;
        // Each of the three messages has a bounded number of steps.
        for _ in 0..1_000 {
            match self.client.next_step() {
                SmtpClientAction::Read => return,
                SmtpClientAction::Write => {
                    let out = self.client.output();
                    assert!(out.len() <= limits::PIPELINE_MAX * 2 * limits::MAIL_LINE_MAX);
                    self.written.extend_from_slice(out);
                    self.client.output_sent(out.len(), now);
                }
                SmtpClientAction::StartTls => self.client.tls_started(true, now),
                SmtpClientAction::Ready if self.messages == 3 => self.client.quit(now),
                SmtpClientAction::Ready => {
                    self.messages += 1;
                    (self.text, self.committed) = (TEXT, false);
                    self.client.send_envelope(self.envelope.clone(), now);
                }
                SmtpClientAction::NeedBody if self.text.is_empty() => self.client.finish_body(now),
                SmtpClientAction::NeedBody => {
                    let (piece, rest) = self.text.split_at(self.text.len().min(7));
                    self.text = rest;
                    self.client.send_body(piece, now);
                }
                SmtpClientAction::ReadyToCommit if self.abandons && self.messages == 2 => {
                    self.client.abandon(now);
                }
                SmtpClientAction::ReadyToCommit => {
                    self.committed = true;
                    self.held.commits += 1;
                    self.client.commit(now);
                }
                SmtpClientAction::TransactionFinished(outcomes) => self.finished(outcomes),
                SmtpClientAction::Closed(ended) => {
                    self.held.ended = ended.to_string();
                    return;
                }
            }
        }
        panic!("the client never wants to read");
    }

    fn finished(&mut self, outcomes: Vec<RecipientOutcome>) {
        assert_eq!(outcomes.len(), self.envelope.recipients.len());
        for outcome in &outcomes {
            let (committed, reply) = match outcome {
                RecipientOutcome::Delivered { reply, .. } => (Some(true), Some((reply, 2))),
                RecipientOutcome::Refused(reply) => (None, Some((reply, 5))),
                RecipientOutcome::Deferred(reply) => (None, Some((reply, reply.code / 100))),
                RecipientOutcome::Unknown(_) => (Some(true), None),
                // Includes recipients deferred to a next transaction, if the connection ended in
                // this one.
                RecipientOutcome::NotSent(_)
                | RecipientOutcome::Unsupported(_)
                | RecipientOutcome::NextTransaction => (None, None),
            };
            assert!(committed.is_none_or(|committed| committed == self.committed), "{outcome:?}");
            if let Some((reply, class)) = reply {
                assert_eq!(reply.code / 100, class);
                assert!(reply.text.len() <= limits::REMOTE_TEXT_LEN_MAX);
                assert!(!reply.to_string().contains(char::is_control));
            }
        }
        let not_sent = |outcome: &RecipientOutcome| matches!(outcome, RecipientOutcome::NotSent(_));
        assert!(!outcomes.iter().all(not_sent) || !self.committed, "it may have been");
        let next =
            |outcome: &&RecipientOutcome| matches!(outcome, RecipientOutcome::NextTransaction);
        assert!(outcomes.iter().filter(next).count() < outcomes.len(), "no progress");
        self.held.outcomes.push(outcomes);
    }

    /// Checks the client's whole output.
    fn check(&mut self, heard: &[u8]) {
        self.held.written = self.written.len();
        let count = |bytes: &[u8], word: &[u8]| {
            bytes.windows(word.len()).filter(|window| *window == word).count()
        };
        if self.client.tls() == ConnectionSecurity::Off {
            assert_eq!(count(&self.written, b"AUTH"), 0, "credentials in the clear");
        }
        assert!(!format!("{:?}", self.client).contains(PASSWORD));
        // Each requested text has one end at most.
        if count(&self.written, b"BDAT") == 0 {
            assert!(count(&self.written, b"\r\n.\r\n") <= count(heard, b"354"));
        }
        assert!(count(&self.written, b" LAST\r\n") <= self.held.commits);
        assert!(self.client.output().is_empty() && self.client.deadline().is_none());
    }
}
