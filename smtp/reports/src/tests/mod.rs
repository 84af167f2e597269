//! Two front ends count over a day, and one sends the report the next night: once, wherever a front end crashes.

mod rig;

use std::{io::Write, process::Command, time::Duration};

use mailrook_dns::{
    DnsName,
    resolve::{LookupError, QueryType, RecordData},
};
use mailrook_routing::tlsrpt::{ReportedTlsPolicy, TlsResultType, TlsSessionResult};

use crate::{DmarcDisposition, PolicyOverride};
use rig::{DAY, Front, Rig, verdict};
use tokio::time::Instant;

/// Time well after the end of the day.
const LATER: Duration = Duration::from_secs(86_400 + 5 * 3_600);

#[tokio::test]
#[ignore = "needs --system"]
async fn what_two_front_ends_count_is_one_report() {
    let rig = Rig::new();
    let (one, other) = (rig.front(), rig.front());
    let seen = verdict("example.test", "mailto:reports@example.test");
    for front in [&one, &other, &one] {
        front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
        front.store().await;
    }
    let mut failed = seen.clone();
    failed.spf.client = "2001:db8::1".parse().unwrap();
    failed.dmarc.spf_aligned = false;
    let reason = Some(PolicyOverride::LocalPolicy);
    other.collector.add_message(&failed, DmarcDisposition::Quarantine, reason, DAY);
    other.store().await;

    // Not before all front ends have written their counts.
    assert_eq!(one.turn(Duration::from_secs(600)).await, 0);
    let (first, second) = tokio::join!(one.turn(LATER), other.turn(LATER));
    assert_eq!(first + second, 1);
    let mails = rig.mails().await;
    let [(to, mail)] = &mails[..] else { panic!("{mails:?}") };
    assert_eq!(to, "reports@example.test");
    assert!(
        mail.contains("Subject: Report Domain: example.test Submitter: mx.here.test Report-ID: <d")
    );
    assert!(mail.contains("mx.here.test!example.test!2524521600!2524607999!d"));
    let xml = rig::attachment(mail);
    // RFC 9990 §3.1.4, §3.5: one ID, of letters and digits.
    let (_, id) = xml.split_once("<report_id>").unwrap();
    let (id, _) = id.split_once("</report_id>").unwrap();
    assert!(id.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{id}");
    for place in [format!("Report-ID: <{id}>"), format!("!{id}.xml.gz")] {
        assert!(mail.contains(&place), "{place} in {mail:.1000}");
    }
    let count = |count| xml.matches(&format!("<count>{count}</count>")).count();
    assert_eq!((count(3), count(1)), (1, 1), "{xml}");
    for said in [
        "<source_ip>2001:db8:0:0:0:0:0:1</source_ip>",
        "<disposition>quarantine</disposition>",
        "<type>local_policy</type>",
        "<selector>s1</selector>",
        "<disposition>pass</disposition>",
        "<np>reject</np>",
        "<testing>n</testing>",
        "<discovery_method>treewalk</discovery_method>",
    ] {
        assert!(xml.contains(said), "{said} in {xml}");
    }
    check_schema(&xml);
    assert_eq!(rig.left().await, 0);
    assert_eq!(one.turn(LATER * 2).await, 0);
}

/// Validates a report against the schema of RFC 9990 appendix A.
fn check_schema(xml: &str) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(xml.as_bytes()).unwrap();
    let schema = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/dmarc.xsd");
    let checked = Command::new("xmllint")
        .args(["--noout", "--schema", schema])
        .arg(file.path())
        .output()
        .unwrap_or_else(|error| {
            panic!("xmllint: {error}; `apt-get install` the packages of tests/packages.txt")
        });
    let said = String::from_utf8_lossy(&checked.stderr);
    assert!(checked.status.success(), "{said}\n{xml}");
}

/// A sender crashes at its nth call of the store, before or after that is carried out, or while it queues the mail.
/// Another one takes over.
#[tokio::test]
async fn a_reporter_that_dies_anywhere_is_taken_over() {
    let mut calls = 0;
    loop {
        let mut lived = false;
        for carried_out in [false, true] {
            let rig = Rig::new();
            let (one, other) = (rig.dying_front(calls, carried_out), rig.front());
            let seen = verdict("example.test", "mailto:reports@example.test");
            other.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
            other.store().await;
            lived = one.try_turn(LATER).await == Ok(1);
            if !lived {
                // The lease of the crashed sender has not expired yet.
                other.turn(LATER + Duration::from_secs(1)).await;
                other.turn(LATER + Duration::from_secs(601)).await;
            }
            assert_eq!(rig.mails().await.len(), 1, "call {calls}, {carried_out}");
            assert_eq!(rig.left().await, 0, "call {calls}, {carried_out}");
        }
        if lived {
            break;
        }
        calls += 1;
    }
    // Finding, leasing, merging, and deleting in three steps.
    assert!(calls >= 6, "{calls}");
}

