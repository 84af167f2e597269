//! SPF against Debian's python3-spf with random zones and clients.

use std::collections::HashMap;

use mailrook_dns::DnsName;
use mailrook_types::{Address, ReversePath};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Map, Value, json};

use super::{peer, resolver};
use crate::MessageAuthenticator;

const ZONES: usize = 60;
const ASKED_OF_EACH: usize = 10;
const SEED: u64 = 7_208;

const DOMAINS: [&str; 8] = [
    "a.test",
    "b.test",
    "c.test",
    "d.test",
    "mail.a.test",
    "mail.b.test",
    "_spf.c.test",
    "none.test",
];

const HOSTS: [&str; 6] =
    ["192.0.2.1", "192.0.2.77", "198.51.100.9", "203.0.113.200", "2001:db8::1", "2001:db8:0:1::7"];

fn pick<'a>(rng: &mut StdRng, from: &[&'a str]) -> &'a str {
    from.choose(rng).unwrap()
}

/// Random domain argument, sometimes with macros.
fn target(rng: &mut StdRng) -> String {
    match rng.random_range(0..8) {
        0 => "%{d}".to_owned(),
        1 => "%{o}".to_owned(),
        2 => format!("%{{l1r-}}.{}", pick(rng, &DOMAINS)),
        3 => "mail.%{d1r}.test".to_owned(),
        _ => pick(rng, &DOMAINS).to_owned(),
    }
}

fn term(rng: &mut StdRng) -> String {
    let qualifier = pick(rng, &["", "", "", "+", "-", "~", "?"]);
    let prefix = pick(rng, &["", "", "/24", "//64", "/16//32", "/0"]);
    let mechanism = match rng.random_range(0..19) {
        0 | 1 => format!("a{prefix}"),
        2 | 3 => format!("a:{}{prefix}", target(rng)),
        4 => format!("mx{prefix}"),
        5 => format!("mx:{}{prefix}", target(rng)),
        6 | 7 => format!("include:{}", target(rng)),
        8 => format!("exists:{}", target(rng)),
        9 => "ptr".to_owned(),
        10 => format!("ptr:{}", pick(rng, &DOMAINS)),
        11 | 12 => {
            format!("ip4:{}", pick(rng, &["192.0.2.0/24", "198.51.100.9", "203.0.113.128/25"]))
        }
        13 | 14 => format!("ip6:{}", pick(rng, &["2001:db8::/64", "2001:db8::/32", "::1"])),
        15 => return format!("redirect={}", target(rng)),
        16 => return pick(rng, &["exp=a.test", "x-y.z=%{s}", "unknown=1"]).to_owned(),
        17 => {
            pick(rng, &["a:", "ip4:1.2.3", "a/33", "all:x", "mx:test", "ipv4:192.0.2.1", "exists"])
                .to_owned()
        }
        _ => "all".to_owned(),
    };
    format!("{qualifier}{mechanism}")
}

fn record(rng: &mut StdRng, domain: &str) -> String {
    let mut terms = vec!["v=spf1".to_owned()];
    // Only a few records exceed the limits.
    let count = if rng.random_ratio(1, 8) { 14 } else { 4 };
    terms.extend((0..rng.random_range(0..count)).map(|_| term(rng)));
    // Python3-spf rejects records that include themselves before it checks the client. RFC 7208 has no such rule.
    let own = ["%{d}", "%{o}", domain].map(|own| format!("include:{own}"));
    terms.retain(|term| !own.iter().any(|own| term.ends_with(own)));
    if rng.random_bool(0.6) {
        terms.push(pick(rng, &["-all", "~all", "?all"]).to_owned());
    }
    terms.join(" ")
}

