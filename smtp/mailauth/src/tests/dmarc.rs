//! DMARC from message to result: who counts as the author, and what attackers try.

use std::sync::Arc;

use mailrook_dns::{
    DnsName,
    resolve::{LookupError, QueryType, RecordData},
};
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Domain, Timestamp};

use crate::{
    AuthenticationResults, DkimAlgorithm, DkimKeyState, DkimVerificationError, DmarcPolicyAction,
    DmarcResult, DomainDkimKeys, MessageAuthenticator, SpfOutcome, SpfResult,
    limits::{AUTHORS_BYTES_MAX, AUTHORS_MAX, TREE_WALK_QUERIES_MAX},
};

fn zone() -> FakeResolver {
    let dns = FakeResolver::new();
    for (name, record) in [
        ("_dmarc.bank.test", "v=DMARC1; p=reject; sp=quarantine"),
        ("_dmarc.good.test", "v=DMARC1; p=reject"),
    ] {
        dns.add(name, RecordData::Txt(record.as_bytes().into()));
    }
    dns
}

/// Authenticates a message whose client is authorised by SPF for `sender`.
async fn verdict(
    dns: impl Into<Arc<FakeResolver>>,
    sender: &str,
    message: &str,
) -> AuthenticationResults {
    let name = |name| DnsName::parse(name).unwrap();
    let authenticator = MessageAuthenticator::new(dns.into(), name("mx.test"));
    let spf =
        SpfOutcome { result: SpfResult::Pass, domain: Some(name(sender)), ..SpfOutcome::default() };
    authenticator.verify(message.as_bytes(), spf).await
}

async fn judged(dns: FakeResolver, header: &str) -> (DmarcResult, DmarcPolicyAction) {
    let message = format!("{header}\r\n\r\n");
    let dmarc = verdict(dns, "good.test", &message).await.dmarc;
    (dmarc.result, dmarc.requested_policy)
}

#[tokio::test]
async fn the_author_who_fares_worst_counts() {
    let reject = (DmarcResult::Fail, DmarcPolicyAction::Reject);
    let crowd = "a@good.test, ".repeat(2 * AUTHORS_MAX);
    let long = "x".repeat(AUTHORS_BYTES_MAX);
    let fields = "From: a@good.test\r\n".repeat(AUTHORS_MAX);
    for (header, expected) in [
        ("From: a@good.test", (DmarcResult::Pass, DmarcPolicyAction::None)),
        ("From: a@none.test", (DmarcResult::None, DmarcPolicyAction::None)),
        ("From: a@bank.test", reject),
        ("From: a@x.bank.test", (DmarcResult::Fail, DmarcPolicyAction::Quarantine)),
        ("From: a@good.test, b@bank.test", reject),
        ("From: a@good.test\r\nfrom : b@bank.test", reject),
        // To readers, all of these look like the bank's.
        ("From: a@BANK.test.", reject),
        ("From: a@bank.test\u{a0}", reject),
        ("From: a@bank\u{3002}test\u{3002}", reject),
        // Two addresses in place of one: programs show different ones.
        ("From: a@good.test b@bank.test", reject),
        ("From: <a@good.test> <b@bank.test>", reject),
        (
            "From: b@bank.test <a@good.test> (b@bank.test)",
            (DmarcResult::Pass, DmarcPolicyAction::None),
        ),
        // Too many authors to check them all.
        (
            "From: a@b.test, a@c.test, a@d.test, a@e.test, a@bank.test",
            (DmarcResult::Fail, DmarcPolicyAction::Quarantine),
        ),
        (&format!("From: {crowd}a@bank.test"), (DmarcResult::Fail, DmarcPolicyAction::Quarantine)),
        (
            &format!("From: a@good.test, {long} <a@bank.test>"),
            (DmarcResult::Fail, DmarcPolicyAction::Quarantine),
        ),
        (&format!("{fields}From: a@bank.test"), (DmarcResult::Fail, DmarcPolicyAction::Quarantine)),
        ("From: a", (DmarcResult::PermError, DmarcPolicyAction::None)),
    ] {
        assert_eq!(judged(zone(), header).await, expected, "{header}");
    }
}

