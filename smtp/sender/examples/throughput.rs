//! Throughput of the queue runner: 20 sessions queue messages of 4 KiB in the in-memory store, and a runner sends them to a sink on
//! loopback.
//!
//! `cargo run --release -p mailrook-sender --example throughput [MESSAGES]`

#![allow(clippy::print_stdout, missing_docs)]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_routing::route::{MailRoute, MailRouteTarget, MailRouteTls};
use mailrook_sender::{
    QueueRunner, QueueRunnerHandle, QueueRunnerSettings, SmtpRoute, SmtpTransport,
    SmtpTransportDependencies, SmtpTransportSettings,
};
use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage,
    shard::{
        NewDeliveryJob, QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient, TransportRequirements,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Address, Domain, ReversePath, StoreClientId, Timestamp};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::Instant,
};

const SESSIONS: usize = 20;

#[tokio::main]
async fn main() {
    let messages = std::env::args().nth(1);
    let messages = messages.map_or(20_000, |text| text.parse().expect("a number"));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("it listens").port();
    let taken = Arc::new(AtomicUsize::new(0));
    tokio::spawn(sink(listener, Arc::clone(&taken)));

    let hostname = Domain::parse("mx.example.test").expect("a name");
    let mut settings = SmtpTransportSettings::new(hostname.clone());
    settings.routes.default = Some(SmtpRoute {
        route: MailRoute {
            target: MailRouteTarget::Address([127, 0, 0, 1].into()),
            port,
            tls: MailRouteTls::Never,
        },
        implicit_tls: false,
        login: None,
    });
    let courier = SmtpTransport::new(SmtpTransportDependencies {
        settings,
        resolver: Arc::new(FakeResolver::new()),
        policies: None,
        roots: Arc::new(rustls::RootCertStore::empty()),
        reports: None,
    });
    let store = MemoryCluster::new();
    let runner = QueueRunner::start(
        Arc::new(store.clone()),
        Arc::new(courier),
        StoreClientId(1),
        QueueRunnerSettings::new(hostname),
    );
    // Until it knows the shards.
    tokio::time::sleep(Duration::from_millis(100)).await;

    let begun = Instant::now();
    let mut sessions = JoinSet::new();
    for session in 0..SESSIONS {
        let (store, runner) = (store.clone(), runner.handle());
        sessions.spawn(submit(store, runner, session, messages / SESSIONS));
    }
    while sessions.join_next().await.is_some() {}
    let queued = begun.elapsed();
    let all = messages / SESSIONS * SESSIONS;
    while taken.load(Ordering::Relaxed) < all {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let sent = begun.elapsed();
    let rate = |took: Duration| all as f64 / took.as_secs_f64();
    println!("{all} messages: queued {:.0}/s, sent {:.0}/s", rate(queued), rate(sent));
    runner.stop(Duration::from_secs(5)).await;
}

async fn submit(store: MemoryCluster, runner: QueueRunnerHandle, session: usize, count: usize) {
    for number in 0..count {
        let text = format!(
            "Subject: {session} {number}\r\n\r\n{}",
            "All work and no play makes a dull mail server, or so.\r\n".repeat(74)
        );
        let now = Timestamp::now();
        let mail = OutgoingMessage {
            envelope: QueuedEnvelope {
                reverse_path: ReversePath::Address(address("sender@example.test")),
                prefix: b"Received: here\r\n".to_vec(),
                envid: None,
                return_full: None,
                requirements: TransportRequirements::default(),
                account: None,
                origin: QueuedMessageOrigin::Submission,
                log_id: "bench".to_owned(),
                received: now,
                expires: now.saturating_add(Duration::from_secs(86_400)),
                custody: Default::default(),
            },
            message: Arc::new(PreparedMessage::new(text.as_bytes()).expect("small")),
            jobs: vec![NewDeliveryJob {
                destination: Domain::parse("remote.test").expect("a name"),
                recipients: vec![QueuedRecipient {
                    address: address("user@remote.test"),
                    original_recipient: None,
                    notify: None,
                    last_diagnostic: None,
                    target: None,
                }],
                due: None,
                hold: None,
            }],
        };
        let (wish, asked) = (runner.claim_request(), Instant::now());
        let message = Arc::clone(&mail.message);
        let queued = store.enqueue(mail, None, wish).await.expect("queued");
        if let Some(claimed) = queued.claimed {
            runner.accept_jobs(queued.shard, claimed, asked, Some(message));
        }
    }
}

fn address(text: &str) -> Address {
    Address::parse(text).expect("an address")
}

async fn sink(listener: TcpListener, taken: Arc<AtomicUsize>) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(session(stream, Arc::clone(&taken)));
    }
}

/// Takes everything.
async fn session(stream: TcpStream, taken: Arc<AtomicUsize>) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::with_capacity(64 << 10, stream);
    stream.write_all(b"220 sink\r\n").await?;
    let mut line = Vec::new();
    let mut in_text = false;
    loop {
        line.clear();
        if stream.read_until(b'\n', &mut line).await? == 0 {
            return Ok(());
        }
        let reply: &[u8] = match line.as_slice() {
            b".\r\n" if in_text => {
                in_text = false;
                taken.fetch_add(1, Ordering::Relaxed);
                b"250 2.0.0 taken\r\n"
            }
            _ if in_text => continue,
            line if line.starts_with(b"EHLO") => b"250-sink\r\n250-PIPELINING\r\n250 8BITMIME\r\n",
            b"DATA\r\n" => {
                in_text = true;
                b"354 go on\r\n"
            }
            _ => b"250 2.0.0 ok\r\n",
        };
        stream.write_all(reply).await?;
    }
}
