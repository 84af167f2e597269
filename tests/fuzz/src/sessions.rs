//! Whole IMAP, POP3 and ManageSieve sessions with the in-memory store: no input stops or hangs one,
//! and the answers are well-formed and do not depend on how the input is cut.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use mailrook_auth::LoginServices;
use mailrook_imap_server::{
    MailAccessContext, MailAccessSettings, MailClientConnection, serve_imap, serve_pop3,
};
use mailrook_managesieve::{ManageSieveContext, serve_managesieve};
use mailrook_net::{
    BlockingPool, ClientConnection, ConnectionLimiter, ConnectionLimits, LoginThrottle,
    LoginThrottleSettings, PeerAddress, SessionId, SessionRegistry, ShutdownSignal, Stream,
};
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, Mailstore, PreparedMessage,
    meta::{Credential, MetaCommand, MetaReply, NewAccount},
    shard::MailboxRef,
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain, Flags, MailboxName, Timestamp};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    runtime::{Builder, Runtime},
};

use crate::{
    Target,
    choices::{Choices, pieces},
    imap::{IMAP_WORDS, POP3_WORDS},
    sasl,
    wire::response_len,
};

pub(crate) const IMAP_SESSION: Target = Target {
    name: "imap_session",
    run: imap_session,
    seeds: || {
        [
            "a1 CAPABILITY\r\na2 NOOP\r\na3 ID NIL\r\na4 AUTHENTICATE PLAIN\r\nAHVzZXIxQGV4YW1wbGUudGVzdABzZWNyZXQ=\r\na5 LOGOUT\r\n",
            "a FETCH 1:* (UID FLAGS ENVELOPE BODYSTRUCTURE BODY.PEEK[1]<0.9>)\r\nb UID SEARCH RETURN (ALL) TEXT hello\r\nc CLOSE\r\n",
            "a STORE 1:2 +FLAGS (\\Deleted kw)\r\nb EXPUNGE\r\nc COPY 1 Trash\r\nd MOVE 1 Sent\r\ne UID FETCH 1:* BINARY[1]\r\n",
            "a APPEND INBOX (\\Seen) {23+}\r\nSubject: x\r\n\r\nhello!\r\n\r\nb IDLE\r\nDONE\r\nc STATUS INBOX (MESSAGES UIDNEXT SIZE)\r\n",
            "a LIST \"\" * RETURN (STATUS (MESSAGES) SPECIAL-USE)\r\nb CREATE A/B\r\nc RENAME A Z\r\nd DELETE Z/B\r\ne LSUB \"\" *\r\n",
            "a ENABLE QRESYNC IMAP4rev2\r\nb SELECT INBOX (QRESYNC (1 1))\r\nc UID FETCH 1:* FLAGS (CHANGEDSINCE 1 VANISHED)\r\n",
        ]
        .iter()
        .zip([0, 2, 2, 1, 1, 6])
        .map(|(text, state)| [&[state, 9], text.as_bytes()].concat())
        .collect()
    },
    dictionary: IMAP_WORDS,
    len_max: 1_500,
    rounds: 1_500,
};

pub(crate) const POP3_SESSION: Target = Target {
    name: "pop3_session",
    run: pop3_session,
    seeds: || {
        [
            "CAPA\r\nUSER user1@example.test\r\nPASS secret\r\nSTAT\r\nLIST\r\nUIDL\r\nRETR 1\r\nTOP 2 1\r\nDELE 1\r\nRSET\r\nQUIT\r\n",
            "RETR 1\r\nRETR 3\r\nTOP 3 0\r\nUIDL 2\r\nDELE 3\r\nDELE 3\r\nLIST 3\r\nNOOP\r\nQUIT\r\n",
        ]
        .iter()
        .zip([0, 1])
        .map(|(text, state)| [&[state, 9], text.as_bytes()].concat())
        .collect()
    },
    dictionary: POP3_WORDS,
    len_max: 1_000,
    rounds: 1_500,
};

