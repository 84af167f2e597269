//! Fake hooks for tests, which record what they receive.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use mailrook_config::{
    HookAddressConfig, HookConfig, HookFailureConfig, HookMailSource, HookProtocolConfig, TimeSpan,
};
use mailrook_types::{Address, Domain, ReversePath};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UnixListener},
    sync::watch,
    task::JoinHandle,
};

use crate::{HookClientInfo, MailFrom, RcptTo};

/// Command letter and data.
pub(crate) type Packet = (u8, Vec<u8>);

/// Replies of a fake milter to a command. Without any it closes the connection.
pub(crate) type Script = fn(u8) -> Vec<(u8, &'static [u8])>;

/// Fake hook. It stops when it is dropped.
pub(crate) struct Filter {
    pub(crate) place: HookAddressConfig,
    heard: Arc<Mutex<Vec<Packet>>>,
    /// While true, it accepts connections and sends nothing.
    pub(crate) hangs: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Drop for Filter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Filter {
    /// Starts a milter. `script` gives its replies to all commands but macros and the negotiation.
    pub(crate) async fn milter(script: Script) -> Filter {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let heard: Arc<Mutex<Vec<Packet>>> = Arc::default();
        let address = place(&listener);
        let noted = Arc::clone(&heard);
        let hangs = watch::Sender::new(false);
        let hanging = hangs.subscribe();
        let task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let served = serve_milter(stream, script, Arc::clone(&noted), hanging.clone());
                tokio::spawn(served);
            }
        });
        Filter { place: address, heard, hangs, task }
    }

    /// Starts an HTTP server on a Unix socket that sends `answer` to each request.
    pub(crate) fn http(path: PathBuf, answer: &'static str) -> Filter {
        let listener = UnixListener::bind(&path).unwrap();
        let heard: Arc<Mutex<Vec<Packet>>> = Arc::default();
        let noted = Arc::clone(&heard);
        let hangs = watch::Sender::new(false);
        let mut hanging = hangs.subscribe();
        let task = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                // The client may have given up.
                let Some(request) = read_request(&mut stream).await else {
                    continue;
                };
                noted.lock().unwrap().push((b'P', request));
                hanging.wait_for(|hangs| !hangs).await.unwrap();
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        });
        Filter { place: HookAddressConfig::Unix(path), heard, hangs, task }
    }

    /// Packets since the last call, as text with `|` for NUL.
    pub(crate) fn heard(&self) -> Vec<String> {
        let heard = std::mem::take(&mut *self.heard.lock().unwrap());
        let text = |(letter, data): Packet| {
            let data = String::from_utf8_lossy(&data).replace('\0', "|");
            format!("{}{data}", char::from(letter))
        };
        heard.into_iter().map(text).collect()
    }
}

fn place(listener: &TcpListener) -> HookAddressConfig {
    listener.local_addr().unwrap().into()
}

async fn serve_milter(
    mut stream: TcpStream,
    script: Script,
    heard: Arc<Mutex<Vec<Packet>>>,
    mut hangs: watch::Receiver<bool>,
) {
    while let Ok(length) = stream.read_u32().await {
        let mut packet = vec![0; length as usize];
        stream.read_exact(&mut packet).await.unwrap();
        let letter = packet.remove(0);
        if hangs.wait_for(|hangs| !hangs).await.is_err() {
            return;
        }
        let answers = match letter {
            b'O' => vec![(b'O', &b"\0\0\0\x06\0\0\x01\xff\0\0\0\0"[..])],
            b'D' | b'A' | b'Q' => Vec::new(),
            letter => {
                heard.lock().unwrap().push((letter, packet));
                let answers = script(letter);
                if answers.is_empty() {
                    return;
                }
                answers
            }
        };
        for (letter, data) in answers {
            let packet = [&(1 + data.len() as u32).to_be_bytes()[..], &[letter], data].concat();
            if stream.write_all(&packet).await.is_err() {
                return;
            }
        }
    }
}

/// Reads header and body by `Content-Length`.
async fn read_request(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<Vec<u8>> {
    let mut request = Vec::new();
    loop {
        if stream.read_buf(&mut request).await.unwrap() == 0 {
            return None;
        }
        let text = String::from_utf8_lossy(&request).to_ascii_lowercase();
        let Some((header, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let length = header.lines().find_map(|line| line.strip_prefix("content-length: "));
        if body.len() >= length.unwrap_or("0").parse().unwrap() {
            return Some(request);
        }
    }
}

pub(crate) fn milter_at(place: &HookAddressConfig) -> HookConfig {
    HookConfig {
        name: "test".into(),
        kind: HookProtocolConfig::Milter,
        address: place.clone(),
        applies_to: vec![HookMailSource::Inbound],
        timeout: TimeSpan(Duration::from_secs(20)),
        password_file: None,
        controller: None,
        controller_password_file: None,
        on_failure: HookFailureConfig::Accept,
    }
}

pub(crate) fn client() -> HookClientInfo {
    HookClientInfo {
        ip: Some("192.0.2.1".parse().unwrap()),
        port: 4321,
        name: Some("client.test".into()),
        helo: "hello.test".into(),
        tls: None,
        user: None,
        hostname: Domain::parse("mx.test").unwrap(),
    }
}

pub(crate) fn sender() -> MailFrom {
    MailFrom {
        reverse_path: ReversePath::Address(Address::parse("a@b.test").unwrap()),
        parameters: Vec::new(),
    }
}

pub(crate) fn recipient(text: &str) -> RcptTo {
    RcptTo { address: Address::parse(text).unwrap(), parameters: Vec::new() }
}
