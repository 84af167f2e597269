//! Everything outside the cluster: scripted remote hosts, the back end's LMTP server, and the DNS
//! records and DKIM key of remote senders.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, LazyLock},
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_dns::resolve::RecordData;
use mailrook_mailauth::{DkimAlgorithm, DkimKeyState, DomainDkimKeys};
use mailrook_sender::{
    AttemptResults, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult, MailTransport,
    RoutingTransport, TransportConnection, UnreachableDestination,
};
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Domain, Timestamp};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use super::{
    content::{Mail, message_text},
    history::{AccountNumber, Authentication, HostBehaviour, Message, Party, Sender},
};

/// Address of the client that brings the mail of remote senders.
pub const CLIENT_IP: &str = "192.0.2.7";

static DKIM_KEYS: LazyLock<DomainDkimKeys> = LazyLock::new(|| {
    let domain = Domain::parse("dkim.test").unwrap();
    let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
    keys.create("k", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
    keys
});

/// Behaviour of the remote hosts and the back end, and what they have seen since the last step.
#[derive(Default)]
pub struct Hosts {
    pub behaviours: BTreeMap<Party, HostBehaviour>,
    pub arrivals: Vec<(Party, Mail)>,
    pub failures: Vec<(Party, Mail, HostBehaviour)>,
}

pub type SharedHosts = Arc<Mutex<Hosts>>;

impl Hosts {
    /// Returns the reply to a message for one recipient.
    fn offer(&mut self, party: Party, text: &str) -> &'static str {
        let behaviour = self.behaviours.get(&party).copied().unwrap_or(HostBehaviour::Accept);
        let mail = Mail::recognise(text).unwrap_or_else(|| panic!("unknown mail: {text}"));
        match behaviour {
            HostBehaviour::Accept => self.arrivals.push((party, mail)),
            _ => self.failures.push((party, mail, behaviour)),
        }
        match behaviour {
            HostBehaviour::Accept => "250 2.0.0 accepted",
            HostBehaviour::Defer => "451 4.3.0 try again later",
            HostBehaviour::Refuse => "550 5.1.1 no such user",
        }
    }
}

/// The server's own routing, with scripted hosts in place of its SMTP transport.
pub struct ScriptedTransport {
    /// Routing without an SMTP transport, which therefore opens only local destinations.
    pub routing: RoutingTransport,
    pub hosts: SharedHosts,
}

struct ScriptedConnection(SharedHosts);

type Opening<'a> = BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>>;

impl MailTransport for ScriptedTransport {
    fn open<'a>(&'a self, destination: &'a Domain) -> Opening<'a> {
        async move {
            match self.routing.local.is_local_domain(destination).await {
                Ok(false) => Ok(Box::new(ScriptedConnection(Arc::clone(&self.hosts))) as _),
                _ => self.routing.open(destination).await,
            }
        }
        .boxed()
    }

    fn open_local<'a>(&'a self, destination: &'a Domain) -> Opening<'a> {
        self.routing.open_local(destination)
    }
}

impl TransportConnection for ScriptedConnection {
    fn send<'a>(&'a mut self, attempt: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults> {
        async move {
            let recipients = &attempt.job.recipients;
            let text = attempt.body.read_head(usize::MAX).await;
            let (Ok(text), Ok(_awaited)) = (text, attempt.lease.begin_commit().await) else {
                return AttemptResults::all(recipients.len(), &DeliveryResult::NotAttempted);
            };
            let text = String::from_utf8_lossy(&text);
            let results = recipients.iter().map(|(_, to)| {
                let reply = self.0.lock().offer(Party::Remote(to.address.to_string()), &text);
                let status = DeliveryDiagnostic::from_remote("mx.remote.test", &reply[4..9], reply);
                match &reply[..1] {
                    "2" => DeliveryResult::Delivered { status, reports: false, is_final: false },
                    "4" => DeliveryResult::Deferred(status),
                    _ => DeliveryResult::Refused(status),
                }
            });
            AttemptResults { results: results.collect() }
        }
        .boxed()
    }

