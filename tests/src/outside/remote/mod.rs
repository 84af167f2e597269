//! Mail server that a test controls, and that records the mail it accepts.

mod conversation;
mod wire;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::ServerConfig;

use super::Listener;
use crate::cluster::ServerCertificate;
use conversation::Conversation;

/// Progress of a session. The remote has read the named command, and has not answered it yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The connection.
    Connect,
    /// EHLO.
    Hello,
    /// STARTTLS.
    StartTls,
    /// MAIL.
    Mail,
    /// RCPT.
    Rcpt,
    /// DATA.
    Data,
    /// The first lines of the text. The rest stays with the sender if it is larger than the
    /// network's buffers.
    Text,
    /// The final dot: the message has arrived, but the sender does not know it.
    Dot,
    /// The final dot, after the reply `250`.
    Accepted,
}

impl Step {
    /// All steps, in their order.
    pub const ALL: [Step; 9] = [
        Step::Connect,
        Step::Hello,
        Step::StartTls,
        Step::Mail,
        Step::Rcpt,
        Step::Data,
        Step::Text,
        Step::Dot,
        Step::Accepted,
    ];

    /// Name in one word, which can be part of a domain.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Hello => "hello",
            Self::StartTls => "starttls",
            Self::Mail => "mail",
            Self::Rcpt => "rcpt",
            Self::Data => "data",
            Self::Text => "text",
            Self::Dot => "dot",
            Self::Accepted => "accepted",
        }
    }
}

/// A message that arrived up to its final dot.
#[derive(Debug, Clone)]
pub struct Arrival {
    /// Address of the client.
    pub from: IpAddr,
    /// Sender; empty for a report.
    pub reverse_path: String,
    /// Accepted recipients.
    pub recipients: Vec<String>,
    /// Text without the doubled dots.
    pub text: Vec<u8>,
    /// Time of the final dot.
    pub at: Instant,
    /// True if it arrived with TLS.
    pub is_tls: bool,
    /// True if the reply `250` was sent without an error.
    pub is_acknowledged: bool,
}

impl Arrival {
    /// Unfolded value of the first header field with this name; empty if there is none.
    pub fn field(&self, name: &str) -> String {
        super::postfix::field(&String::from_utf8_lossy(&self.text), name)
    }
}

/// A pause of a session, which continues when this value is dropped.
pub struct Hold {
    reached: Receiver<IpAddr>,
    _goes_on: Sender<()>,
}

impl Hold {
    /// Waits until a session has reached the step; returns its client's address.
    pub fn wait(&self, timeout: Duration) -> io::Result<IpAddr> {
        let waited = self.reached.recv_timeout(timeout);
        waited.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no conversation came so far"))
    }
}

struct Waiting {
    step: Step,
    reached: Sender<IpAddr>,
    goes_on: Receiver<()>,
}

struct Scripted {
    step: Step,
    reply: String,
    times: usize,
}

#[derive(Default)]
struct Book {
    holds: VecDeque<Waiting>,
    replies: Vec<Scripted>,
    arrivals: Vec<Arrival>,
    refused: usize,
    connections: usize,
    connections_max: usize,
    /// Open connections by number.
    open: BTreeMap<usize, TcpStream>,
}

struct Shared {
    book: Mutex<Book>,
    tls: Option<Arc<ServerConfig>>,
}

