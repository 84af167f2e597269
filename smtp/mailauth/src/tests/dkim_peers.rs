//! DKIM and ARC against Debian's python3-dkim and opendkim: each signs random mail, much of it is changed on the way,
//! and all verify all of it.

use std::sync::{Arc, LazyLock};

use mailrook_dns::DnsName;
use mailrook_mime::parse_header_fields;
use mailrook_types::{Domain, Timestamp};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use super::{peer, resolver};
use crate::{
    ArcResult, AuthenticationResults, DkimAlgorithm, DkimKeyState, DkimResult, DkimSigner,
    DkimVerificationError, DomainDkimKeys, MessageAuthenticator, SpfOutcome,
};

const MESSAGES: usize = 300;
const SEED: u64 = 6_376;

/// Generated once, as an RSA key takes time.
static KEYS: LazyLock<DomainDkimKeys> = LazyLock::new(|| {
    let domain = Domain::parse("ours.test").unwrap();
    let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
    for (selector, algorithm) in [("r", DkimAlgorithm::Rsa), ("e", DkimAlgorithm::Ed25519)] {
        keys.create(selector, algorithm, DkimKeyState::Active, Timestamp(0)).unwrap();
    }
    keys
});

fn signer() -> DkimSigner {
    KEYS.signer().unwrap().unwrap()
}

fn authenticator(zone: &Value) -> MessageAuthenticator {
    let host = DnsName::parse("mx.example.net").unwrap();
    MessageAuthenticator::new(Arc::new(resolver(zone)), host)
}

/// Adds this test's keys to the peers' zone.
fn with_our_keys(mut zone: Value) -> Value {
    for key in KEYS.keys() {
        let name = key.record_name(KEYS.domain());
        zone[name] = json!({ "TXT": [key.record().unwrap()] });
    }
    zone
}

fn words(rng: &mut StdRng, separators: &[&str], count: usize) -> String {
    let words = ["dinner", "is", "ready", "=20", "ä", ".", "Joe", "--", "a:b;c"];
    (0..count)
        .map(|_| format!("{}{}", words.choose(rng).unwrap(), separators.choose(rng).unwrap()))
        .collect()
}

/// Message with the spaces, folds and empty lines that canonicalization normalizes.
fn message(rng: &mut StdRng, domain: &str) -> String {
    let folds = [" ", "  ", "\t", "\r\n ", " \r\n\t "];
    let ends = ["", "", " ", "\t "];
    let mut fields = vec![
        format!("From: Joe <joe@{domain}>"),
        // One space after each colon: the milter protocol does not tell opendkim how many there were.
        format!("To: suzie@shopping.test{}", ends.choose(rng).unwrap()),
        format!("Subject: {}x{}", words(rng, &folds, 4), ends.choose(rng).unwrap()),
        "Date: Fri, 11 Jul 2003 21:00:37 -0700 (PDT)".to_owned(),
        format!("MESSAGE-ID: <{}@{domain}>", rng.random::<u32>()),
    ];
    for _ in 0..rng.random_range(0..3) {
        fields.push(format!("Received: from {}y", words(rng, &folds, 3)));
    }
    let lines = ["\r\n", " \r\n", "\r\n\r\n", " ", "  ", "\t", "\t \r\n"];
    let count = rng.random_range(0..30);
    let mut body = words(rng, &lines, count);
    if !body.is_empty() {
        // Test mode of opendkim reads whole lines.
        body.push_str("\r\n");
    }
    format!("{}\r\n\r\n{body}", fields.join("\r\n"))
}