pub(crate) const MANAGESIEVE_SESSION: Target = Target {
    name: "managesieve_session",
    run: managesieve_session,
    seeds: || {
        [
            "CAPABILITY\r\nNOOP {2}\r\nab\r\nAUTHENTICATE \"LOGIN\"\r\n\"*\"\r\nSTARTTLS\r\nLOGOUT\r\n",
            "HAVESPACE \"a\" 5\r\nPUTSCRIPT \"a\\\"\" {5+}\r\nkeep;\r\nSETACTIVE \"a\\\"\"\r\nLISTSCRIPTS\r\nGETSCRIPT {2+}\r\na\"\r\n",
            "CHECKSCRIPT {4+}\r\nkeep\r\nPUTSCRIPT \"a\" \"stop;\"\r\nRENAMESCRIPT \"a\" \"b\"\r\nDELETESCRIPT \"b\"\r\nUNAUTHENTICATE\r\n",
        ]
        .iter()
        .zip([0, 1, 1])
        .map(|(text, state)| [&[state, 9], text.as_bytes()].concat())
        .collect()
    },
    dictionary: &[
        b"\r\n",
        b"\"",
        b"\"\"",
        b"\\",
        b" {0+}\r\n",
        b" {3}\r\n",
        b" {4294967296+}\r\n",
        b"NOOP ",
        b"PUTSCRIPT ",
        b"GETSCRIPT ",
        b"SETACTIVE ",
        b"LISTSCRIPTS",
    ],
    len_max: 1_000,
    rounds: 1_000,
};

#[derive(Clone, Copy)]
enum Protocol {
    Imap,
    Pop3,
    ManageSieve,
}

const USER: &str = "user1@example.test";

/// Messages in INBOX.
const MESSAGES: [&str; 3] = [
    "From: a@b.test\r\nSubject: one\r\n\r\nhello\r\n",
    "Subject: two\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nx\r\n--b\r\nContent-Type: \
message/rfc822\r\n\r\nSubject: \"in\\ner\r\n\r\n.\r\n--b--\r\n",
    "Subject: =?utf-8?q?=C3=A4?=\r\nContent-Transfer-Encoding: base64\r\n\r\naGVsbG8=\r\n..\r\nno newline",
];

/// Timeout of a session: far more than it needs, and an end for one that hangs.
const PATIENCE: Duration = Duration::from_secs(60);

/// Output that one byte of input may cause: at most a whole mailbox.
const OUTPUT_PER_BYTE_MAX: usize = 4_096;

/// Runs an IMAP session in the state that the first byte chooses: before login, after it, or with
/// INBOX selected; with or without IMAP4rev2.
///
/// # Panics
/// If the session panics or hangs, if a response is malformed, or if the answers depend on how the
/// input is cut.
pub fn imap_session(input: &[u8]) {
    let mut choices = Choices::new(input);
    let (state, seed) = (choices.byte(), choices.byte());
    let bytes = choices.rest();
    let login = format!("l LOGIN {USER} {}\r\n", sasl::PASSWORD);
    let mut prelude = match state & 3 {
        0 => String::new(),
        1 => login,
        _ => format!("{login}m SELECT INBOX\r\n"),
    };
    if state & 4 != 0 {
        prelude.push_str("n ENABLE IMAP4rev2\r\n");
    }
    let whole = converse(Protocol::Imap, &[prelude.as_bytes(), bytes]);
    let mut cut = vec![prelude.as_bytes()];
    cut.extend(pieces(bytes, seed));
    let in_pieces = converse(Protocol::Imap, &cut);
    // With DEFLATE the output is compressed.
    if bytes.to_ascii_uppercase().windows(8).any(|window| window == b"COMPRESS") {
        return;
    }
    assert_eq!(imap_answers(&whole), imap_answers(&in_pieces), "the cuts matter");
}

/// Tagged answers with their status; the form of all other output is checked.
fn imap_answers(mut output: &[u8]) -> Vec<String> {
    let mut answers = Vec::new();
    while !output.is_empty() {
        let Some(length) = response_len(output) else {
            panic!("no response: {}", output.escape_ascii());
        };
        let (response, rest) = output.split_at(length);
        output = rest;
        let mut words = response.split(|byte| *byte == b' ');
        let tag = words.next().unwrap_or_default();
        if matches!(tag, b"*" | b"+") {
            continue;
        }
        let status = words.next().unwrap_or_default();
        assert!(matches!(status, b"OK" | b"NO" | b"BAD"), "{}", response.escape_ascii());
        answers.push(format!("{} {}", tag.escape_ascii(), status.escape_ascii()));
    }
    answers
}

