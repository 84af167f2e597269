//! Measures signing and verifying a message of 4 KiB, with all DNS answers at hand: `cargo run --release --example
//! speed`.

#![expect(clippy::print_stdout, reason = "figures for people")]

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{DnsAnswer, DnssecStatus, LookupError, LookupResult, QueryType, RecordData},
};
use mailrook_mailauth::{
    DkimAlgorithm, DkimKeyState, DkimResult, DomainDkimKeys, MessageAuthenticator, SpfOutcome,
};
use mailrook_types::{Address, Domain, ReversePath, Timestamp};

const ROUNDS: usize = 2_000;

struct Known(Vec<(DnsName, String)>);

impl Resolve for Known {
    fn lookup<'a>(&'a self, name: &'a DnsName, _: QueryType) -> BoxFuture<'a, LookupResult> {
        let security = DnssecStatus::Insecure;
        let found = self.0.iter().find(|(known, _)| known == name);
        let answer = found.map(|(_, text)| {
            Arc::new(DnsAnswer {
                records: vec![RecordData::Txt(text.as_bytes().into())],
                canonical_name: name.clone(),
                security,
                ttl: Duration::from_secs(300),
            })
        });
        std::future::ready(answer.ok_or(LookupError::NxDomain { security })).boxed()
    }
}

/// Median time of a call: on a busy machine some rounds take long.
fn median(mut call: impl FnMut()) -> Duration {
    let mut rounds: Vec<_> = (0..ROUNDS)
        .map(|_| {
            let start = Instant::now();
            call();
            start.elapsed()
        })
        .collect();
    rounds.sort_unstable();
    rounds[ROUNDS / 2]
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let domain = Domain::parse("example.org")?;
    let text = "It is a truth universally acknowledged, that a single man in possession of a good fortune\r\n";
    let header = "From: alice@example.org\r\nTo: bob@example.net\r\nSubject: Hello\r\nDate: Fri, 11 Jul 2003 21:00:37 -0700\r\nMessage-ID: <1@example.org>\r\n\r\n";
    let message = format!("{header}{}", text.repeat(4_096 / text.len()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    for algorithm in [DkimAlgorithm::Rsa, DkimAlgorithm::Ed25519] {
        let mut keys = DomainDkimKeys::from_stored(&domain, None)?;
        keys.create("s", algorithm, DkimKeyState::Active, Timestamp::now())?;
        let signer = keys.signer()?.ok_or("no active key")?;
        let mut signature = Vec::new();
        let signing = median(|| signature = signer.sign(b"", message.as_bytes()));

        let records = [
            ("example.org", "v=spf1 ip4:192.0.2.0/24 -all".to_owned()),
            ("_dmarc.example.org", "v=DMARC1; p=reject".to_owned()),
            ("s._domainkey.example.org", keys.keys()[0].record()?),
        ];
        let records = records.map(|(name, text)| DnsName::parse(name).map(|name| (name, text)));
        let known = Known(records.into_iter().collect::<Result<_, _>>()?);
        let authenticator =
            MessageAuthenticator::new(Arc::new(known), DnsName::parse("mx.example.net")?);
        let sender = ReversePath::Address(Address::parse("alice@example.org")?);
        let signed = [&signature, message.as_bytes()].concat();
        let judging = median(|| {
            let results = runtime.block_on(async {
                let client = [192, 0, 2, 1].into();
                let spf: SpfOutcome =
                    authenticator.check_spf(client, "mx.example.org", &sender).await;
                authenticator.verify(&signed, spf).await
            });
            assert_eq!(results.dkim[0].result(), DkimResult::Pass);
        });
        println!(
            "{algorithm:?}: {signing:?} to sign, {judging:?} to judge (SPF, DKIM, DMARC, ARC)"
        );
    }
    Ok(())
}