/// Applies a random change, as on the way through a mail system.
fn change(rng: &mut StdRng, message: &str) -> String {
    let (header, body) = message.split_once("\r\n\r\n").unwrap();
    match rng.random_range(0..14) {
        0 | 11 => format!("{message}More.\r\n"),
        1 => format!("{message}\r\n\r\n"),
        2 => format!("{header}\r\n\r\n{}", body.replace("  ", " ")),
        3 => format!("{header}\r\n\r\n{}", body.replace("Joe", "Jim")),
        4 => message.replace("\r\nDate: Fri, ", "\r\nDate: Fri,  "),
        5 => message.replace("\r\nSubject: ", "\r\nSubject: [list] "),
        6 => message.replace("\r\nDate: ", "\r\ndate: "),
        7 => format!("X-Seen: yes\r\n{message}"),
        8 => format!("Subject: Another\r\n{message}"),
        9 => message.replacen("bh=", "bh=A", 1),
        10 => message.replacen("d=peer.test", "d=none.test", 1),
        _ => message.to_owned(),
    }
}

/// Messages of all signers, and the peers' zone.
fn signed(rng: &mut StdRng) -> (Vec<String>, Value) {
    let mut ours = Vec::new();
    let mut asked = Vec::new();
    for _ in 0..MESSAGES {
        let by = ["ours", "rsa-sha256", "ed25519-sha256", "opendkim"].choose(rng).unwrap();
        if *by == "ours" {
            let message = message(rng, "ours.test");
            let fields = signer().sign(b"", message.as_bytes());
            ours.push(String::from_utf8(fields).unwrap() + &message);
            continue;
        }
        let forms = ["simple", "relaxed"];
        asked.push(json!({
            "message": message(rng, "peer.test"),
            "by": by,
            "forms": [forms.choose(rng), forms.choose(rng)],
            "length": rng.random_bool(0.5),
        }));
    }
    let mut answer = peer("sign", &json!(asked));
    let theirs: Vec<String> = serde_json::from_value(answer["messages"].take()).unwrap();
    ([ours, theirs].concat(), with_our_keys(answer["zone"].take()))
}

/// Changed copies of a sealed message, with the kinds of faults of ValiMail's ARC test suite.
fn chain_changes(message: &str) -> [String; 14] {
    let first = |name: &str| {
        let mut fields = parse_header_fields(message.as_bytes());
        let field = fields.find(|field| field.has_name(name)).unwrap();
        std::str::from_utf8(field.raw).unwrap()
    };
    let (header, body) = message.split_once("\r\n\r\n").unwrap();
    let header = format!("{header}\r\n");
    let (chain, rest): (Vec<_>, Vec<_>) =
        parse_header_fields(header.as_bytes()).partition(|field| field.name.starts_with(b"ARC-"));
    let moved = rest.iter().chain(&chain).map(|field| field.raw);
    let moved = String::from_utf8(moved.collect::<Vec<_>>().concat()).unwrap();
    let without = |name| message.replacen(first(name), "", 1);
    let (seal, signature) = (first("ARC-Seal"), first("ARC-Message-Signature"));
    let in_seal = |from: &str, to: &str| message.replacen(seal, &seal.replace(from, to), 1);
    [
        message.to_owned(),
        format!("{moved}\r\n{body}"),
        message.replace("ARC-", "arc-"),
        format!("{message}More.\r\n"),
        message.replacen("spf=none", "spf=pass", 1),
        without("ARC-Seal"),
        without("ARC-Message-Signature"),
        without("ARC-Authentication-Results"),
        format!("{signature}{message}"),
        format!("{seal}{message}"),
        in_seal("cv=", "cv=x"),
        in_seal("cv=none", "cv=fail").replacen("cv=pass", "cv=fail", 1),
        in_seal("a=rsa-sha256;", ""),
        in_seal("i=", "i=5"),
    ]
}

async fn verdict(authenticator: &MessageAuthenticator, message: &str) -> AuthenticationResults {
    authenticator.verify(message.as_bytes(), SpfOutcome::default()).await
}

/// Deliberate difference from the peers.
fn is_known_difference(problem: Option<&DkimVerificationError>) -> bool {
    // The peers accept a signature over a part of the body, the rest of which anyone could have written.
    problem == Some(&DkimVerificationError::BodyPartlySigned)
}