/// RFC 9989 §4.7 and §4.10.
#[tokio::test]
async fn the_names_above_say_what_holds() {
    let reject = (DmarcResult::Fail, DmarcPolicyAction::Reject);
    let pass = (DmarcResult::Pass, DmarcPolicyAction::None);
    for (sender, author, expected) in [
        // Only a name between the author's and the registered domain has a record.
        ("good.test", "x.dept.big.test", reject),
        ("bounces.dept.big.test", "x.dept.big.test", pass),
        ("big.test", "x.dept.big.test", reject),
        // A department that is an organisation of its own (`psd=n`), and a host of others' domains (`psd=y`).
        ("mail.bank.test", "bank.test", pass),
        ("own.bank.test", "bank.test", reject),
        ("x.own.bank.test", "bank.test", reject),
        ("mail.own.bank.test", "own.bank.test", pass),
        ("two.host.test", "one.host.test", reject),
        // Non-existent names have a policy of their own.
        ("good.test", "here.np.test", (DmarcResult::Fail, DmarcPolicyAction::Quarantine)),
        ("good.test", "gone.np.test", reject),
        ("good.test", "np.test", (DmarcResult::Fail, DmarcPolicyAction::None)),
        // Test mode is one step less strict for all mail, whatever `pct=` says.
        ("good.test", "try.test", (DmarcResult::Fail, DmarcPolicyAction::Quarantine)),
        // Several records count as none, and there is one above.
        ("good.test", "twice.bank.test", (DmarcResult::Fail, DmarcPolicyAction::Quarantine)),
    ] {
        let dns = zone();
        for (name, record) in [
            ("_dmarc.dept.big.test", "v=DMARC1; p=reject"),
            ("_dmarc.own.bank.test", "v=DMARC1; p=reject; psd=n"),
            ("_dmarc.host.test", "v=DMARC1; p=none; psd=y"),
            ("_dmarc.one.host.test", "v=DMARC1; p=reject"),
            ("_dmarc.np.test", "v=DMARC1; p=none; sp=quarantine; np=reject"),
            ("here.np.test", "it exists"),
            ("_dmarc.try.test", "v=DMARC1; p=reject; t=y; pct=100"),
            ("_dmarc.twice.bank.test", "v=DMARC1; p=none"),
            ("_dmarc.twice.bank.test", "v=DMARC1; p=reject"),
        ] {
            dns.add(name, RecordData::Txt(record.as_bytes().into()));
        }
        let message = format!("From: a@{author}\r\n\r\n");
        let dmarc = verdict(dns, sender, &message).await.dmarc;
        assert_eq!((dmarc.result, dmarc.requested_policy), expected, "{author} by {sender}");
    }
}

/// An attacker chooses the names.
#[tokio::test]
async fn the_walk_asks_no_more_than_it_must() {
    let long = |end: &str| format!("a.b.c.d.e.f.g.h.i.j.k.{end}");
    for (sender, authors, asked, wish) in [
        ("good.test", "a@good.test".to_owned(), 2, DmarcPolicyAction::None),
        ("bounces.good.test", "a@good.test".to_owned(), 3, DmarcPolicyAction::None),
        // A domain outside of the organisation cannot be aligned, and needs no query.
        (&*long("other.test"), "a@good.test".to_owned(), 2, DmarcPolicyAction::Reject),
        (&*long("good.test"), "a@good.test".to_owned(), 8, DmarcPolicyAction::None),
        (
            "good.test",
            ["a.test", "b.test", "c.test", "bank.test"]
                .map(|end| format!("a@{}", long(end)))
                .join(", "),
            TREE_WALK_QUERIES_MAX + TREE_WALK_QUERIES_MAX - 1,
            DmarcPolicyAction::Quarantine,
        ),
    ] {
        let dns = Arc::new(zone());
        let message = format!("From: {authors}\r\n\r\n");
        let dmarc = verdict(Arc::clone(&dns), sender, &message).await.dmarc;
        assert_eq!(dmarc.requested_policy, wish, "{authors} by {sender}");
        assert_eq!(dns.queries().len(), asked, "{authors} by {sender}: {:?}", dns.queries());
    }
}

