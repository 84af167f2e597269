//! Checks that this server is not an open relay, by running an SMTP session with its own port 25 up
//! to `RCPT`.

use std::{io, net::SocketAddr, time::Duration};

use mailrook_admin_api::{Finding, Severity};
use smtp_proto::{Error, Response, response::parser::ResponseReceiver};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};

use super::{findings_builder::FindingsBuilder, ports::reachable};

/// Timeout for the whole session. The server may delay its greeting to unknown clients by some
/// seconds.
const TALK_WITHIN: Duration = Duration::from_secs(30);

/// Maximum number of bytes read in the session; a reply has about a dozen lines.
const REPLY_BYTES_MAX: u64 = 64 << 10;

/// Test recipient in a reserved domain (RFC 2606 §3). It gets no mail, because the session ends
/// before `DATA`.
const STRANGER: &str = "relay-test@example.com";

pub(super) async fn examine(listeners: &[(&'static str, Option<SocketAddr>)]) -> Vec<Finding> {
    let address =
        listeners.iter().find_map(|(service, address)| address.filter(|_| *service == "smtp"));
    let Some(address) = address else {
        return Vec::new();
    };
    let said = match timeout(TALK_WITHIN, talk(reachable(address))).await {
        Ok(said) => said,
        Err(_) => Err(io::Error::other("the SMTP session timed out")),
    };
    judge(address, &said)
}

/// Returns the server's reply to `RCPT` for a remote recipient.
async fn talk(address: SocketAddr) -> io::Result<Response<String>> {
    let stream = TcpStream::connect(address).await?;
    let mut stream = BufReader::new(stream.take(REPLY_BYTES_MAX));
    expect_success(&reply(&mut stream).await?)?;
    for command in ["EHLO localhost", "MAIL FROM:<>"] {
        expect_success(&ask(&mut stream, command).await?)?;
    }
    let said = ask(&mut stream, &format!("RCPT TO:<{STRANGER}>")).await?;
    // The reply to QUIT does not matter.
    let _ = ask(&mut stream, "QUIT").await;
    Ok(said)
}

type Stream = BufReader<tokio::io::Take<TcpStream>>;

async fn ask(stream: &mut Stream, command: &str) -> io::Result<Response<String>> {
    let line = format!("{command}\r\n");
    stream.get_mut().get_mut().write_all(line.as_bytes()).await?;
    reply(stream).await
}

/// Reads a reply (RFC 5321 §4.2).
async fn reply(stream: &mut Stream) -> io::Result<Response<String>> {
    let mut receiver = ResponseReceiver::default();
    loop {
        let mut line = Vec::new();
        if stream.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match receiver.parse(&mut line.iter()) {
            Err(Error::NeedsMoreData { .. }) => {}
            parsed => return parsed.map_err(io::Error::other),
        }
    }
}

fn expect_success(said: &Response<String>) -> io::Result<()> {
    match said.code / 100 {
        2 => Ok(()),
        _ => Err(io::Error::other(format!("the server replied {}", quoted(said)))),
    }
}

fn quoted(reply: &Response<String>) -> String {
    format!("{:?}", format!("{} {}", reply.code, reply.message))
}

fn judge(address: SocketAddr, said: &io::Result<Response<String>>) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("relay", &address);
    match said {
        Ok(said) if said.code / 100 == 2 => notes.add(
            Severity::Broken,
            format!(
                "Port {} is an open relay: it accepts remote recipients without authentication \
             (reply: {}). Spammers find open relays within hours.",
                address.port(),
                quoted(said)
            ),
            "If this machine is deliberately allowed to relay, test from another one. Otherwise \
             close the port, and review which clients the configuration trusts.",
        ),
        Ok(said) if said.code / 100 == 5 => notes.good("This server is not an open relay."),
        Ok(said) => notes.add(
            Severity::Unknown,
            format!("The open relay test was inconclusive: the server replied {}.", quoted(said)),
            "Try again in a minute.",
        ),
        Err(error) => notes.add(
            Severity::Unknown,
            format!("The open relay test was inconclusive: {error}."),
            "Check the server's log.",
        ),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// A server that answers with these lines, one after the other.
    async fn server(lines: &'static [&'static str]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = BufReader::new(stream);
            for line in lines {
                stream.write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
                let mut command = String::new();
                stream.read_line(&mut command).await.unwrap();
                assert!(!command.starts_with("DATA"));
            }
        });
        address
    }

    #[tokio::test]
    async fn an_open_relay_is_found() {
        for (lines, severity) in [
            (
                &["220 hi", "250-hi\r\n250 PIPELINING", "250 ok", "550 no", "221 bye"][..],
                Severity::Good,
            ),
            (&["220 hi", "250 hi", "250 ok", "250 yes", "221 bye"], Severity::Broken),
            (&["220 hi", "250 hi", "250 ok", "451 later", "221 bye"], Severity::Unknown),
            (&["554 go away"], Severity::Unknown),
            (&["220 hi"], Severity::Unknown),
            (&["220 hi", "250 hi", "250 ok", "2nd try"], Severity::Unknown),
        ] {
            let found = examine(&[("imap", None), ("smtp", Some(server(lines).await))]).await;
            assert_eq!((found.len(), found[0].severity), (1, severity), "{lines:?}: {found:?}");
        }
        assert!(examine(&[("smtp", None)]).await.is_empty());
    }
}