impl Shared {
    fn book(&self) -> MutexGuard<'_, Book> {
        // No panic can leave a change incomplete.
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A running remote.
pub struct Remote {
    shared: Arc<Shared>,
    listener: Listener,
}

impl Remote {
    /// Starts a server at this address, in the network of the calling thread; with a certificate it
    /// offers STARTTLS.
    pub fn start(address: SocketAddr, tls: Option<&ServerCertificate>) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            book: Mutex::default(),
            tls: tls.map(wire::server_config).transpose()?,
        });
        Self::listen(address, shared)
    }

    fn listen(address: SocketAddr, shared: Arc<Shared>) -> io::Result<Self> {
        let serving = Arc::clone(&shared);
        let serve = move |stream: TcpStream, from: SocketAddr| {
            let Ok(own) = stream.try_clone() else {
                return;
            };
            let number = {
                let mut book = serving.book();
                book.connections += 1;
                let number = book.connections;
                book.open.insert(number, own);
                book.connections_max = book.connections_max.max(book.open.len());
                number
            };
            // Clients that close the connection early are part of the tests.
            let _ = Conversation::run(&serving, stream, from.ip());
            serving.book().open.remove(&number);
        };
        Ok(Self {
            listener: Listener::start(address, Some(wire::RECEIVE_BUFFER_BYTES), serve)?,
            shared,
        })
    }

    /// Address of the server.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.address()
    }

    /// Stops listening until [`Away::come_back`]. Sessions under way continue.
    pub fn go_away(self) -> io::Result<Away> {
        Ok(Away { address: self.listener.address()?, shared: self.shared })
    }

    /// Closes all connections, including those that clients keep for the next message.
    pub fn hang_up(&self) {
        for stream in self.shared.book().open.values() {
            // It may have ended already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Pauses the next session that reaches this step. Later ones do not pause.
    pub fn hold(&self, step: Step) -> Hold {
        let ((reached, is_reached), (goes_on, waits)) = (mpsc::channel(), mpsc::channel());
        self.shared.book().holds.push_back(Waiting { step, reached, goes_on: waits });
        Hold { reached: is_reached, _goes_on: goes_on }
    }

    /// Replies this way at this step, this many times: `451 4.3.0 later`.
    pub fn answer(&self, step: Step, reply: &str, times: usize) {
        self.shared.book().replies.push(Scripted { step, reply: reply.to_owned(), times });
    }

    /// Cancels the replies that [`Remote::answer`] has set.
    pub fn clear_answers(&self) {
        self.shared.book().replies.clear();
    }

    /// Number of messages that were transmitted in full, and then refused.
    pub fn refused_count(&self) -> usize {
        self.shared.book().refused
    }

    /// Accepted messages, in order.
    pub fn arrivals(&self) -> Vec<Arrival> {
        self.shared.book().arrivals.clone()
    }

    /// Number of accepted messages.
    pub fn count(&self) -> usize {
        self.shared.book().arrivals.len()
    }

    /// Number of all connections, and the most at a time.
    pub fn connections(&self) -> (usize, usize) {
        let book = self.shared.book();
        (book.connections, book.connections_max)
    }
}

/// A remote that does not listen. It keeps its record.
pub struct Away {
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl Away {
    /// Listens again, in the network of the calling thread.
    pub fn come_back(self) -> io::Result<Remote> {
        Remote::listen(self.address, self.shared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Smtp;

    const LONG: Duration = Duration::from_secs(20);

    fn remote() -> (Remote, u16) {
        let remote = Remote::start("127.0.0.1:0".parse().unwrap(), None).unwrap();
        let port = remote.address().unwrap().port();
        (remote, port)
    }

    #[test]
    fn mock_mx_records_mail_and_gives_scripted_replies() {
        let (remote, port) = remote();
        let mut smtp = Smtp::connect(port).unwrap();
        let text = b"Subject: a\r\n b\r\n\r\n..x\r\n.\r\n";
        let to = ["one@remote.example", "two@remote.example"];
        smtp.send_stuffed("me@here.example", &to, text).unwrap();
        remote.answer(Step::Rcpt, "451 4.3.0 later", 1);
        let refused = smtp.send_stuffed("me@here.example", &to, text);
        assert!(refused.unwrap_err().to_string().contains("4.3.0 later"));
        let arrivals = remote.arrivals();
        assert_eq!(arrivals.len(), 1);
        assert_eq!(arrivals[0].field("subject"), "a b");
        assert!(arrivals[0].text.ends_with(b"\r\n\r\n.x\r\n"));
        assert_eq!(arrivals[0].recipients, to);
        assert!(arrivals[0].is_acknowledged && !arrivals[0].is_tls);
        assert_eq!(remote.connections(), (1, 1));
    }

    #[test]
    fn mock_mx_pauses_one_session_at_the_chosen_step() {
        let (remote, port) = remote();
        let hold = remote.hold(Step::Dot);
        let send = move || -> io::Result<()> {
            let mut smtp = Smtp::connect(port)?;
            let sent = smtp.send_stuffed("me@here.example", &["a@b.example"], b"x\r\n.\r\n");
            sent.map(drop)
        };
        let first = std::thread::spawn(send);
        assert_eq!(hold.wait(LONG).unwrap().to_string(), "127.0.0.1");
        send().unwrap();
        assert!(!first.is_finished());
        drop(hold);
        first.join().unwrap().unwrap();
        assert_eq!(remote.count(), 2);
    }
}