#[tokio::test]
async fn a_queued_report_whose_answer_was_lost_is_not_queued_again() {
    let rig = Rig::new();
    let (one, other) = (rig.front_that_loses_its_answer(), rig.front());
    let seen = verdict("example.test", "mailto:reports@example.test");
    other.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    other.store().await;
    assert_eq!(one.turn(LATER).await, 0);
    rig.heal();
    assert_eq!(rig.mails().await.len(), 1);
    // More is counted meanwhile: the text differs, the report's ID does not.
    other.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    other.store().await;
    other.turn(LATER + Duration::from_secs(601)).await;
    assert_eq!(rig.mails().await.len(), 1);
    assert_eq!(rig.left().await, 0);
}

#[tokio::test]
async fn strangers_get_reports_if_they_agree() {
    let rig = Rig::new();
    let front = rig.front();
    // A size is parsed and ignored (RFC 9989 §4.8).
    let wanted = "mailto:a@collects.test!10m,mailto:b@innocent.test,mailto:c@sub.example.test,mailto:d@moved.test!1,mailto:e@diverts.test";
    let seen = verdict("example.test", wanted);
    front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    front.collector.add_message(&verdict("silent.test", ""), DmarcDisposition::None, None, DAY);
    front.store().await;
    for (name, record) in [
        ("_dmarc.example.test", "v=DMARC1; p=reject"),
        ("example.test._report._dmarc.collects.test", "v=DMARC1"),
        // RFC 9990 §4: another address of the same domain, but no other domain's.
        ("example.test._report._dmarc.moved.test", "v=DMARC1; rua=mailto:new@moved.test"),
        ("example.test._report._dmarc.diverts.test", "v=DMARC1; rua=mailto:b@innocent.test"),
    ] {
        rig.dns.add(name, RecordData::Txt(record.as_bytes().into()));
    }
    assert_eq!(front.turn(LATER).await, 3);
    let mut to: Vec<String> = rig.mails().await.into_iter().map(|(to, _)| to).collect();
    to.sort();
    assert_eq!(to, ["a@collects.test", "c@sub.example.test", "new@moved.test"]);
}

#[tokio::test]
async fn a_dns_that_does_not_answer_holds_up_a_report_for_a_while() {
    let rig = Rig::new();
    let front = rig.front();
    let wanted = "mailto:a@collects.test,mailto:b@example.test";
    let seen = verdict("example.test", wanted);
    front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    front.store().await;
    let place = "example.test._report._dmarc.collects.test";
    rig.dns.fail(place, QueryType::Txt, LookupError::Timeout);
    let soon = LATER - Duration::from_secs(3_600);
    assert_eq!((front.turn(soon).await, rig.left().await), (0, 2));
    // In the end only the confirmed recipients get it.
    assert_eq!((front.turn(LATER).await, rig.left().await), (1, 0));
}

/// Anyone can cause counts for any number of domains.
#[tokio::test(start_paused = true)]
async fn domains_with_a_dead_dns_hold_up_no_others() {
    const DEAD: usize = 100;
    let rig = Rig::new();
    let front = rig.front();
    let wanted: Vec<_> = (0..8).map(|n| format!("mailto:a@{n}.dead.test")).collect();
    for n in 0..DEAD {
        let seen = verdict(&format!("a{n}.test"), &wanted.join(","));
        front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    }
    let seen = verdict("example.test", "mailto:b@example.test");
    front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    front.store().await;
    let begun = Instant::now();
    assert_eq!(front.turn(LATER - Duration::from_secs(3_600)).await, 1);
    let seconds = begun.elapsed().as_secs() as usize;
    assert!(seconds <= 2 * DEAD, "{seconds}");
}

#[tokio::test]
async fn an_address_in_any_script_gets_a_report() {
    let rig = Rig::new();
    let front = rig.front();
    let domain = DnsName::parse("example.test").unwrap();
    front.add_tls(&domain, session(&domain, None)).await;
    let record = b"v=TLSRPTv1; rua=mailto:%C3%BC@example.test";
    rig.dns.add("_smtp._tls.example.test", RecordData::Txt(record[..].into()));
    assert_eq!(front.turn(LATER).await, 1);
    assert!(rig.needs_utf8().await);
}

fn session(domain: &DnsName, failure: Option<TlsResultType>) -> TlsSessionResult {
    TlsSessionResult {
        policy: ReportedTlsPolicy::no_policy(domain.clone()),
        failure,
        sending_ip: Some("192.0.2.1".parse().unwrap()),
        mx: Some(DnsName::parse("mx.example.test").unwrap()),
        receiving_ip: None,
        reason: None,
    }
}

