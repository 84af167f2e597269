//! Real hooks from Debian's packages (`tests/packages.txt`): opendkim, programs that use Sendmail's libmilter, and
//! rspamd. Each runs in a folder of its own on a Unix socket.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::{
    fs,
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use bytes::Bytes;
use mailrook_config::{
    HookAddressConfig, HookConfig, HookFailureConfig, HookMailSource, HookProtocolConfig, TimeSpan,
};
use mailrook_hooks::{
    CombinedChanges, CombinedVerdict, HookClientInfo, HookNote, HookSession, Hooks, MailFrom,
    RcptTo, RecipientChange, RspamdController,
};
use mailrook_smtp_proto::NotifyParameter;
use mailrook_test_wait::eventually;
use mailrook_types::{Address, Domain, ReversePath, TrainingLabel};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;
use tokio::{
    net::UnixStream,
    time::{sleep, timeout},
};

/// Running program. It is stopped when this is dropped.
struct Peer {
    process: Child,
    dir: TempDir,
}

impl Drop for Peer {
    fn drop(&mut self) {
        // SIGTERM, as rspamd has child processes to end. A program that has ended by itself was noticed by its test.
        // Libmilter takes five seconds to notice.
        if let Some(pid) = Pid::from_raw(self.process.id().cast_signed()) {
            let _ = kill_process_group(pid, Signal::CONT);
            let _ = kill_process(pid, Signal::TERM);
        }
        for _ in 0..50 {
            if let Ok(Some(_)) = self.process.try_wait() {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Peer {
    /// Starts a program in `dir`, and waits until it listens on its socket.
    async fn start(dir: TempDir, program: &str, arguments: &[&str]) -> Peer {
        let log = fs::File::create(dir.path().join("log")).unwrap();
        let process = Command::new(program)
            .args(arguments)
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .process_group(0)
            .spawn();
        let process = process.unwrap_or_else(|error| {
            panic!("{program}: {error}; `apt-get install` the packages of tests/packages.txt")
        });
        let mut peer = Peer { process, dir };
        eventually(Duration::from_secs(60), &format!("{program} to listen"), async || {
            if UnixStream::connect(peer.socket()).await.is_ok() {
                return Ok(());
            }
            let ended = peer.process.try_wait().unwrap();
            assert!(ended.is_none(), "{program} ended: {}", peer.log());
            Err(peer.log())
        })
        .await;
        peer
    }

    /// Signals the program and its child processes.
    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.process.id().cast_signed()).unwrap();
        kill_process_group(pid, signal).unwrap();
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    fn socket(&self) -> std::path::PathBuf {
        self.dir.path().join("socket")
    }

    fn settings(&self, kind: HookProtocolConfig) -> HookConfig {
        HookConfig {
            name: "peer".into(),
            kind,
            address: HookAddressConfig::Unix(self.socket()),
            applies_to: vec![HookMailSource::Inbound],
            timeout: TimeSpan(Duration::from_secs(20)),
            password_file: None,
            controller: None,
            controller_password_file: None,
            on_failure: HookFailureConfig::Defer,
        }
    }
}

fn write(dir: &TempDir, name: &str, text: &str) {
    let text = text.replace("@DIR@", &dir.path().display().to_string());
    fs::write(dir.path().join(name), text).unwrap();
}

fn visit(settings: Vec<HookConfig>) -> HookSession {
    Hooks::new(settings, 1 << 20).unwrap().begin_inbound_session().unwrap()
}

async fn begin(session: &mut HookSession) {
    let client = HookClientInfo {
        ip: Some("192.0.2.1".parse().unwrap()),
        port: 4321,
        name: Some("client.test".into()),
        helo: "hello.test".into(),
        tls: None,
        user: None,
        hostname: Domain::parse("mx.test").unwrap(),
    };
    let sender = MailFrom {
        reverse_path: ReversePath::Address(Address::parse("a@b.test").unwrap()),
        parameters: vec!["SIZE=100".into()],
    };
    session.mail(&client, &sender).await.unwrap();
}

async fn rcpt(session: &mut HookSession, address: &str) -> Result<(), String> {
    let recipient = RcptTo { address: Address::parse(address).unwrap(), parameters: Vec::new() };
    let said = session.rcpt(&recipient).await;
    said.map_err(|reply| reply.to_string())
}

async fn message(session: &mut HookSession, octets: &[u8]) -> CombinedChanges {
    let octets = Bytes::copy_from_slice(octets);
    match session.message("id1", &octets).await {
        CombinedVerdict::Pass(changes) => changes,
        other => panic!("{other:?}"),
    }
}

fn text(changes: &CombinedChanges) -> &str {
    std::str::from_utf8(changes.octets.as_ref().unwrap()).unwrap()
}

/// The first one signs with the strictest canonicalization, in which every octet counts, and the second one verifies.
#[tokio::test]
#[ignore = "needs --system"]
async fn opendkim_verifies_what_opendkim_signed() {
    let (signer, verifier) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let key = signer.path().join("key.pem");
    openssl(&["genrsa", "-out", &key.display().to_string(), "2048"], &key);
    let public = signer.path().join("public.pem");
    let (key, public) = (key.display().to_string(), public.display().to_string());
    openssl(&["rsa", "-in", &key, "-pubout", "-out", &public], Path::new(&public));
    let pem = fs::read_to_string(&public).unwrap();
    let public: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let common = "Socket local:@DIR@/socket\nBackground no\nSyslog no\n";
    let signing = "Mode s\nDomain b.test\nSelector s1\nKeyFile @DIR@/key.pem\nCanonicalization simple/simple\n\
                   InternalHosts 192.0.2.1\nRequireSafeKeys no\n";
    let verifying =
        "Mode v\nTestPublicKeys @DIR@/keys\nInternalHosts 127.0.0.9\nAuthservID verifier.test\n";
    write(&signer, "conf", &format!("{common}{signing}"));
    write(&verifier, "conf", &format!("{common}{verifying}"));
    write(&verifier, "keys", &format!("s1._domainkey.b.test v=DKIM1; k=rsa; p={public}\n"));
    let signer = Peer::start(signer, "/usr/sbin/opendkim", &["-f", "-x", "conf"]).await;
    let verifier = Peer::start(verifier, "/usr/sbin/opendkim", &["-f", "-x", "conf"]).await;
    let settings = [&signer, &verifier].map(|peer| peer.settings(HookProtocolConfig::Milter));
    let mut session = visit(settings.into());
    let body = "x ".repeat(50_000);
    let letter = format!(
        "From:a@b.test\r\nTo:  c@d.test\r\nSubject:\tfolded\r\n  twice \r\n\tover\r\nDate: Fri, 18 Dec 2026 15:00:00 +0000\r\n\r\n\
         {body}\r\n.\r\n\r\n\r\n"
    );
    for _ in 0..2 {
        begin(&mut session).await;
        rcpt(&mut session, "c@d.test").await.unwrap();
        let changes = message(&mut session, letter.as_bytes()).await;
        let text = text(&changes);
        assert!(text.ends_with(&letter));
        let results = text.find("Authentication-Results: verifier.test").unwrap();
        let signature = text.find("DKIM-Signature: v=1;").unwrap();
        assert!(
            results < signature && text[results..signature].contains("dkim=pass"),
            "{text:.900}"
        );
    }
}

/// Runs openssl, and checks that it has written `made`.
fn openssl(arguments: &[&str], made: &Path) {
    let ran = Command::new("openssl").args(arguments).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success() && made.exists(), "openssl: {said}");
}

#[tokio::test]
#[ignore = "needs --system"]
async fn libmilter_hears_and_changes_everything() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "everything.py", include_str!("peers/everything.py"));
    let socket = dir.path().join("socket").display().to_string();
    let peer = Peer::start(dir, "/usr/bin/python3", &["everything.py", &socket]).await;
    let mut session = visit(vec![peer.settings(HookProtocolConfig::Milter)]);
    begin(&mut session).await;
    rcpt(&mut session, "c@d.test").await.unwrap();
    assert_eq!(
        rcpt(&mut session, "refused@d.test").await.unwrap_err(),
        "550-5.7.1 not\r\n550 5.7.1 100% welcome"
    );
    let letter = format!(
        "X-Gone: 1\r\nSubject: x\r\n y\r\nX-Gone: 2\r\nX-Long: {}\r\n\r\n{}",
        "l".repeat(77_000),
        "z".repeat(70_000)
    );
    let changes = message(&mut session, letter.as_bytes()).await;
    assert_eq!(
        text(&changes).replace(&"l".repeat(77_000), "…"),
        "X-Id: id1\r\nSubject: changed\r\nX-Gone: 2\r\nX-Long: …\r\n\
         X-Heard: client.test 192.0.2.1; hello.test; <a@b.test> SIZE=100; <c@d.test>; X-Gone=1; Subject=x/ y; X-Gone=2; X-Long=65527; \
         65535; 4465\r\n\r\nnew body\r\n"
    );
    let address = |text| Address::parse(text).unwrap();
    assert_eq!(
        changes.recipients,
        [
            RecipientChange::Add { address: address("more@d.test"), notify: None },
            RecipientChange::Add {
                address: address("quiet@d.test"),
                notify: Some(NotifyParameter::default())
            },
            RecipientChange::Remove(address("c@d.test"))
        ]
    );
    assert_eq!(changes.reverse_path, Some(ReversePath::Null));
    assert_eq!(changes.quarantined_by[0].text, "odd");
}

