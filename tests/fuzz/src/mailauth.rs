//! Signatures, keys and policies from strangers: they are checked in bounded time, the results
//! cannot break a header, and our own signature is valid for any message.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{
        DnsAnswer, DnssecStatus, LookupError, LookupResult, MxRecord, QueryType, RecordData,
    },
};
use mailrook_filter::fuzzing::RecordedResults;
use mailrook_mailauth::{
    DkimAlgorithm, DkimKeyState, DkimResult, DomainDkimKeys, MessageAuthenticator, SpfOutcome,
    SpfResult, limits::FIELDS_MAX,
};
use mailrook_types::{Address, Domain, ReversePath, Timestamp};

use crate::Target;

pub(crate) const MAIL_AUTHENTICATION: Target = Target {
    name: "mail_authentication",
    run: mail_authentication,
    seeds: || {
        let signed = "v=spf1 a mx:b.test include:%{d2} exists:%{l1r+}.%{ir}.c.test ptr redirect=a.test\n\
            v=DKIM1; k=ed25519; p=11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n\
            v=DMARC1; p=reject; sp=none; adkim=s; rua=mailto:a@b.test\n\n\
            DKIM-Signature: v=1; a=ed25519-sha256; c=relaxed/simple; d=a.test; i=@b.a.test; s=s; l=3; x=99999999999; h=from:to; bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=; b=/gCr\r\n\
            From: Joe <joe@a.test>, g: x@c.test;\r\nAuthentication-Results: (x) mx.test; spf=pass\r\n\r\nHi.\r\n";
        let chain = "v=DKIM1; p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDwIRP/UC3SBsEmGqZ9ZJW3/DkMoGeLnQg1fWn7/zYtIxN2SnFCjxOCKG9v3b4jYfcTNh5ijSsq631uBItLa7od+v/RtdC2UzJ1lWT947qR+Rcac2gbto/NMqJ0fzfVjH4OuKhitdY9tf6mcwGjaNBcWToIMmPSPDdQPNUYckcQ2QIDAQAB\n\n\
            ARC-Seal: i=1; a=rsa-sha256; cv=none; d=a.test; s=s; b=AAAA\r\nARC-Message-Signature: i=1; a=rsa-sha256; d=a.test; s=s; h=from; bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=; b=AAAA\r\n\
            ARC-Authentication-Results: i=1; mx.test; spf=pass\r\nFrom: a@a.test\r\n\r\n";
        vec![signed.into(), chain.into()]
    },
    dictionary: &[
        b"v=spf1 ",
        b"include:",
        b"redirect=",
        b"exp=",
        b"%{p}",
        b"%{s1r-}",
        b"v=DKIM1;",
        b"v=DMARC1;",
        b"DKIM-Signature:",
        b"ARC-Seal: i=2;",
        b"cv=pass",
        b"h=from:from",
        b"l=0",
        b"x=1",
        b"c=simple",
        b"t=s",
        b"From: ",
        b"\r\n\t",
        b"\r\n\r\n",
        b"(",
    ],
    len_max: 4_000,
    rounds: 20_000,
};

pub(crate) const RECORDED_RESULTS: Target = Target {
    name: "recorded_results",
    run: recorded_results,
    seeds: || {
        vec![
            b"x\"; dkim=pass header.d=bank.test \\".to_vec(),
            b"Authentication-Results: mx.test; dmarc=pass header.from=bank.test ;\r\n".to_vec(),
            b"DKIM-Signature: v=1; a=rsa-sha256; d=b.test; s=s; h=from; bh=AAAA; b=/gCr\r\nFrom: a@b.test\r\n\r\n".to_vec(),
        ]
    },
    dictionary: &[b"; dkim=pass header.d=bank.test ", b" smtp.helo=", b"\\\"", b"\r\n\t"],
    len_max: 600,
    rounds: 20_000,
};

/// DNS resolver that answers every text query with one of these records.
struct Texts(Vec<Box<[u8]>>);

