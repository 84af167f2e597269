//! Mail from another system with the usual checks: SPF, a DKIM signature, DMARC, a greylist that
//! knows the sender, and Bayes.
//!
//! The messages have 4 KiB and are signed by OpenDKIM. rspamd is measured behind Postfix, which
//! writes them to a maildir, and alone, with twenty HTTP connections: then no server accepts or
//! stores the mail.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::cluster::{Cluster, ClusterOptions, Network, Space};
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::{ProcessTree, in_parallel, wait_until};
use mailrook_tests::outside::{Envelope, MILTER_PORT, Outside, Postfix, PostfixOptions, Rspamd};

use super::{Clock, Figure, MAILROOK};

const MESSAGES: usize = 3_000;
const SESSIONS: usize = 20;
/// Different texts, each with its signature.
const TEMPLATES: usize = 50;
const OCTETS: usize = 4_096;
/// Messages of each class that train Bayes first.
const LEARNT: usize = 250;
const LOAD: &str =
    "mail in with SPF, DKIM, DMARC, greylist hit and Bayes, 4 KiB, 20 sessions (2 × wanted)";
const FROM: &str = "friend@postfix.example";
/// Symbols in rspamd's answer that show that all measured checks ran.
const RSPAMD_LOOKS: [&str; 4] = ["R_SPF_ALLOW", "R_DKIM_ALLOW", "DMARC_POLICY_ALLOW", "BAYES_"];
/// rspamd's action for senders that its greylist does not know.
const COME_AGAIN: &str = "soft reject";
/// Timeout for a greylist to accept a sender, and for the last message to be stored.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Field with the serial number, above the signed ones.
const SERIAL: &str = "X-Serial: 00000000\r\n";

/// Signed messages, and the DNS records for them.
struct Mail {
    texts: Vec<Vec<u8>>,
    records: String,
}

impl Mail {
    /// Sends each message to a remote once, so that Postfix signs it.
    fn signed(folder: &Path) -> io::Result<Self> {
        let network = Network::new(0)?;
        let mut outside = Outside::new(&network, folder)?;
        let remote = outside.remote("takes.example")?;
        let trusted = outside.authority.certificate();
        let postfix = outside.postfix(&trusted)?;
        let mut corpus = Corpus::new(7);
        let send = || -> io::Result<()> {
            let mut smtp = Smtp::connect(25)?;
            for number in 0..TEMPLATES {
                let text = letter(number, &corpus.fixed(OCTETS - 1_200).bytes);
                smtp.send_stuffed(FROM, &["someone@takes.example"], &dot_stuffed(&text))?;
            }
            smtp.quit()
        };
        outside.space.within(send)??;
        wait_until(TIMEOUT, "the signed messages", || remote.count() >= TEMPLATES)?;
        let signed = remote.arrivals().into_iter();
        let texts = signed.map(|arrival| [SERIAL.as_bytes(), &arrival.text].concat());
        let (dns, domain) = (Network::DNS, "postfix.example");
        Ok(Self {
            texts: texts.collect(),
            records: format!(
                "{}\n{domain} MX 10 mx.{domain}\nmx.{domain} A {dns}\n{domain} TXT v=spf1 ip4:{dns} -all\n\
                 _dmarc.{domain} TXT v=DMARC1; p=reject\n100.0.86.10.in-addr.arpa PTR mx.{domain}",
                postfix.dkim_record()?
            ),
        })
    }

    fn fill(&self, serial: usize, out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(&self.texts[serial % self.texts.len()]);
        let place = SERIAL.len() - 10;
        out[place..place + 8].copy_from_slice(format!("{serial:08}").as_bytes());
    }
}

/// Message with the sender's own header in place of the corpus's.
fn letter(number: usize, made: &[u8]) -> Vec<u8> {
    let head = format!(
        "Date: Fri, 18 Dec 2026 12:00:00 +0000\r\nFrom: A Friend <{FROM}>\r\nTo: <someone@example.test>\r\n\
         Subject: about number {number}\r\nMessage-ID: <{number}@postfix.example>\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=us-ascii\r\n"
    );
    let body = made.windows(4).position(|four| four == b"\r\n\r\n");
    [head.as_bytes(), &made[body.map_or(0, |at| at + 2)..]].concat()
}