#[tokio::test]
async fn tls_results_are_mailed_and_posted() {
    let rig = Rig::new();
    let (one, other) = (rig.front(), rig.front());
    let domain = DnsName::parse("example.test").unwrap();
    let silent = DnsName::parse("silent.test").unwrap();
    for (front, failure) in
        [(&one, None), (&other, None), (&other, Some(TlsResultType::CertificateExpired))]
    {
        front.add_tls(&domain, session(&domain, failure)).await;
        front.add_tls(&silent, session(&silent, failure)).await;
    }
    let record = b"v=TLSRPTv1; rua=mailto:tls@example.test,mailto:inside@[10.0.0.5],https://collects.test/v1";
    rig.dns.add("_smtp._tls.example.test", RecordData::Txt(record[..].into()));
    assert_eq!(one.turn(LATER).await, 2);
    assert_eq!(rig.left().await, 0);
    let mails = rig.mails().await;
    let [(to, mail)] = &mails[..] else { panic!("{mails:?}") };
    assert_eq!(to, "tls@example.test");
    // Required by RFC 8460 §5.3.
    for field in [
        "TLS-Report-Domain: example.test\r\n",
        "TLS-Report-Submitter: mx.here.test\r\n",
        "Content-Type: multipart/report; report-type=\"tlsrpt\";",
        "Content-Type: application/tlsrpt+gzip\r\n",
    ] {
        assert!(mail.contains(field), "{field} in {mail:.2000}");
    }
    let text = rig::attachment(mail);
    let posted = rig.posted.lock().clone();
    assert_eq!(posted, [("https://collects.test/v1".to_owned(), text.clone())]);
    check_shape(&serde_json::from_str(&text).unwrap());
}

/// Checks members and value types by the example of RFC 8460 appendix B.
fn check_shape(report: &serde_json::Value) {
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    assert_eq!(text(&report["organization-name"]), "mx.here.test");
    assert_eq!(text(&report["date-range"]["start-datetime"]), "2049-12-31T00:00:00Z");
    assert_eq!(text(&report["date-range"]["end-datetime"]), "2049-12-31T23:59:59Z");
    assert_eq!(text(&report["contact-info"]), "postmaster@mx.here.test");
    assert!(text(&report["report-id"]).ends_with("@mx.here.test"));
    let policies = report["policies"].as_array().unwrap();
    let [policy] = &policies[..] else { panic!("{report}") };
    assert_eq!(text(&policy["policy"]["policy-type"]), "no-policy-found");
    assert_eq!(text(&policy["policy"]["policy-domain"]), "example.test");
    let summary = &policy["summary"];
    assert_eq!(summary["total-successful-session-count"], 2);
    assert_eq!(summary["total-failure-session-count"], 1);
    let details = &policy["failure-details"][0];
    assert_eq!(text(&details["result-type"]), "certificate-expired");
    assert_eq!(text(&details["sending-mta-ip"]), "192.0.2.1");
    assert_eq!(details["failed-session-count"], 1);
}

/// An attacker chooses the length of the names in forged mail.
#[tokio::test(start_paused = true)]
async fn much_is_stored_before_its_time() {
    let rig = Rig::new();
    let front = rig.front();
    let mut seen = verdict("example.test", "mailto:reports@example.test");
    let signature = seen.dkim.remove(0);
    for (messages, entries) in [(100, 0), (20_000, 2)] {
        for n in 0..messages {
            let mut signature = signature.clone();
            let by = signature.signer.as_mut().unwrap();
            by.selector = format!("{n}{}", "x".repeat(4_000)).into();
            seen.dkim = vec![signature];
            front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
        }
        let running = front.collector.run(std::future::pending());
        let minute = Duration::from_secs(60);
        assert!(tokio::time::timeout(minute, running).await.is_err());
        assert_eq!(rig.left().await, entries, "{messages}");
    }
}

#[tokio::test]
async fn what_cannot_be_stored_is_stored_later() {
    let rig = Rig::new();
    let front: Front = rig.front();
    let seen = verdict("example.test", "mailto:reports@example.test");
    front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    front.store.set_reachable(false);
    assert!(front.collector.flush(DAY).await.is_err());
    front.store.set_reachable(true);
    front.collector.add_message(&seen, DmarcDisposition::None, None, DAY);
    front.store().await;
    assert_eq!(front.turn(LATER).await, 1);
    let xml = rig::attachment(&rig.mails().await[0].1);
    assert!(xml.contains("<count>2</count>"), "{xml}");
}