#[tokio::test]
#[ignore = "needs --system"]
async fn dkim_as_python3_dkim_and_opendkim_have_it() {
    let mut rng = StdRng::seed_from_u64(SEED);
    let (messages, zone) = signed(&mut rng);
    let messages: Vec<_> = messages.iter().map(|message| change(&mut rng, message)).collect();
    let authenticator = authenticator(&zone);
    let theirs = peer("verify", &json!({ "zone": zone, "messages": messages }));
    let (mut good, mut bad, mut parts) = (0, 0, 0);
    let mut differences = Vec::new();
    for (message, theirs) in messages.iter().zip(theirs.as_array().unwrap()) {
        let results = verdict(&authenticator, message).await;
        for (at, signature) in results.dkim.iter().enumerate() {
            if is_known_difference(signature.error.as_ref()) {
                parts += 1;
                continue;
            }
            let is_good = signature.result() == DkimResult::Pass;
            let by_opendkim = theirs["opendkim"].as_array().unwrap();
            let by_opendkim = by_opendkim.iter().any(|good| *good == *signature.signature_prefix);
            let by_dkimpy = theirs["dkimpy"][at].as_bool().unwrap();
            if by_dkimpy != is_good || by_opendkim != is_good {
                differences.push(format!(
                    "{:?}, python3-dkim {by_dkimpy}, opendkim {by_opendkim}\n{message}",
                    signature.error
                ));
            }
            *if is_good { &mut good } else { &mut bad } += 1;
        }
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n\n"));
    assert!(good > 100 && bad > 50 && parts > 2, "{good} {bad} {parts}");
}

/// Chains of one to four sets, sealed in turns by Mailrook and python3-dkim, some of them changed later.
#[tokio::test]
#[ignore = "needs --system"]
async fn arc_as_python3_dkim_has_it() {
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut messages: Vec<_> = (0..40).map(|_| message(&mut rng, "ours.test")).collect();
    let zone = with_our_keys(peer("sign", &json!([]))["zone"].take());
    for hop in 0..4 {
        let authenticator = authenticator(&zone);
        let mut asked = Vec::new();
        // A quarter of the messages stop at each hop.
        for message in messages.iter_mut().skip(hop * 10) {
            let results = verdict(&authenticator, message).await;
            let expected = if hop == 0 { ArcResult::None } else { ArcResult::Pass };
            assert_eq!(results.arc.result, expected, "{message}");
            assert_eq!(results.arc.sealers.len(), hop);
            if let Some(without) = authenticator.without_forged_results(message.as_bytes()) {
                *message = String::from_utf8(without).unwrap();
            }
            let fields = match hop % 2 {
                0 => signer().seal_arc(b"", message.as_bytes(), &results, "mx.example.net"),
                _ => Some(authenticator.results_header(&results)),
            };
            message.insert_str(0, std::str::from_utf8(&fields.unwrap()).unwrap());
            asked.push(json!({ "message": message, "by": "arc", "forms": [] }));
        }
        if hop % 2 == 1 {
            let mut answer = peer("sign", &json!(asked));
            let sealed: Vec<String> = serde_json::from_value(answer["messages"].take()).unwrap();
            messages.splice(hop * 10.., sealed);
        }
    }
    // Each message once unchanged, and once with each fault.
    let changed = messages.iter().flat_map(|message| chain_changes(message));
    messages = changed.collect();
    let theirs = peer("verify", &json!({ "zone": zone, "messages": messages }));
    let authenticator = authenticator(&zone);
    let mut passed = 0;
    let mut differences = Vec::new();
    for (message, theirs) in messages.iter().zip(theirs.as_array().unwrap()) {
        let ours = verdict(&authenticator, message).await.arc.result;
        let theirs = theirs["arc"].as_str().unwrap();
        if ours.name() != theirs {
            differences.push(format!("{ours:?}, python3-dkim {theirs}\n{message}"));
        }
        passed += usize::from(ours == ArcResult::Pass);
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n\n"));
    // Unchanged, moved, and with other letter case.
    assert_eq!(passed, 3 * 40);
}