async fn start_rspamd() -> Peer {
    start_rspamd_with(r#"worker "normal" { bind_socket = "@DIR@/socket mode=0600"; count = 1; }"#)
        .await
}

async fn start_rspamd_with(more: &str) -> Peer {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "conf", &[include_str!("peers/rspamd.conf"), more].concat());
    write(&dir, "rules.lua", include_str!("peers/rules.lua"));
    write(&dir, "tld", "test\n");
    let conf = dir.path().join("conf").display().to_string();
    // Rspamd refuses to run as root without this option.
    Peer::start(dir, "/usr/bin/rspamd", &["-f", "-i", "-c", &conf]).await
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rspamd_judges_by_the_envelope() {
    let peer = start_rspamd().await;
    let mut session = visit(vec![peer.settings(HookProtocolConfig::Rspamd)]);
    let send = async |session: &mut HookSession, subject: &str| {
        begin(session).await;
        rcpt(session, "c@d.test").await.unwrap();
        rcpt(session, "e@d.test").await.unwrap();
        let letter = format!("From: a@b.test\r\nX-Gone: 1\r\nSubject: {subject}\r\n\r\nbody\r\n");
        message(session, letter.as_bytes()).await
    };
    let changes = send(&mut session, "hello").await;
    assert_eq!(
        text(&changes),
        "X-Test: first\r\nFrom: a@b.test\r\nSubject: hello\r\nX-Test: last\r\n\r\nbody\r\n"
    );
    assert!(!changes.junk);
    let address = |text| Address::parse(text).unwrap();
    let more = RecipientChange::Add { address: address("more@d.test"), notify: None };
    assert_eq!(
        (changes.recipients, changes.reverse_path),
        (
            vec![more, RecipientChange::Remove(address("c@d.test"))],
            Some(ReversePath::Address(address("bounces@b.test")))
        )
    );
    let changes = send(&mut session, "offer").await;
    let note = HookNote {
        hook: "peer".into(),
        text: "add header, 7.0 of 15.0: TEST_OFFER 7.0".into(),
        failed: false,
    };
    assert_eq!((changes.junk, &changes.notes), (true, &vec![note]));
    assert!(text(&changes).contains("\r\nX-Spam: Yes\r\n\r\nbody"));
    let changes = send(&mut session, "rewrite").await;
    assert!(text(&changes).contains("\r\nSubject: rewrite\r\n"));
    assert!(text(&changes).ends_with("\r\n\r\nnew body\r\n"));

    // An empty Lua table becomes a list.
    begin(&mut session).await;
    rcpt(&mut session, "c@d.test").await.unwrap();
    let letter = Bytes::from_static(b"Subject: reject\r\n\r\nbody\r\n");
    let verdict = session.message("id1", &letter).await;
    assert!(
        matches!(verdict, CombinedVerdict::Refuse(reply) if reply.to_string().starts_with("554 "))
    );

    // More recipients than fit the header fields.
    begin(&mut session).await;
    for n in 0..1_500 {
        let to = format!("{}{n}@d.test", "c".repeat(60));
        rcpt(&mut session, &to).await.unwrap();
    }
    message(&mut session, b"Subject: many\r\n\r\nbody\r\n").await;
}

/// Real programs also reply to probes without a message: a stopped one is noticed, and so is its return.
#[tokio::test]
#[ignore = "needs --system"]
async fn what_is_stopped_is_not_asked_until_it_goes_on() {
    let milter = tempfile::tempdir().unwrap();
    write(&milter, "everything.py", include_str!("peers/everything.py"));
    let socket = milter.path().join("socket").display().to_string();
    let milter = Peer::start(milter, "/usr/bin/python3", &["everything.py", &socket]).await;
    let rspamd = start_rspamd().await;
    for (peer, kind) in [(milter, HookProtocolConfig::Milter), (rspamd, HookProtocolConfig::Rspamd)]
    {
        let mut settings = peer.settings(kind);
        settings.timeout.0 = Duration::from_millis(400);
        settings.on_failure = HookFailureConfig::Accept;
        let hooks = Hooks::new(vec![settings], 1 << 20).unwrap();
        let is_resting = || hooks.statuses().all(|rest| rest.is_circuit_open);
        for (signal, rests) in [(Signal::STOP, true), (Signal::CONT, false)] {
            peer.signal(signal);
            let settled = async {
                while is_resting() != rests {
                    let mut session = hooks.begin_inbound_session().unwrap();
                    begin(&mut session).await;
                    message(&mut session, b"Subject: x\r\n\r\nx\r\n").await;
                    sleep(Duration::from_millis(10)).await;
                }
            };
            let settled = timeout(Duration::from_secs(60), settled).await;
            assert!(settled.is_ok(), "{:?}", peer.log());
        }
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rspamd_learns_a_report_and_its_correction() {
    let address = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let address = address.unwrap();
    let more = include_str!("peers/controller.conf").replace("@PORT@", &address.port().to_string());
    let peer = start_rspamd_with(&more).await;
    let password = peer.dir.path().join("password");
    fs::write(&password, "wrong\n").unwrap();
    let settings = HookConfig {
        controller: Some(address.into()),
        controller_password_file: Some(password.clone()),
        ..peer.settings(HookProtocolConfig::Rspamd)
    };
    let controller = RspamdController::new(&settings).unwrap().unwrap();
    let long = Bytes::from_static(
        b"Subject: offer\r\n\r\nalpha bravo charlie delta echo foxtrot golf hotel india juliet kilo lima mike november\r\n",
    );
    let short = Bytes::from_static(b"Subject: x\r\n\r\nhi\r\n");
    let steps = async {
        controller.learn(TrainingLabel::Junk, long.clone()).await;
        while !(controller.last_failure()).is_some_and(|why| why.starts_with("HTTP status 40")) {
            sleep(Duration::from_millis(20)).await;
        }
        fs::write(&password, "secret\n").unwrap();
        mailrook_net::load_secret(&password).unwrap();
        for (label, message) in [
            (TrainingLabel::Junk, &long),
            (TrainingLabel::Good, &long),
            (TrainingLabel::Good, &long),
            (TrainingLabel::Junk, &short),
        ] {
            controller.learn(label, message.clone()).await;
            while !controller.is_idle() {
                sleep(Duration::from_millis(20)).await;
            }
            assert_eq!(controller.last_failure(), None, "{}", peer.log());
        }
    };
    tokio::select! {
        () = controller.run() => unreachable!(),
        done = timeout(Duration::from_secs(60), steps) => assert!(done.is_ok(), "{}", peer.log()),
    }
    // The repeats show what rspamd has learnt.
    for repeat in ["already learned as spam", "already learned as ham"] {
        assert!(peer.log().contains(repeat), "{}", peer.log());
    }
}