/// Measures all servers in turn.
pub(super) fn measure(rounds: usize, progress: &mut dyn Write) -> io::Result<Vec<Figure>> {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::Builder::new().prefix("mailrook-inbound-").tempdir()?;
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755))?;
    let mail = Mail::signed(&folder.path().join("signed"))?;
    let mut figures = Vec::new();
    for round in 1..=rounds {
        for measure in [rspamd_alone, rspamd_behind_postfix, mailrook] {
            let own = folder.path().join("round");
            let figure = measure(&mail, &own)?;
            std::fs::remove_dir_all(&own)?;
            let (server, value) = (figure.server, figure.value);
            writeln!(progress, "inbound, round {round}, {server}: {value:.0} messages/s")?;
            figures.push(figure);
        }
    }
    Ok(figures)
}

/// Starts a host with the filter, and one outside; trains it like Mailrook.
fn with_rspamd(mail: &Mail, folder: &Path) -> io::Result<(Network, Outside, Rspamd)> {
    let network = Network::new(1)?;
    let outside = Outside::new(&network, &folder.join("outside"))?;
    outside.dns.add(&mail.records)?;
    let space = network.space(0);
    let compiled = folder.with_file_name("compiled");
    let rspamd = Rspamd::start(space, &folder.join("rspamd"), &compiled, Network::DNS)?;
    for (is_spam, seed) in [(true, 1), (false, 2)] {
        let learnt = learnt(seed);
        let learn = || Rspamd::learn(is_spam, learnt.iter().map(Vec::as_slice));
        space.within(learn)??;
    }
    Ok((network, outside, rspamd))
}

fn learnt(seed: u64) -> Vec<Vec<u8>> {
    let mut corpus = Corpus::new(seed);
    (0..LEARNT).map(|_| corpus.fixed(OCTETS).bytes).collect()
}

fn rspamd_alone(mail: &Mail, folder: &Path) -> io::Result<Figure> {
    let (network, _outside, rspamd) = with_rspamd(mail, folder)?;
    let check = |session: usize, serial: usize, text: &mut Vec<u8>| {
        mail.fill(serial, text);
        let envelope = Envelope {
            address: Network::DNS,
            hello: "mx.postfix.example",
            from: FROM,
            to: &recipient(session),
        };
        Rspamd::check(&envelope, text)
    };
    let space = network.space(0);
    let begun = Instant::now();
    let mut text = Vec::new();
    for session in 0..SESSIONS {
        // The greylist knows the senders from then on; it would recognise a text that two have
        // sent, but not the second sender.
        while space.within(|| check(session, session, &mut text))??.contains(COME_AGAIN) {
            if begun.elapsed() > TIMEOUT {
                return Err(io::Error::other("rspamd's greylist lets nobody through"));
            }
            thread::sleep(Duration::from_millis(200));
        }
    }
    let clock = Clock::start(rspamd.processes());
    in_parallel(SESSIONS, |session| {
        space.enter()?;
        let mut text = Vec::new();
        for serial in (session..MESSAGES).step_by(SESSIONS) {
            let said = check(session, serial, &mut text)?;
            // Greylisted messages are not checked further, which would be fast.
            let left_out = RSPAMD_LOOKS.iter().find(|look| !said.contains(**look));
            if let Some(look) = left_out.or(said.contains(COME_AGAIN).then_some(&"pass")) {
                return Err(io::Error::other(format!("rspamd says no {look}: {said}")));
            }
        }
        Ok(())
    })?;
    Ok(clock.stop(LOAD, "rspamd alone", MESSAGES))
}

fn rspamd_behind_postfix(mail: &Mail, folder: &Path) -> io::Result<Figure> {
    let (network, outside, rspamd) = with_rspamd(mail, folder)?;
    let listen: SocketAddr = (address_of_first()?, 25).into();
    let postfix = Postfix::start(&PostfixOptions {
        folder: &folder.join("postfix"),
        space: network.space(0),
        listen,
        hostname: "mx.example.test",
        certificate: None,
        trusted: None,
        keys: None,
        more: &format!(
            "smtpd_milters = inet:127.0.0.1:{MILTER_PORT}\nmilter_default_action = tempfail\ndefault_process_limit = 200\n\
             in_flow_delay = 0\nsmtpd_client_connection_count_limit = 0\n"
        ),
    })?;
    // Two process trees of one server.
    let mut roots = postfix.processes().pids();
    roots.extend(rspamd.processes().pids());
    let stored = || postfix.mail_count();
    taken_in("Postfix with rspamd", mail, &outside.space, listen, ProcessTree::new(roots), &stored)
}