/// Runs a POP3 session before login, or with the maildrop open.
///
/// # Panics
/// For the same reasons as [`imap_session`].
pub fn pop3_session(input: &[u8]) {
    let mut choices = Choices::new(input);
    let (state, seed) = (choices.byte(), choices.byte());
    let bytes = choices.rest();
    let prelude = match state & 1 {
        0 => String::new(),
        _ => format!("USER {USER}\r\nPASS {}\r\n", sasl::PASSWORD),
    };
    let whole = converse(Protocol::Pop3, &[prelude.as_bytes(), bytes]);
    let mut cut = vec![prelude.as_bytes()];
    cut.extend(pieces(bytes, seed));
    let in_pieces = converse(Protocol::Pop3, &cut);
    let scram = bytes.to_ascii_uppercase().windows(5).any(|window| window == b"SCRAM");
    if !scram {
        let (whole, in_pieces) = (without_uids(&whole), without_uids(&in_pieces));
        assert_eq!(whole, in_pieces, "the cuts matter");
    }
    assert!(whole.starts_with(b"+OK "));
    for line in whole.split_inclusive(|byte| *byte == b'\n') {
        assert!(line.ends_with(b"\r\n"), "{}", line.escape_ascii());
    }
}

/// Removes the UIDLs, as they begin with the time at which the mailbox was made.
fn without_uids(output: &[u8]) -> String {
    let is_uid = |word: &&str| word.len() == 16 && word.bytes().all(|b| b.is_ascii_hexdigit());
    let text = output.escape_ascii().to_string();
    let lines = text.replace("\\r\\n", " \n ");
    let words = lines.split(' ');
    words.map(|word| if is_uid(&word) { "uid" } else { word }).collect::<Vec<_>>().join(" ")
}

/// Runs a ManageSieve session, before login or after it.
///
/// # Panics
/// If the session panics or hangs, if a response is malformed, or if the answers depend on how the
/// input is cut.
pub fn managesieve_session(input: &[u8]) {
    let mut choices = Choices::new(input);
    let (state, seed) = (choices.byte(), choices.byte());
    let bytes = choices.rest();
    let prelude: &[u8] = match state & 1 {
        0 => b"",
        _ => b"AUTHENTICATE \"PLAIN\" \"AHVzZXIxQGV4YW1wbGUudGVzdABzZWNyZXQ=\"\r\n",
    };
    let whole = converse(Protocol::ManageSieve, &[prelude, bytes]);
    let mut cut = vec![prelude];
    cut.extend(pieces(bytes, seed));
    let in_pieces = converse(Protocol::ManageSieve, &cut);
    let upper = bytes.to_ascii_uppercase();
    // SCRAM's challenges are random.
    if !upper.windows(5).any(|window| window == b"SCRAM") {
        assert_eq!(whole, in_pieces, "the cuts matter");
    }
    let mut output = &whole[..];
    while !output.is_empty() {
        let rest = after_managesieve_line(output);
        output = rest.unwrap_or_else(|| panic!("no response: {}", output.escape_ascii()));
    }
}

/// Skips a line of atoms, quoted strings and literals (RFC 5804 §4); `None` if it is malformed.
fn after_managesieve_line(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut is_quoted = false;
    loop {
        bytes = match (is_quoted, bytes) {
            (false, [b'\r', b'\n', rest @ ..]) => return Some(rest),
            (false, [b'{', rest @ ..]) => {
                let (digits, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'}')?);
                let length: usize = str::from_utf8(digits).ok()?.parse().ok()?;
                rest.strip_prefix(b"}\r\n")?.get(length..)?
            }
            (_, [b'"', rest @ ..]) => {
                is_quoted = !is_quoted;
                rest
            }
            (true, [b'\\', b'"' | b'\\', rest @ ..]) => rest,
            (true, [0 | b'\r' | b'\n' | b'\\', ..]) => return None,
            (true, [_, rest @ ..]) => rest,
            (false, [b'A'..=b'Z' | b' ' | b'(' | b')' | b'/' | b'-', rest @ ..]) => rest,
            _ => return None,
        };
    }
}

/// Sends the pieces, and returns all output of the server.
fn converse(protocol: Protocol, pieces: &[&[u8]]) -> Vec<u8> {
    thread_local! {
        static RUNTIME: Runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a thread can have a runtime");
    }
    let length: usize = pieces.iter().map(|piece| piece.len()).sum();
    RUNTIME.with(|runtime| {
        let output = runtime.block_on(async {
            let conversation = hold(protocol, pieces);
            tokio::time::timeout(PATIENCE, conversation).await.expect("the session hangs")
        });
        assert!(output.len() <= OUTPUT_PER_BYTE_MAX * (length + 1), "{} bytes", output.len());
        output
    })
}