fn zone(rng: &mut StdRng) -> Value {
    let mut zone: HashMap<String, Map<String, Value>> = HashMap::new();
    for domain in &DOMAINS[..7] {
        let kinds = zone.entry((*domain).to_owned()).or_default();
        let texts = match rng.random_range(0..20) {
            0 => Value::Null,
            1 => json!([record(rng, domain), record(rng, domain)]),
            2 => json!(["something else"]),
            _ => json!(["something else", record(rng, domain)]),
        };
        kinds.insert("TXT".to_owned(), texts);
        for (kind, hosts) in [("A", &HOSTS[..4]), ("AAAA", &HOSTS[4..])] {
            let addresses = match rng.random_range(0..12) {
                0 => Value::Null,
                1..=3 => continue,
                _ => json!([pick(rng, hosts)]),
            };
            kinds.insert(kind.to_owned(), addresses);
        }
        if rng.random_bool(0.6) {
            let hosts =
                [[json!(10), json!(pick(rng, &DOMAINS))], [json!(20), json!("mail.a.test")]];
            kinds.insert("MX".to_owned(), json!(hosts));
        }
    }
    for host in HOSTS {
        let client = host.parse().unwrap();
        let below = if host.contains(':') { "ip6.arpa" } else { "in-addr.arpa" };
        let name = mailrook_dns::dns_list::reverse_query_name(client, below);
        let names = json!([pick(rng, &DOMAINS)]);
        zone.entry(name).or_default().insert("PTR".to_owned(), names);
    }
    json!(zone)
}

/// Deliberate difference: a client name without an address, or whose lookup fails, is skipped (RFC 7208 §5.5).
/// Python3-spf stops there, or counts it against the domain, which has no say in how clients are named.
fn is_known_difference(zone: &Value, theirs: &str) -> bool {
    let has_ptr = |kinds: &Value| kinds["TXT"].to_string().contains("ptr");
    theirs.ends_with("error") && zone.as_object().unwrap().values().any(has_ptr)
}

#[tokio::test]
#[ignore = "needs --system"]
async fn spf_as_python3_spf_has_it() {
    let mut rng = StdRng::seed_from_u64(SEED);
    let (mut known, mut differences) = (0, Vec::new());
    let mut results: HashMap<String, usize> = HashMap::new();
    let questions: Vec<Value> = (0..ZONES)
        .map(|_| {
            let zone = zone(&mut rng);
            let asked = (0..ASKED_OF_EACH).map(|_| {
                let local = pick(&mut rng, &["mail", "strong-bad", "x.y"]);
                json!({
                    "client": pick(&mut rng, &HOSTS),
                    "sender": format!("{local}@{}", pick(&mut rng, &DOMAINS[..4])),
                    "helo": pick(&mut rng, &DOMAINS),
                })
            });
            json!({ "zone": zone, "asked": asked.collect::<Vec<_>>() })
        })
        .collect();
    let theirs = peer("spf", &json!(questions));
    for (question, theirs) in questions.iter().zip(theirs.as_array().unwrap()) {
        let host = DnsName::parse("mx.example.net").unwrap();
        let dns = std::sync::Arc::new(resolver(&question["zone"]));
        let authenticator = MessageAuthenticator::new(dns, host);
        let asked = question["asked"].as_array().unwrap();
        for (asked, theirs) in asked.iter().zip(theirs.as_array().unwrap()) {
            let text = |name: &str| asked[name].as_str().unwrap();
            let sender = ReversePath::Address(Address::parse(text("sender")).unwrap());
            let client = text("client").parse().unwrap();
            let ours = authenticator.check_spf(client, text("helo"), &sender).await;
            let (result, theirs) = (ours.result.name(), theirs.as_str().unwrap());
            *results.entry(result.to_owned()).or_default() += 1;
            known += usize::from(result != theirs);
            if result != theirs && !is_known_difference(&question["zone"], theirs) {
                differences.push(format!(
                    "{asked}: {result} {:?}, python3-spf {theirs}\n{}",
                    ours.problem, question["zone"]
                ));
            }
        }
    }
    assert_eq!(results.len(), 7, "not all results came up: {results:?}");
    assert!(known < 15, "{known}");
    let first: Vec<_> = differences.iter().take(5).cloned().collect();
    assert!(
        differences.is_empty(),
        "{} differ of {results:?}\n{}",
        differences.len(),
        first.join("\n\n")
    );
}
