//! Checks that this host can connect to port 25 of a remote host, which many providers block.

use std::{io, time::Duration};

use mailrook_admin_api::{Finding, Severity};
use mailrook_types::Domain;
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};

use super::findings_builder::FindingsBuilder;

/// Greeting timeout. RFC 5321 §4.5.3.2.1 allows five minutes, which is too long for an interactive
/// check.
const GREETED_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn examine(host: &Domain) -> Vec<Finding> {
    let address = host.as_str().trim_start_matches('[').trim_end_matches(']');
    let address = address.strip_prefix("ipv6:").unwrap_or(address);
    let greeted = match timeout(GREETED_WITHIN, greeting(address, 25)).await {
        Ok(greeted) => greeted,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    };
    judge(host, &greeted)
}

async fn greeting(host: &str, port: u16) -> io::Result<bool> {
    let mut stream = TcpStream::connect((host, port)).await?;
    let mut code = [0; 3];
    stream.read_exact(&mut code).await?;
    Ok(code == *b"220")
}

fn judge(host: &Domain, greeted: &io::Result<bool>) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("outbound", host);
    match greeted {
        Ok(true) => notes.good(format!(
            "{host} responds on port 25: outbound SMTP works from this machine."
        )),
        Ok(false) => notes.add(
            Severity::Warning,
            format!(
                "{host} is reachable on port 25, but its greeting refuses service to this machine."
            ),
            "`mailrook queue list` shows its response once mail is queued for it. Check whether \
             this machine's address is on a block list.",
        ),
        Err(error) => notes.add(
            Severity::Broken,
            format!("{host} cannot be reached on port 25: {error}."),
            "If other hosts are unreachable too, your provider blocks outbound port 25: ask to \
             have it opened, or send through a relay host ([outgoing] route).",
        ),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn a_greeting_shows_that_mail_can_leave() {
        for (said, expected) in [
            ("220 hi\r\n", Some(true)),
            ("554 no\r\n", Some(false)),
            ("", None),
        ] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let server = std::thread::spawn(move || {
                listener
                    .accept()
                    .unwrap()
                    .0
                    .write_all(said.as_bytes())
                    .unwrap()
            });
            let greeted = greeting("127.0.0.1", port).await;
            server.join().unwrap();
            assert_eq!(greeted.as_ref().ok().copied(), expected, "{said:?}");
            let severity = judge(&Domain::parse("mx.test").unwrap(), &greeted)[0].severity;
            assert_eq!(severity == Severity::Good, expected == Some(true));
        }
    }
}
