//! Mail to local addresses that forward, from the session to the next system: its authentication there.

use std::{
    io::Write,
    net::IpAddr,
    process::{Command, Stdio},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
};

use mailrook_config::{GreylistScopeConfig, SpamFilterConfig};
use mailrook_dns::{DnsName, Resolve, resolve::RecordData};
use mailrook_mailauth::{
    ArcResult, AuthenticationResults, DkimAlgorithm, DkimKeyState, DkimResult, DmarcResult,
    DomainDkimKeys, MessageAuthenticator,
};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_smtp_server::{DomainSigner, SignerLookup};
use mailrook_store_api::{
    AccountDirectory, MailQueue, StoreError, StoreFuture, decompress_chunk,
    meta::MetaCommand,
    shard::{QueuedEnvelope, SenderTrust},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain, ShardId, Timestamp};
use serde_json::{Value, json};

use super::{
    rig::{Front, GOOD, ODD, Rig, TO},
    words::{junk, teach},
};

/// Address that leads to `x@elsewhere.test`.
const AWAY: &str = "away@example.test";
/// The same, in a local domain of another organisation.
const SECOND: &str = "away@second.test";

/// Address of our host, as the next system sees it.
const OURS: &str = "203.0.113.25";

/// Client table that trusts IPv4 loopback, and leaves IPv6 loopback unlisted.
const TRUSTED_LOOPBACK: &str = "[[smtp_client]]\npreset = 'gateway'\nnetworks = ['127.0.0.1']\n\
                                hooks = false\ngateway = false\nsenders_authenticated = true";

static KEYS: LazyLock<[DomainDkimKeys; 2]> = LazyLock::new(|| {
    let keys = [("example.test", DkimAlgorithm::Rsa), ("good.test", DkimAlgorithm::Rsa)];
    keys.map(|(domain, algorithm)| {
        let mut keys = DomainDkimKeys::from_stored(&Domain::parse(domain).unwrap(), None).unwrap();
        keys.create("k", algorithm, DkimKeyState::Active, Timestamp(0)).unwrap();
        keys
    })
});

/// Signs with the keys of the first domain, also for subdomains of `many.test`.
#[derive(Default)]
pub(crate) struct OurKeys {
    pub(crate) are_away: AtomicBool,
    pub(crate) are_retired: AtomicBool,
}

struct OurSigner(mailrook_mailauth::DkimSigner);

impl SignerLookup for OurKeys {
    fn signer_for<'a>(
        &'a self,
        domain: &'a Domain,
    ) -> StoreFuture<'a, Option<Arc<dyn DomainSigner>>> {
        Box::pin(async move {
            if self.are_away.load(Ordering::Relaxed) {
                return Err(StoreError::Unavailable("no keys now".to_owned()));
            }
            if self.are_retired.load(Ordering::Relaxed) {
                return Ok(None);
            }
            let keys = &KEYS[0];
            let is_known = keys.domain() == domain || domain.as_str().ends_with(".many.test");
            let signer = is_known.then(|| keys.signer().unwrap().unwrap());
            Ok(signer.map(|signer| Arc::new(OurSigner(signer)) as _))
        })
    }
}

impl DomainSigner for OurSigner {
    fn dkim_signature(&self, _head: &[u8], _message: &[u8]) -> Vec<u8> {
        panic!("what others write is not ours to sign");
    }

    fn arc_seal(
        &self,
        head: &[u8],
        message: &[u8],
        verdict: &AuthenticationResults,
        host: &Domain,
    ) -> Vec<u8> {
        let seal = self.0.seal_arc(head, message, verdict, host.as_str());
        seal.unwrap_or_default()
    }
}