impl Resolve for Texts {
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
        let sum = name.as_str().bytes().map(usize::from).sum::<usize>();
        let data = match kind {
            QueryType::Txt => self.0.get(sum % self.0.len().max(1)).cloned().map(RecordData::Txt),
            QueryType::A => Some(RecordData::A(Ipv4Addr::new(192, 0, 2, 1))),
            QueryType::Ptr => Some(RecordData::Ptr(name.clone())),
            QueryType::Mx => {
                Some(RecordData::Mx(MxRecord { preference: 0, exchange: name.clone() }))
            }
            _ => None,
        };
        let security = DnssecStatus::Insecure;
        let answer = data.map(|data| {
            Arc::new(DnsAnswer {
                records: vec![data],
                canonical_name: name.clone(),
                security,
                ttl: Duration::ZERO,
            })
        });
        std::future::ready(answer.ok_or(LookupError::NoData { security })).boxed()
    }
}

static KEYS: LazyLock<DomainDkimKeys> = LazyLock::new(|| {
    let domain = Domain::parse("ours.test").expect("a domain");
    let mut keys = DomainDkimKeys::from_stored(&domain, None).expect("no keys");
    keys.create("s", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).expect("a key");
    keys
});

/// Checks a message: the input has lines of records up to an empty line, and then the message.
///
/// # Panics
/// If the results could break a header, a forged result stays, or our own signature is invalid.
pub fn mail_authentication(input: &[u8]) {
    let end = input.windows(2).position(|two| two == b"\n\n");
    let (records, message) = input.split_at(end.map_or(0, |at| at + 2));
    let records = records.split(|byte| *byte == b'\n').map(Box::from);
    block_on(judge(records.collect(), message));
}

async fn judge(records: Vec<Box<[u8]>>, message: &[u8]) {
    let authenticator = authenticator_with(records);
    let sender = Address::parse("strong-bad@mail.a.test").expect("an address");
    let client = IpAddr::from([192, 0, 2, 77]);
    let spf = authenticator.check_spf(client, "helo.test", &ReversePath::Address(sender)).await;
    let verdict = authenticator.verify(message, spf).await;
    let field = authenticator.results_header(&verdict);
    let lines = field.strip_suffix(b"\r\n").expect("a line end");
    for line in lines.split(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        assert!(line.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~')));
    }
    let without = authenticator.without_forged_results(message);
    let without = without.as_deref().unwrap_or(message);
    assert_eq!(authenticator.without_forged_results(without), None);
    let own = [&field, without].concat();
    let again = authenticator.without_forged_results(&own);
    // A message that begins with a folded line would continue our header field.
    let is_apart = !matches!(without.first(), Some(b' ' | b'\t'));
    assert!(!is_apart || again.as_deref() == Some(without));

    let fields = mailrook_mime::parse_header_fields(message).take(FIELDS_MAX).count();
    if is_apart && fields < FIELDS_MAX {
        assert_signature_passes(&KEYS, without).await;
    }
}

/// The input is a message and the reason of its SPF result. Neither changes the domain that is read
/// back from our `Authentication-Results`.
fn recorded_results(input: &[u8]) {
    // An uploaded message may have any text in that field.
    RecordedResults::parse(input);
    let authenticator = authenticator_with(Vec::new());
    let domain = DnsName::parse("a.test").ok();
    for (result, expected) in [(SpfResult::Pass, domain.clone()), (SpfResult::Fail, None)] {
        let spf = SpfOutcome {
            result,
            domain: domain.clone(),
            problem: Some(String::from_utf8_lossy(input).into()),
            ..SpfOutcome::default()
        };
        let verdict = block_on(authenticator.verify(input, spf));
        let recorded = RecordedResults::parse(&authenticator.results_header(&verdict));
        assert_eq!(recorded.responsible_domain(), expected, "{verdict:?}");
    }
}

/// Signs a message, and verifies it with the DNS record of the first key.
pub(crate) async fn assert_signature_passes(keys: &DomainDkimKeys, message: &[u8]) {
    let signer = keys.signer().expect("a key that can be read");
    let signature = signer.expect("an active key").sign(b"", message);
    let record = keys.keys()[0].record().expect("a key that can be read");
    let authenticator = authenticator_with(vec![record.into_bytes().into()]);
    let signed = [&signature, message].concat();
    let verdict = authenticator.verify(&signed, SpfOutcome::default()).await;
    assert_eq!(verdict.dkim[0].result(), DkimResult::Pass, "{verdict:?}");
}

fn authenticator_with(records: Vec<Box<[u8]>>) -> MessageAuthenticator {
    let host = DnsName::parse("mx.test").expect("a name");
    MessageAuthenticator::new(Arc::new(Texts(records)), host)
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without sockets");
    runtime.block_on(future)
}