/// A failed lookup may decide whether two domains belong to one organisation.
#[tokio::test]
async fn an_organisation_that_cannot_be_asked_for_is_not_guessed() {
    for (silent, expected) in [
        // The author's own name counts as one without a record: some servers never answer for names with an underscore.
        ("a.users.bank.test", (DmarcResult::Pass, DmarcPolicyAction::None)),
        ("users.bank.test", (DmarcResult::TempError, DmarcPolicyAction::Reject)),
    ] {
        let dns = zone();
        dns.fail(&format!("_dmarc.{silent}"), QueryType::Txt, LookupError::Timeout);
        let message = "From: a@bank.test\r\n\r\n";
        let dmarc = verdict(dns, "a.users.bank.test", message).await.dmarc;
        assert_eq!((dmarc.result, dmarc.requested_policy), expected, "{silent}");
    }
}

#[tokio::test]
async fn what_would_be_wished_is_known_though_a_name_is_silent() {
    for name in ["_dmarc.x.bank.test", "s._domainkey.x.bank.test"] {
        let dns = zone();
        dns.fail(name, QueryType::Txt, LookupError::Timeout);
        let header = format!(
            "DKIM-Signature: v=1; a=rsa-sha256; d=x.bank.test; s=s; h=from; bh={}=; b=AAAA\r\nFrom: a@x.bank.test",
            "A".repeat(43)
        );
        let quarantine = (DmarcResult::TempError, DmarcPolicyAction::Quarantine);
        assert_eq!(judged(dns, &header).await, quarantine, "{name}");
    }
}

/// Some servers never answer for names with an underscore.
#[tokio::test]
async fn whom_the_sender_vouches_for_need_not_come_again() {
    for (sender, wish) in
        [("mail.good.test", DmarcPolicyAction::None), ("good.test", DmarcPolicyAction::Reject)]
    {
        let dns = zone();
        dns.fail("_dmarc.mail.good.test", QueryType::Txt, LookupError::Timeout);
        let dmarc = verdict(dns, sender, "From: a@mail.good.test\r\n\r\n").await.dmarc;
        assert_eq!((dmarc.result, dmarc.requested_policy), (DmarcResult::TempError, wish));
    }
}

/// Otherwise the recipient of a signed newsletter could present it as mail from the director.
#[tokio::test]
async fn an_author_above_the_signed_one_is_not_signed() {
    let domain = Domain::parse("bank.test").unwrap();
    let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
    keys.create("s", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
    let message = "From: news@bank.test\r\n\r\nNews\r\n";
    let fields = keys.signer().unwrap().unwrap().sign(b"", message.as_bytes());
    let signed = String::from_utf8(fields).unwrap() + message;
    // Other signers do not rule out a second author.
    let loose = signed.replace("h=From:From:", "h=From:");
    let key = &keys.keys()[0];
    let (name, record) = (key.record_name(&domain), key.record().unwrap());
    for (message, problem) in [
        (signed.clone(), None),
        (format!("From: boss@bank.test\r\n{loose}"), Some(DkimVerificationError::FromNotSigned)),
    ] {
        let dns = zone();
        dns.add(&name, RecordData::Txt(record.as_bytes().into()));
        let results = verdict(dns, "good.test", &message).await;
        let is_good = results.dmarc.result == DmarcResult::Pass;
        assert_eq!(results.dkim[0].error, problem);
        assert_eq!(is_good, problem.is_none());
    }
}

#[tokio::test]
async fn a_signature_hides_nothing_of_what_is_said() {
    let dns = Arc::new(zone());
    let authenticator = MessageAuthenticator::new(dns, DnsName::parse("mx.test").unwrap());
    let message = b"DKIM-Signature: v=1; b=\"(\r\nFrom: a@bank.test\r\n\r\n";
    let results = authenticator.verify(message, SpfOutcome::default()).await;
    let field = authenticator.results_header(&results);
    let field = String::from_utf8(field).unwrap();
    assert!(!field.contains("\"\"") && field.contains("dmarc=fail"), "{field}");
    assert!(field.contains("policy.dmarc=reject"), "{field}");
}
