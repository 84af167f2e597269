//! Tests against scripted servers (`commands`, `quirks`, `logins`), and Debian's Dovecot, Cyrus and
//! Courier (`servers`). Those against Gmail and Microsoft 365 are in `mailrook-test-providers`.

mod commands;
mod logins;
mod quirks;
mod servers;

use std::time::Duration;

use mailrook_types::UidSet;
use tokio::{net::TcpListener, task::JoinHandle};

use crate::{Endpoint, ImapClient, Security, connection::Connection, imap::lenient};

/// A server for one connection. It expects each line after `C: `, sends each after `S: `, sends
/// what follows `R: ` without a line end, and then closes.
struct Script {
    endpoint: Endpoint,
    task: JoinHandle<()>,
}

impl Script {
    async fn start(steps: &[&[u8]]) -> Script {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let steps: Vec<_> = steps.iter().map(|step| step.to_vec()).collect();
        let task = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut peer = Connection::new(Box::new(stream), Duration::from_secs(60));
            for step in steps {
                match step.split_at(3) {
                    (b"C: ", expected) => {
                        let line = peer.read_line(1 << 20).await.unwrap();
                        let (line, expected) = (line.escape_ascii(), expected.escape_ascii());
                        assert_eq!(line.to_string(), expected.to_string());
                    }
                    (b"S: ", line) => peer.write(&[line, b"\r\n"].concat()).await.unwrap(),
                    (_, bytes) => peer.write(bytes).await.unwrap(),
                }
            }
            peer.flush().await.unwrap();
        });
        let endpoint = Endpoint::new("127.0.0.1", port, Security::Plaintext);
        Script { endpoint, task }
    }

    /// Starts an IMAP server with these capabilities, and connects to it.
    async fn imap(capabilities: &str, steps: &[&[u8]]) -> (ImapClient, Script) {
        let greeting = format!("S: * OK [CAPABILITY IMAP4rev1 {capabilities}] ready");
        let script = Script::start(&[&[greeting.as_bytes()][..], steps].concat()).await;
        (ImapClient::connect(&script.endpoint).await.unwrap(), script)
    }

    /// Fails unless the whole conversation took place.
    async fn finish(self) {
        self.task.await.unwrap();
    }
}

fn uids(text: &str) -> UidSet {
    lenient::uid_set(text.as_bytes()).unwrap()
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