async fn hold(protocol: Protocol, pieces: &[&[u8]]) -> Vec<u8> {
    let (ours, theirs) = tokio::io::duplex(8 << 10);
    let (context, sieve) = contexts(cluster().await);
    let address: SocketAddr = SocketAddr::from(([192, 0, 2, 7], 1234));
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    let connection = ClientConnection {
        stream: Stream::from(theirs),
        peer: PeerAddress::Tcp { address, local: address },
        id: SessionId::next(),
        permit: limiter.admit(Some(address.ip())).expect("it is the only one"),
        shutdown: ShutdownSignal::never(),
    };
    let registration = SessionRegistry::new().register("fuzz", &connection);
    let client =
        MailClientConnection { connection, starttls: None, plaintext_login: true, registration };
    let session = match protocol {
        Protocol::Imap => tokio::spawn(serve_imap(client, context)),
        Protocol::Pop3 => tokio::spawn(serve_pop3(client, context)),
        Protocol::ManageSieve => tokio::spawn(serve_managesieve(client, sieve)),
    };
    let (mut from_server, mut to_server) = tokio::io::split(ours);
    let mut output = Vec::new();
    let say = async {
        for piece in pieces {
            // A session that has ended accepts no more input.
            if to_server.write_all(piece).await.is_err() {
                return;
            }
            tokio::task::yield_now().await;
        }
        let _ = to_server.shutdown().await;
    };
    let hear = from_server.read_to_end(&mut output);
    let (_, heard) = tokio::join!(say, hear);
    heard.expect("a pipe in memory does not break");
    if let Err(error) = session.await {
        std::panic::resume_unwind(error.into_panic());
    }
    output
}

/// Makes a store with one account and its mail.
async fn cluster() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    let domain = Domain::parse("example.test").expect("a domain");
    let added = cluster.command(MetaCommand::AddDomain(domain)).await;
    added.expect("the twin is in reach");
    let credential = Credential {
        name: "main".to_owned(),
        scopes: Vec::new(),
        verifier: sasl::verifier().to_bytes(),
        version: 0,
        created: Timestamp(0),
    };
    let account = NewAccount {
        address: Address::parse(USER).expect("an address"),
        credential: Some(credential),
        quota_storage_bytes: Some(100_000),
        quota_messages: None,
    };
    let added = cluster.command(MetaCommand::AddAccount(account)).await;
    let Ok(MetaReply::Account(record)) = added else {
        panic!("{added:?}");
    };
    static PREPARED: OnceLock<Vec<Arc<PreparedMessage>>> = OnceLock::new();
    let prepared = PREPARED.get_or_init(|| {
        let prepare = |text: &&str| PreparedMessage::new(text.as_bytes()).expect("it is small");
        MESSAGES.iter().map(prepare).map(Arc::new).collect()
    });
    let stored = |message: &Arc<PreparedMessage>| {
        (Arc::clone(message), Flags::default(), Timestamp(1_000_000_000_000))
    };
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: prepared.iter().map(stored).collect(),
    };
    let mut lane = cluster.open_operation_sequence().await.expect("the twin is in reach");
    let appended = cluster.append(&mut lane, record.id, append).await;
    appended.expect("the twin is in reach").expect("there is room");
    cluster
}

fn contexts(cluster: MemoryCluster) -> (Arc<MailAccessContext>, Arc<ManageSieveContext>) {
    // Shared, so that the correct password is hashed once.
    static CACHE: OnceLock<Arc<PasswordCache>> = OnceLock::new();
    let cache = CACHE.get_or_init(|| {
        let cache = PasswordCache::new(100, Duration::from_secs(86_400));
        Arc::new(cache.expect("there are random bytes"))
    });
    let throttle =
        LoginThrottleSettings { delay_max: Duration::ZERO, ..LoginThrottleSettings::default() };
    let logins = LoginServices {
        cache: Arc::clone(cache),
        fake_salts: FakeSaltKey::new([7; 32]),
        throttle: Arc::new(LoginThrottle::new(throttle)),
        hashing: BlockingPool::new(1, 10),
        tokens: None,
        config: Arc::default(),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::default(),
    };
    let mut settings = MailAccessSettings {
        failed_login_delay: Duration::ZERO,
        maildrop_lock_timeout: Duration::ZERO,
        ..MailAccessSettings::default()
    };
    settings.imap.append_size_max.0 = 10_000;
    settings.imap.body_cache.0 = 0;
    let (store, directory) = (Arc::new(cluster.clone()), Arc::new(cluster));
    let sieve = ManageSieveContext {
        proxy: None,
        scripts: SieveStore::new(store.clone(), directory.clone(), SieveConfig::default()),
        directory: directory.clone(),
        logins: logins.clone(),
        settings: settings.clone(),
    };
    let pool = BlockingPool::new(1, 100);
    let mail = MailAccessContext::new(store, directory, logins, pool, settings);
    (mail, Arc::new(sieve))
}