/// Test cluster with forwarding addresses, and domains with SPF records.
pub(super) async fn rig() -> Rig {
    let rig = Rig::new().await;
    let directory: &dyn AccountDirectory = &rig.twin;
    let alias = |from: &str, to: &[&str]| MetaCommand::AddAlias {
        address: Address::parse(from).unwrap(),
        targets: to.iter().map(|to| Address::parse(to).unwrap()).collect(),
    };
    for command in [
        MetaCommand::AddDomain(Domain::parse("second.test").unwrap()),
        alias(AWAY, &["x@elsewhere.test"]),
        alias(SECOND, &["x@elsewhere.test"]),
    ] {
        directory.command(command).await.unwrap();
    }
    let text = |text: String| RecordData::Txt(text.into_bytes().into());
    for domain in ["example.test", "mx.example.test", "second.test"] {
        rig.dns.add(domain, text(format!("v=spf1 ip4:{OURS} -all")));
    }
    for domain in ["example.test", "second.test", "good.test"] {
        let policy = "v=DMARC1; p=none".to_owned();
        rig.dns.add(&format!("_dmarc.{domain}"), text(policy));
    }
    for keys in &*KEYS {
        let key = &keys.keys()[0];
        let name = key.record_name(keys.domain());
        rig.dns.add(&name, text(key.record().unwrap()));
    }
    rig
}

fn never_twice(settings: &mut SpamFilterConfig) {
    settings.greylist = GreylistScopeConfig::Never;
}

/// Forwards junk, so that only the author is checked.
fn only_names(settings: &mut SpamFilterConfig) {
    never_twice(settings);
    settings.forward_spam = true;
}

/// Message as it arrives at the next system.
struct Arrived {
    envelope: QueuedEnvelope,
    octets: Vec<u8>,
    found: AuthenticationResults,
}

impl Arrived {
    fn from(&self) -> String {
        self.envelope.reverse_path.to_string()
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.octets).unwrap()
    }
}

/// Last queued message, with the next system's authentication results.
async fn last(rig: &Rig) -> Arrived {
    let twin: &MemoryCluster = &rig.twin;
    let shard = ShardId(1);
    let (jobs, _) = twin.list_jobs(shard, None, None, 100).await.unwrap();
    let id = jobs.last().unwrap().id.message;
    let message = twin.queued_message(shard, id).await.unwrap().unwrap();
    let chunks = twin.read_body_chunks(shard, message.hash, 0, 100).await.unwrap();
    let body = chunks.unwrap().into_iter().map(|it| decompress_chunk(it).unwrap());
    let body: Vec<_> = body.collect();
    let octets = [message.envelope.prefix.clone(), body.concat()].concat();
    let host = DnsName::parse("mx.elsewhere.test").unwrap();
    let next = MessageAuthenticator::new(Arc::clone(&rig.dns) as Arc<dyn Resolve>, host);
    let client: IpAddr = OURS.parse().unwrap();
    let from = &message.envelope.reverse_path;
    let spf = next.check_spf(client, "mx.example.test", from).await;
    Arrived { found: next.verify(&octets, spf).await, envelope: message.envelope, octets }
}

/// Text of the last queued message.
pub(super) async fn last_text(rig: &Rig) -> String {
    last(rig).await.text().to_owned()
}

fn mail(author: &str) -> String {
    format!(
        "From: {author}\nTo: {AWAY}\nSubject: x\nDate: Fri, 18 Dec 2026 12:00:00 +0000\nMessage-ID: <1@x>\n\ntext\n"
    )
}

/// Message signed by `good.test`.
pub(super) fn signed_mail(author: &str) -> String {
    let mail = mail(author);
    let signer = KEYS[1].signer().unwrap().unwrap();
    let fields = signer.sign(b"", mail.replace('\n', "\r\n").as_bytes());
    String::from_utf8(fields).unwrap().replace("\r\n", "\n") + &mail
}

