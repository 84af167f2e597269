//! Milter that gives each message the verdict that its `X-Verdict` field names.

use std::{io, time::Duration};

use mailrook_config::{
    HookConfig, HookFailureConfig, HookMailSource, HookProtocolConfig, TimeSpan,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

/// Version 6 and the quarantine action. The milter gets only the header fields, and replies only at
/// the end of the message.
const OPTIONS: &[u8] = b"O\0\0\0\x06\0\0\0\x20\0\0\x02\xdf";

/// Starts the milter in the current runtime, and returns its settings.
pub fn start() -> HookConfig {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let listener = TcpListener::from_std(listener).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    HookConfig {
        kind: HookProtocolConfig::Milter,
        address: address.into(),
        name: "scanner".to_owned(),
        applies_to: vec![HookMailSource::Inbound, HookMailSource::Submission],
        timeout: TimeSpan(Duration::from_secs(20)),
        on_failure: HookFailureConfig::Defer,
        password_file: None,
        controller: None,
        controller_password_file: None,
    }
}

async fn serve(stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    let mut verdict = String::new();
    loop {
        let mut command = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut command).await?;
        if let Some(value) = command.strip_prefix(b"LX-Verdict\0") {
            verdict = String::from_utf8_lossy(value).replace('\0', "");
        }
        let reply = match (command[0], verdict.trim()) {
            (b'O', _) => packet(OPTIONS),
            (b'E', "Reject") => packet(b"r"),
            (b'E', "Defer") => packet(b"t"),
            (b'E', "Discard") => packet(b"d"),
            (b'E', "Quarantine") => [packet(b"qvirus\0"), packet(b"a")].concat(),
            (b'E', _) => packet(b"a"),
            _ => continue,
        };
        stream.write_all(&reply).await?;
    }
}

fn packet(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[..], content].concat()
}