    fn is_open(&self) -> bool {
        true
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

/// Name of an account at the back end. It stays the same when the account is renamed.
pub fn backend_login(account: AccountNumber) -> String {
    format!("user{account}")
}

/// Runs the back end. It needs a socket, because the transport to back ends opens one itself.
pub async fn serve_backend(listener: TcpListener, hosts: SharedHosts) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(serve_lmtp(stream, Arc::clone(&hosts)));
    }
}

async fn serve_lmtp(mut stream: TcpStream, hosts: SharedHosts) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader).lines();
    let mut recipients = Vec::new();
    writer.write_all(b"220 backend.test LMTP\r\n").await?;
    while let Some(line) = lines.next_line().await? {
        let mut reply = "250 2.0.0 ok\r\n".to_owned();
        if line.starts_with("LHLO") {
            reply = "250-backend.test\r\n250-8BITMIME\r\n250 ENHANCEDSTATUSCODES\r\n".to_owned();
        } else if line.starts_with("MAIL") {
            recipients.clear();
        } else if let Some(path) = line.strip_prefix("RCPT TO:<") {
            let name = path.split('>').next().unwrap();
            let login = name.split('+').next().unwrap().strip_prefix("user");
            let account = login.map(|number| Party::Account(number.parse().unwrap()));
            recipients.push(account.unwrap_or_else(|| Party::Remote(name.to_owned())));
        } else if line == "DATA" {
            writer.write_all(b"354 go ahead\r\n").await?;
            let mut text = String::new();
            loop {
                match lines.next_line().await? {
                    None => return Ok(()),
                    Some(line) if line == "." => break,
                    Some(line) => text.extend([&*line, "\r\n"]),
                }
            }
            let replies = recipients.drain(..).map(|to| hosts.lock().offer(to, &text));
            reply = replies.flat_map(|reply| [reply, "\r\n"]).collect();
        }
        writer.write_all(reply.as_bytes()).await?;
    }
    Ok(())
}

/// DNS that yields the results that `Authentication` describes.
pub fn sender_dns() -> FakeResolver {
    let text = |text: String| RecordData::Txt(text.into_bytes().into());
    let (dns, key) = (FakeResolver::new(), &DKIM_KEYS.keys()[0]);
    dns.add("spf.test", text(format!("v=spf1 ip4:{CLIENT_IP} -all")))
        .add("dkim.test", text("v=spf1 ~all".to_owned()))
        .add("strict.test", text("v=spf1 -all".to_owned()))
        .add(&key.record_name(DKIM_KEYS.domain()), text(key.record().unwrap()));
    dns
}

/// Returns a message as its sender transmits it. A signature has a time, so a retry must reuse it.
pub fn transmitted_text(message: &Message) -> String {
    let mut text = String::new();
    if let Sender::Client(mail) = &message.sender {
        let first = if mail.names_authorised_host { CLIENT_IP } else { "203.0.113.9" };
        for ip in [first, CLIENT_IP] {
            text += &format!("Received: from origin.test (origin.test [{ip}]) by client.test");
            text += " with ESMTP; Fri, 18 Dec 2026 12:00:00 +0000\r\n";
        }
        text.extend(mail.is_tagged_as_spam.then_some("X-Spam-Flag: YES\r\n"));
    }
    text.extend(message.verdict.map(|verdict| format!("X-Verdict: {verdict:?}\r\n")));
    text += &message_text(message);
    let is_signed = matches!(
        message.sender,
        Sender::Remote(Authentication::DkimForSender | Authentication::DkimForAuthor)
    );
    if !is_signed {
        return text;
    }
    let signer = DKIM_KEYS.signer().unwrap().unwrap();
    String::from_utf8(signer.sign(b"", text.as_bytes())).unwrap() + &text
}