/// Results of Debian's python3-dkim and opendkim for a message.
fn by_others(message: &str) -> Value {
    let keys = KEYS.iter().map(|keys| {
        let key = &keys.keys()[0];
        let record = json!({ "TXT": [key.record().unwrap()] });
        (key.record_name(keys.domain()), record)
    });
    let zone: serde_json::Map<_, _> = keys.collect();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../smtp/mailauth/src/tests/peers.py");
    let mut child = Command::new("/usr/bin/python3")
        .args([script, "verify"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("python3: `apt-get install` the packages of tests/packages.txt");
    let question = json!({ "zone": zone, "messages": [message] }).to_string();
    let mut input = child.stdin.take().unwrap();
    input.write_all(question.as_bytes()).unwrap();
    drop(input);
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "peers.py fails");
    let mut said: Value = serde_json::from_slice(&output.stdout).unwrap();
    said[0].take()
}

#[tokio::test]
#[ignore = "needs --system"]
async fn sieve_redirect_is_sealed_and_scripts_see_the_spam_status() {
    let rig = rig().await;
    let twin = Arc::new(rig.twin.clone());
    let store = SieveStore::new(twin.clone(), twin, SieveConfig::default());
    let script = br#"if header :matches "X-Spam-Status" "No,*" { redirect "x@elsewhere.test"; }"#;
    store.put_shared(None, "before", script).await.unwrap();
    let (front, from) = (rig.front_with(never_twice), "a@good.test");
    let reply = front.send_to(GOOD, from, TO, &signed_mail(from)).await;
    assert!(reply.starts_with("250"), "{reply}");
    let sent = last(&rig).await;
    assert_eq!(sent.found.arc.result, ArcResult::Pass, "{}", sent.text());
    assert_eq!(sent.found.dmarc.result, DmarcResult::Pass);
    assert_eq!(by_others(sent.text())["arc"], json!("pass"));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn what_goes_on_is_sealed_and_its_signature_holds() {
    let rig = rig().await;
    let front = rig.front_with(never_twice);
    let from = "a@good.test";
    let reply = front.send_to(GOOD, from, AWAY, &signed_mail(from)).await;
    assert!(reply.starts_with("250"), "{reply}");
    let first = last(&rig).await;
    assert!(first.from().starts_with("<SRS0="), "{}", first.from());
    let AuthenticationResults { arc, dkim, .. } = &first.found;
    assert_eq!(arc.result, ArcResult::Pass, "{}", first.text());
    assert_eq!(arc.sealers, [DnsName::parse("example.test").unwrap()]);
    let results = arc.last_results.as_deref().unwrap();
    for found in ["mx.example.test; spf=pass ", "dkim=pass ", "dmarc=pass "] {
        assert!(results.contains(found), "{results}");
    }
    assert_eq!((dkim.len(), dkim[0].result()), (1, DkimResult::Pass));
    assert_eq!(first.found.dmarc.result, DmarcResult::Pass);
    let others = by_others(first.text());
    assert_eq!((&others["arc"], &others["dkimpy"]), (&json!("pass"), &json!([true])));
    assert_eq!(others["opendkim"].as_array().unwrap().len(), 1);

    // Forwarded once more: the chain continues, and fails after a change of the text.
    let again = first.text().replace("\r\n", "\n");
    for (text, sets) in [(again.clone(), 2), (again + "More.\n", 1)] {
        let text = text.replace(&format!("Delivered-To: {AWAY}\n"), "");
        let reply = front.send_to(GOOD, from, AWAY, &text).await;
        assert!(reply.starts_with("250"), "{reply}");
        let second = last(&rig).await;
        assert_eq!(second.text().matches("\nARC-Seal: i=").count(), sets);
        let holds = second.found.arc.result == ArcResult::Pass;
        assert_eq!(holds, sets == 2, "{}", second.text());
        let by_others = &by_others(second.text())["arc"];
        assert_eq!(by_others, if holds { "pass" } else { "fail" });
    }
}

#[tokio::test]
async fn without_keys_it_goes_on_all_the_same() {
    let rig = rig().await;
    let front = rig.front_with(never_twice);
    let from = "a@good.test";
    for (to, are_away, unsealed) in [(SECOND, false, 0), (AWAY, true, 1)] {
        rig.keys.are_away.store(are_away, Ordering::Relaxed);
        let reply = front.send_to(GOOD, from, to, &mail(from)).await;
        assert!(reply.starts_with("250"), "{reply}");
        assert!(!last(&rig).await.text().contains("ARC-"));
        assert_eq!(front.smtp_metric("forwards_unsealed"), unsealed);
    }
}

#[tokio::test]
async fn whoever_writes_to_all_domains_does_not_have_all_seal() {
    let rig = rig().await;
    let front = rig.front_with(never_twice);
    let mut client = front.connect(GOOD).await;
    client.say("EHLO mx.good.test").await;
    client.say("MAIL FROM:<a@good.test>").await;
    let directory: &dyn AccountDirectory = &rig.twin;
    for n in 0..12 {
        let domain = format!("d{n}.many.test");
        let address = Address::parse(&format!("away@{domain}")).unwrap();
        let alias = MetaCommand::AddAlias {
            address: address.clone(),
            targets: vec![Address::parse(&format!("x{n}@elsewhere.test")).unwrap()],
        };
        let domain = MetaCommand::AddDomain(Domain::parse(&domain).unwrap());
        for command in [domain, alias] {
            directory.command(command).await.unwrap();
        }
        let said = client.say(&format!("RCPT TO:<{address}>")).await;
        assert!(said.starts_with("250"), "{said}");
    }
    client.say("DATA").await;
    let text = mail("a@good.test").replace('\n', "\r\n");
    assert!(client.say(&format!("{text}.")).await.starts_with("250"));
    let (jobs, _) = rig.twin.list_jobs(ShardId(1), None, None, 100).await.unwrap();
    let mut sealed = 0;
    for job in &jobs {
        let message = rig.twin.queued_message(ShardId(1), job.id.message).await.unwrap();
        let prefix = String::from_utf8(message.unwrap().envelope.prefix).unwrap();
        sealed += usize::from(prefix.contains("ARC-Seal: "));
    }
    assert_eq!((jobs.len(), sealed), (12, 8));
}

/// Sends a message with `boss@example.test` as its author. Returns the next system's results, or the refusal.
async fn as_boss(rig: &Rig, front: &Front, client: &str, from: &str, to: &str) -> String {
    passed_on(rig, front, client, [from, "boss@example.test"], to).await
}

async fn passed_on(
    rig: &Rig,
    front: &Front,
    client: &str,
    [from, author]: [&str; 2],
    to: &str,
) -> String {
    let reply = front.send_to(client, from, to, &mail(author)).await;
    if !reply.starts_with("250") {
        return reply;
    }
    let arrived = last(rig).await;
    let path = arrived.from();
    let path = path.split('=').next().unwrap_or_default();
    format!("{path} dmarc={}", arrived.found.dmarc.result.name())
}

#[tokio::test]
async fn no_stranger_becomes_our_boss_by_passing_through() {
    let mut rig = rig().await;
    rig.clients = TRUSTED_LOOPBACK.into();
    let front = rig.front_with(only_names);
    let (boss, stranger) = ("boss@example.test", "a@good.test");
    let ours = format!("{OURS}:1234");
    for (client, from, to, found) in [
        (GOOD, stranger, AWAY, "<a@good.test> dmarc=fail"),
        (GOOD, stranger, SECOND, "<SRS0 dmarc=fail"),
        (GOOD, boss, SECOND, "<SRS0 dmarc=fail"),
        (GOOD, boss, AWAY, "550 5.7.1"),
        (GOOD, "x@mail.example.test", AWAY, "550 5.7.1"),
        (GOOD, "", AWAY, "550 5.7.1"),
        // A host that may send for our domain may also do so through us.
        (&ours, boss, AWAY, "<boss@example.test> dmarc=pass"),
        ("127.0.0.1:1234", boss, AWAY, "<boss@example.test> dmarc=pass"),
    ] {
        let said = as_boss(&rig, &front, client, from, to).await;
        assert!(said.starts_with(found), "{client} {from} {to}: {said}");
    }
    assert_eq!(front.smtp_metric("spoofed_rejected"), 3);
}

#[tokio::test]
async fn nor_does_anybody_send_from_our_boss() {
    let rig = rig().await;
    let front = rig.front_with(only_names);
    let ours = format!("{OURS}:1234");
    for (client, path) in [(GOOD, "<SRS0 "), (&ours, "<boss@example.test> ")] {
        let names = ["boss@example.test", "a@good.test"];
        let said = passed_on(&rig, &front, client, names, AWAY).await;
        assert!(said.starts_with(path), "{client}: {said}");
    }
}

#[tokio::test]
async fn whom_nobody_judged_nobody_vouches_for() {
    let mut rig = rig().await;
    rig.clients = TRUSTED_LOOPBACK.into();
    let front = rig.front_with(|settings| settings.enabled = false);
    let (boss, stranger) = ("boss@example.test", "a@good.test");
    for (client, from, found) in [
        (GOOD, stranger, "<a@good.test> dmarc=fail"),
        (GOOD, boss, "550 5.7.1"),
        ("[::1]:1234", boss, "451 4.7.1"),
        ("127.0.0.1:1234", boss, "<boss@example.test> dmarc=pass"),
    ] {
        let said = as_boss(&rig, &front, client, from, AWAY).await;
        assert!(said.starts_with(found), "{client} {from}: {said}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_dns_our_own_mail_waits_and_no_other() {
    let rig = rig().await;
    let front = rig.front_with(never_twice);
    *rig.quiet.silent.lock() = Some("example.test");
    let said = as_boss(&rig, &front, GOOD, "boss@example.test", AWAY).await;
    assert!(said.starts_with("451 4.7.1"), "{said}");
    let said = as_boss(&rig, &front, GOOD, "a@good.test", AWAY).await;
    assert!(said.starts_with("<a@good.test>"), "{said}");
}

#[tokio::test]
async fn who_has_not_sent_it_hears_of_failure_alone() {
    let rig = rig().await;
    let front = rig.front_with(never_twice);
    let unproven = ["a@none.test", "a@bank.test"];
    for (reports, from) in unproven.into_iter().chain(["a@good.test"]).enumerate() {
        let mut client = front.connect(GOOD).await;
        for line in [
            "EHLO mx.good.test",
            &format!("MAIL FROM:<{from}> RET=FULL"),
            &format!("RCPT TO:<{TO}> NOTIFY=SUCCESS,FAILURE,DELAY"),
            &format!("RCPT TO:<{AWAY}> NOTIFY=SUCCESS,FAILURE,DELAY"),
        ] {
            let said = client.say(line).await;
            assert!(said.starts_with("250"), "{line}: {said}");
        }
        client.say("DATA").await;
        let text = mail("a@none.test").replace('\n', "\r\n");
        assert!(client.say(&format!("{text}.")).await.starts_with("250"));
        let (jobs, _) = rig.twin.list_jobs(ShardId(1), None, None, 100).await.unwrap();
        let is_proven = reports == unproven.len();
        assert_eq!(jobs.len(), reports + 1 + usize::from(is_proven), "{from}");
        // Nor does the next system report it, except for failures.
        let passed_on = jobs.iter().filter_map(|job| job.recipients[0].notify);
        let mut told = passed_on.map(|told| [told.success, told.delay, told.failure]);
        let may_fail = from != "a@bank.test";
        let expected = [is_proven, is_proven, may_fail];
        assert_eq!(told.next_back(), Some(expected), "{from}");
        if !is_proven {
            // The address is forged, and must not get the message from us.
            assert_eq!(last(&rig).await.envelope.return_full, Some(false));
        }
    }
}

/// Sends a message to [`AWAY`]. Returns its sender's trust, and true if NOTIFY allows a bounce.
async fn bounce_terms(rig: &Rig, client: &str, from: &str, message: &str) -> (SenderTrust, bool) {
    let front = rig.front_with(only_names);
    let reply = front.send_to(client, from, AWAY, message).await;
    assert!(reply.starts_with("250"), "{from}: {reply}");
    let listed = rig.twin.list_jobs(ShardId(1), None, None, 100).await;
    let notify = listed.unwrap().0.pop().unwrap().recipients[0].notify;
    let trust = last(rig).await.envelope.custody.sender_trust;
    (trust, notify.is_none_or(|notify| notify.failure))
}

#[tokio::test]
async fn bounce_needs_an_spf_pass_or_the_authenticated_author_as_sender() {
    use SenderTrust::{Trusted, Unauthenticated, Unverified};
    let rig = rig().await;
    let (author, unknown) = ("a@good.test", "a@none.test");
    // `ODD` fails SPF for `good.test`, and `none.test` has no SPF record.
    for (client, from, message, expected) in [
        (GOOD, "list@good.test", mail(unknown), (Trusted, true)),
        (ODD, "A@good.test", signed_mail(author), (Trusted, true)),
        (ODD, "b@good.test", signed_mail(author), (Unverified, false)),
        (GOOD, unknown, signed_mail(unknown), (Unverified, true)),
        (GOOD, unknown, mail(unknown), (Unauthenticated, true)),
        (ODD, author, mail(author), (Unauthenticated, false)),
    ] {
        let terms = bounce_terms(&rig, client, from, &message).await;
        assert_eq!(terms, expected, "{client} {from} {message}");
    }
}

/// Address that leads to [`TO`] and to `x@elsewhere.test`.
const GROUP: &str = "group@example.test";

/// Test cluster with a group that has a member on another system, and a postmaster whose mail is forwarded.
async fn rig_with_group() -> Rig {
    let rig = rig().await;
    let directory: &dyn AccountDirectory = &rig.twin;
    let elsewhere = Address::parse("x@elsewhere.test").unwrap();
    for (name, targets) in [
        (GROUP, vec![Address::parse(TO).unwrap(), elsewhere.clone()]),
        ("postmaster@second.test", vec![elsewhere]),
    ] {
        let address = Address::parse(name).unwrap();
        let alias = MetaCommand::AddAlias { address, targets };
        directory.command(alias).await.unwrap();
    }
    rig
}

#[tokio::test]
async fn spam_is_rejected_only_if_every_copy_would_be_forwarded() {
    let rig = rig_with_group().await;
    teach(&rig, None, 200).await;
    let front = rig.front_with(never_twice);
    let from = "a@good.test";
    for (number, (to, code)) in [(AWAY, "550 5.7.1"), (GROUP, "250")].into_iter().enumerate() {
        let reply = front.send_to(GOOD, from, to, &junk(1_000 + number)).await;
        assert!(reply.starts_with(code), "{to}: {reply}");
    }
    assert_eq!((rig.queued().await, front.mail("Junk").await.len()), (1, 1));
    assert_eq!(rig.twin.summary(ShardId(1)).await.unwrap().held, 1);
    assert_eq!((front.metric("junk"), front.metric("accepted")), (2, 0));
    // Only an account gets it, and contacts for abuse get junk.
    for (number, to) in [TO, "postmaster@second.test"].into_iter().enumerate() {
        let reply = front.send_to(GOOD, from, to, &junk(1_010 + number)).await;
        assert!(reply.starts_with("250"), "{to}: {reply}");
    }
    assert_eq!((rig.queued().await, front.mail("Junk").await.len()), (2, 2));
    let lenient = rig.front_with(only_names);
    let reply = lenient.send_to(GOOD, from, GROUP, &junk(1_020)).await;
    assert!(reply.starts_with("250"), "{reply}");
    assert!(last(&rig).await.text().contains("X-Spam-Status: Yes,"));
}

#[tokio::test]
async fn what_is_junk_for_one_member_goes_on_to_the_others() {
    let rig = rig_with_group().await;
    let directory: &dyn AccountDirectory = &rig.twin;
    let member = directory.account_by_address(&Address::parse(TO).unwrap()).await;
    teach(&rig, member.unwrap().map(|member| member.id), 100).await;
    let front = rig.front_with(never_twice);
    let reply = front.send_to(GOOD, "a@good.test", GROUP, &junk(1_000)).await;
    assert!(reply.starts_with("250"), "{reply}");
    assert_eq!((rig.queued().await, front.mail("Junk").await.len()), (1, 1));
    assert!(last(&rig).await.text().contains("X-Spam-Status: No,"));
}

/// Lists break DMARC, and unsubscribe recipients who refuse their mail.
#[tokio::test]
async fn what_lists_and_forwarders_send_goes_on() {
    let rig = rig().await;
    let front = rig.front_with(never_twice);
    let post = mail("a@shop.test");
    // No domain authenticates it.
    let reply = front.send_to(GOOD, "talk@none.test", AWAY, &post).await;
    assert!(reply.starts_with("550 5.7.1"), "{reply}");
    for post in [format!("List-Id: <talk.good.test>\n{post}"), post] {
        let reply = front.send_to(GOOD, "talk@good.test", AWAY, &post).await;
        assert!(reply.starts_with("250"), "{reply}");
        assert!(last(&rig).await.text().contains("X-Spam-Status: Yes,"));
    }
}