fn mailrook(mail: &Mail, folder: &Path) -> io::Result<Figure> {
    let dns = Network::DNS;
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        accounts: SESSIONS,
        settings: format!(
            "[dns]\nservers = [\"{dns}\"]\ndnssec = \"off\"\n\n[filter]\ngreylist = \"all\"\ngreylist_delay = \"1s\"\n"
        ),
        ..ClusterOptions::default()
    })?;
    let outside = Outside::new(&cluster.network, &folder.join("outside"))?;
    outside.dns.add(&mail.records)?;
    let node = cluster.member(0);
    for (kind, seed) in [("--spam", 1), ("--ham", 2)] {
        let folder = folder.join(kind);
        std::fs::create_dir_all(&folder)?;
        for (number, text) in learnt(seed).iter().enumerate() {
            std::fs::write(folder.join(format!("{number}.eml")), text)?;
        }
        node.ask(&["bayes", "train", kind, &folder.to_string_lossy()], "")?;
    }
    let processes = ProcessTree::new(node.pid().into_iter().collect());
    let stored = || Ok(usize::MAX);
    let listen = (address_of_first()?, 25).into();
    let figure = taken_in(MAILROOK, mail, &outside.space, listen, processes, &stored)?;
    check_judged(&cluster)?;
    Ok(figure)
}

/// Fails unless the last message passed all measured checks.
fn check_judged(cluster: &Cluster) -> io::Result<()> {
    let mut imap = cluster.imap(0, 0)?;
    imap.ok("EXAMINE INBOX")?;
    let last = imap.uid_fetch("*", "BODY.PEEK[HEADER]")?;
    let header = last.first().and_then(|fetch| fetch.get("BODY[HEADER]"));
    let header = header
        .map_or_else(String::new, |header| String::from_utf8_lossy(header.bytes()).into_owned());
    for result in ["spf=pass", "dkim=pass", "dmarc=pass", "bayes="] {
        if !header.contains(result) {
            let said = format!("Mailrook says no {result}: {header}");
            return Err(io::Error::other(said));
        }
    }
    Ok(())
}

/// Address of the first node of a network.
fn address_of_first() -> io::Result<Ipv4Addr> {
    Network::address(0).parse().map_err(io::Error::other)
}

fn recipient(session: usize) -> String {
    format!("user{}@example.test", session + 1)
}

/// Sends the load by SMTP, until the last message is stored.
fn taken_in(
    server: &'static str,
    mail: &Mail,
    space: &Space,
    listen: SocketAddr,
    processes: ProcessTree,
    stored: &(dyn Fn() -> io::Result<usize> + Sync),
) -> io::Result<Figure> {
    let mut text = Vec::new();
    let mut known = 0;
    for session in 0..SESSIONS {
        mail.fill(session, &mut text);
        // The greylist knows the senders from then on.
        let knock = || {
            let mut smtp = Smtp::connect_to(listen)?;
            smtp.send_stuffed(FROM, &[&recipient(session)], &dot_stuffed(&text))
        };
        let begun = Instant::now();
        while let Err(error) = space.within(knock)? {
            if begun.elapsed() > TIMEOUT {
                return Err(io::Error::other(format!("{server} takes no mail: {error}")));
            }
            thread::sleep(Duration::from_millis(200));
        }
        known += 1;
    }
    let clock = Clock::start(processes);
    in_parallel(SESSIONS, |session| {
        space.enter()?;
        let (mut smtp, mut text) = (Smtp::connect_to(listen)?, Vec::new());
        let to = recipient(session);
        for serial in (session..MESSAGES).step_by(SESSIONS) {
            mail.fill(serial, &mut text);
            smtp.send_stuffed(FROM, &[&to], &dot_stuffed(&text))?;
        }
        smtp.quit()
    })?;
    let is_stored = || stored().is_ok_and(|count| count >= MESSAGES + known);
    wait_until(TIMEOUT, "the last message to be stored", is_stored)?;
    Ok(clock.stop(LOAD, server, MESSAGES))
}
