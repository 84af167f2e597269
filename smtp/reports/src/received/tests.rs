//! Received reports: parsing, limits, the archive and the mailbox reader.

use std::{io::Write, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, write::DeflateEncoder};
use mailrook_shared_state::table_ids::{RECEIVED_REPORTS, REPORT_CURSORS};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, DirectoryCalls, Mailstore, PreparedMessage, SharedTables,
    meta::{MetaCommand, NewAccount, meta_command},
    shard::{MailboxRef, SharedTableOp},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain, Flags, MailboxName, Timestamp};
use tokio::time::Instant;

use super::{archive::ENTRY_BYTES_MAX, *};

fn record(source: &str, count: u32, dkim: &str) -> String {
    format!(
        "<record><row><source_ip>{source}</source_ip><count>{count}</count><policy_evaluated>\
         <disposition>none</disposition><dkim>{dkim}</dkim><spf>fail</spf></policy_evaluated></row>\
         <identifiers><header_from>example.test</header_from></identifiers><auth_results><spf>\
         <domain>other.test</domain><result>pass</result></spf></auth_results></record>"
    )
}

fn feedback(id: &str, begin: i64, records: &str) -> String {
    format!(
        "<?xml version=\"1.0\"?>\n<feedback><report_metadata><org_name>A &amp; B</org_name>\
         <email>dmarc@reporter.test</email><report_id>{id}</report_id><date_range>\
         <begin>{begin}</begin><end>{begin}</end></date_range></report_metadata><policy_published>\
         <domain>example.test</domain><p>none</p></policy_published>{records}</feedback>"
    )
}

fn sample() -> String {
    feedback(
        "1",
        1_790_000_000,
        &(record("192.0.2.1", 3, "pass") + &record("2001:db8::1", 2, "fail")),
    )
}

fn recent(id: &str) -> String {
    feedback(id, Timestamp::now().as_secs() / 86_400 * 86_400, &record("192.0.2.1", 3, "pass"))
}

fn gzip(content: impl AsRef<[u8]>) -> Vec<u8> {
    crate::gzip::compress(Vec::new(), content.as_ref())
}

fn zip(files: &[&[u8]]) -> Vec<u8> {
    let mut output = Vec::new();
    let mut archive = rawzip::ZipArchiveWriter::new(&mut output);
    for content in files {
        let file = archive.new_file("report.xml");
        let file = file.compression_method(rawzip::CompressionMethod::DEFLATE);
        let (mut entry, config) = file.start().unwrap();
        let mut writer = config.wrap(DeflateEncoder::new(&mut entry, Compression::fast()));
        writer.write_all(content).unwrap();
        let (encoder, descriptor) = writer.finish().unwrap();
        encoder.finish().unwrap();
        entry.finish(descriptor).unwrap();
    }
    archive.finish().unwrap();
    output
}

fn mail(subject: &str, media_type: &str, content: &[u8]) -> String {
    let encoded = STANDARD.encode(content);
    format!(
        "From: <dmarc@reporter.test>\r\nSubject: {subject}\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
         --b\r\nContent-Type: text/html\r\n\r\n<p>A report is attached.\r\n\
         --b\r\nContent-Type: {media_type}\r\nContent-Transfer-Encoding: base64\r\n\r\n{encoded}\r\n--b--\r\n"
    )
}

fn read_one(input: impl AsRef<[u8]>) -> Result<ReceivedReport, ReportError> {
    let mut reports = read_reports(input.as_ref());
    assert_eq!(reports.len(), 1, "{reports:?}");
    reports.remove(0)
}

fn rows(rows: &ReportRows) -> Vec<(ReportedResult, u64)> {
    rows.iter().map(|(result, count)| (result.clone(), count)).collect()
}

fn dmarc(source: &str, dkim: bool) -> ReportedResult {
    ReportedResult::Dmarc {
        source: source.parse().ok(),
        spf: false,
        dkim,
        disposition: ReportedDisposition::None,
    }
}

#[test]
fn dmarc_report_yields_aligned_results_by_source() {
    let report = read_one(sample()).unwrap();
    assert_eq!((report.domain.as_str(), &*report.reporter), ("example.test", "A & B"));
    assert_eq!(report.begin, Timestamp::from_secs(1_790_000_000));
    assert_eq!(
        rows(&report.rows),
        [(dmarc("192.0.2.1", true), 3), (dmarc("2001:db8::1", false), 2)]
    );
}

#[test]
fn packaging_and_spelling_do_not_change_a_report() {
    let xml = sample();
    let body = xml.split_once('\n').unwrap().1;
    let utf16 = format!("\u{feff}{xml}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (head, tail) = xml.split_at(100);
    let packed = [
        utf16,
        gzip(&xml),
        [gzip(&xml), b"\r\n".to_vec()].concat(),
        [gzip(head), gzip(tail)].concat(),
        gzip(gzip(&xml)),
        zip(&[b"\0\x05\x16\x07 resource fork", xml.as_bytes()]),
        mail("x", "application/zip", &gzip(&xml)).into(),
        mail("x", "text/plain", xml.as_bytes()).replace("\r\n", "\n").into(),
    ];
    let spelled = [
        format!("\u{feff}\r\n{xml}\0\0"),
        format!("<xs:schema xmlns:xs=\"urn:x\">{body}"),
        body.replace('<', "<d:").replace("<d:/", "</d:"),
        xml.replace("<feedback>", "<feedback xmlns=\"urn:ietf:params:xml:ns:dmarc-2.0\">"),
        xml.replace("pass", "Pass").replace("source_ip", "SOURCE_IP"),
        xml.replace(">example.test<", ">\n Example.TEST. <"),
        xml.replace("<domain>example.test</domain>", "<domain/>"),
        xml.replace("dmarc@reporter.test", "<dmarc@reporter.test>"),
        xml.replace("&amp;", "&"),
        xml.replace("A &amp; B", "<![CDATA[A &]]>&#x20;B"),
        xml.replace("192.0.2.1", "::ffff:192.0.2.1").replace("<spf>fail</spf>", ""),
        xml.replace("</feedback>", "<record><row><source_ip/><count/></row></record></feedback>"),
    ];
    let expected = read_one(&xml).unwrap();
    for input in packed.into_iter().chain(spelled.map(String::into_bytes)) {
        assert_eq!(read_one(&input).as_ref(), Ok(&expected), "{}", String::from_utf8_lossy(&input));
    }
    let unnamed = read_one(xml.replace("A &amp; B", "")).unwrap();
    assert_eq!(unnamed.reporter, "reporter.test");
}

#[test]
fn unreadable_reports_name_their_cause() {
    let xml = sample();
    let packed = gzip(&xml);
    let deep = format!("<feedback>{}", "<a>".repeat(100));
    let bomb = gzip(vec![b' '; 1 << 20]).repeat(33);
    let cases: [(Vec<u8>, &str); 12] = [
        (xml.replace("&amp;", "<").into(), "a lone \"<\""),
        (gzip("unused"), "no report found"),
        (b"<html></html>".to_vec(), "no report found"),
        (packed[..packed.len() / 2].to_vec(), "invalid gzip"),
        (zip(&[xml.as_bytes()])[..200].to_vec(), "invalid zip"),
        (xml.replace("</feedback>", "").into(), "ends before </feedback>"),
        (xml.replace("</policy_published>", "").into(), "misplaced or not closed"),
        (xml.replace("<count>3", "<count>-3").into(), "invalid count: \"-3\""),
        (xml.replace("date_range", "dates").into(), "has no date_range"),
        (deep.into(), "32 levels"),
        (bomb, "32 MiB when decompressed"),
        ((0..6).fold(xml.clone().into_bytes(), |inner, _| gzip(inner)), "nested archives"),
    ];
    for (input, cause) in cases {
        let error = read_one(input).unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
    let mixed = read_reports(&zip(&[b"<feedback>", xml.as_bytes()]));
    assert!(matches!(mixed[..], [Err(_), Ok(_)]), "{mixed:?}");
}

#[test]
fn zip_entries_share_one_size_limit() {
    let blanks = vec![b'\0'; 17 << 20];
    let error = read_one(zip(&[&blanks, &blanks])).unwrap_err();
    assert_eq!(error, ReportError::TooLarge(32, "MiB when decompressed"));
}

#[test]
fn declared_entities_are_not_expanded() {
    let doctype = "<!DOCTYPE feedback [<!ENTITY a \"aaaa\"><!ENTITY b \"&a;&a;\">]><feedback>";
    let xml = sample().replace("<feedback>", doctype).replace("A &amp; B", "&b;");
    assert_eq!(read_one(xml).unwrap().reporter, "&b;");
}

#[test]
fn tls_report_is_split_by_policy_domain() {
    let json = r#"{"Organization-Name": "Sender", "report-id": "7_idx1_b.test", "date-range": {"start-datetime": "1970-01-01T23:00:00-01:00"},
      "policies": [
        {"policy": {"policy-type": "STS", "policy-domain": "A.test.", "policy-string": "mx: MX.a.test"},
         "summary": {"total-successful-session-count": "5"},
         "failure-details": [{"result-type": "certificate-expired", "receiving-mx-hostname": "mx.a.test.", "failed-session-count": 2.0}]},
        {"policy": {"policy-type": "no-policy-found"}, "failure-details": null,
         "summary": {"total-successful-session-count": 1, "total-failure-session-count": 0}}]}"#;
    let reports = read_reports(&gzip(format!("\u{feff}{json}\0")));
    let [Ok(first), Ok(second)] = &reports[..] else {
        panic!("{reports:?}");
    };
    assert_eq!((first.domain.as_str(), second.domain.as_str()), ("a.test", "b.test"));
    assert_eq!((&*first.reporter, first.begin.as_secs()), ("Sender", 86_400));
    let mx = || Some("mx.a.test".to_owned());
    let policy = ReportedTlsPolicy::Sts;
    let sessions = |succeeded| ReportedResult::TlsSessions { policy, mx: mx(), succeeded };
    let result = Some("certificate-expired".to_owned());
    let failure = ReportedResult::TlsFailure { mx: mx(), result };
    assert_eq!(rows(&first.rows), [(sessions(false), 2), (sessions(true), 5), (failure, 2)]);
    assert!(matches!(read_one(&json[..200]), Err(ReportError::Malformed("JSON", _))));
}

async fn archive() -> (MemoryCluster, ReportArchive) {
    let cluster = MemoryCluster::new();
    let domain = Domain::parse("example.test").unwrap();
    cluster.command(MetaCommand::AddDomain(domain)).await.unwrap();
    let archive =
        ReportArchive { directory: Arc::new(cluster.clone()), tables: Arc::new(cluster.clone()) };
    (cluster, archive)
}

async fn archived(archive: &ReportArchive, day: Timestamp) -> Vec<ArchivedReport> {
    let mut all = Vec::new();
    let add = |_: &_, reports: Vec<ArchivedReport>| all.extend(reports);
    archive.visit_reports(ReportKind::Dmarc, &[day], None, add).await.unwrap();
    all
}

#[tokio::test]
async fn archive_counts_recent_reports_about_local_domains_once() {
    let (cluster, archive) = archive().await;
    let report = read_one(recent("1")).unwrap();
    let now = report.begin;
    let about =
        |domain| ReceivedReport { domain: Domain::parse(domain).unwrap(), ..report.clone() };
    let in_days = |days: i64| ReceivedReport {
        begin: Timestamp::from_secs(now.as_secs() + days * 86_400),
        ..report.clone()
    };
    assert_eq!(archive.add(&report, now).await.unwrap(), ArchiveOutcome::Added);
    assert_eq!(archive.add(&report, now).await.unwrap(), ArchiveOutcome::Duplicate);
    let subdomain = about("shop.example.test");
    assert_eq!(archive.add(&subdomain, now).await.unwrap(), ArchiveOutcome::Added);
    for refused in [about("notexample.test"), in_days(2), in_days(-181)] {
        let outcome = archive.add(&refused, now).await.unwrap();
        assert!(matches!(outcome, ArchiveOutcome::Refused(_)), "{refused:?}");
    }
    assert_eq!(archived(&archive, now).await.len(), 2);
    assert_eq!(cluster.scan(RECEIVED_REPORTS, Vec::new(), 9).await.unwrap().len(), 1);
    cluster.advance_log_time(Duration::from_secs(182 * 86_400));
    assert_eq!(archived(&archive, now).await, []);
}

#[tokio::test]
async fn flood_of_rows_keeps_totals_failures_and_small_reports() {
    let (cluster, archive) = archive().await;
    let small = read_one(recent("small")).unwrap();
    let now = small.begin;
    archive.add(&small, now).await.unwrap();
    let failing = dmarc("203.0.113.9", false);
    for id in 0..3 {
        let mut large =
            ReceivedReport { id: id.to_string(), rows: ReportRows::default(), ..small.clone() };
        (0..5_000).for_each(|host| large.rows.add(dmarc(&format!("2001:db8::{host:x}"), true), 2));
        large.rows.add(failing.clone(), 1);
        assert_eq!(archive.add(&large, now).await.unwrap(), ArchiveOutcome::Added);
    }
    let entries = cluster.scan(RECEIVED_REPORTS, Vec::new(), 9).await.unwrap();
    assert!(entries[0].1.len() <= ENTRY_BYTES_MAX);
    let reports = archived(&archive, now).await;
    assert_eq!((reports.len(), &reports[0].rows), (4, &small.rows));
    for large in &reports[1..] {
        assert_eq!(large.rows.iter().map(|(_, count)| count).sum::<u64>(), 10_001);
        assert!(rows(&large.rows).contains(&(failing.clone(), 1)));
    }
}

#[tokio::test]
async fn number_of_reports_per_day_is_limited() {
    let (_, archive) = archive().await;
    let mut report = read_one(recent("")).unwrap();
    for id in 0..=500 {
        report.id = id.to_string();
        let outcome = archive.add(&report, report.begin).await.unwrap();
        assert_eq!(outcome == ArchiveOutcome::Added, id < 500, "{outcome:?}");
    }
}

async fn append(store: &dyn Mailstore, account: AccountId, mailbox: &str, raw: &str) {
    let message = Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap());
    let request = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
        messages: vec![(message, Flags::default(), Timestamp::now())],
    };
    let mut sequence = store.open_operation_sequence().await.unwrap();
    store.append(&mut sequence, account, request).await.unwrap().unwrap();
}

async fn add_postmaster(cluster: &MemoryCluster) -> AccountId {
    let new = NewAccount {
        address: Address::parse("postmaster@example.test").unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    let record = cluster.write(meta_command::add_account(new)).await.unwrap().unwrap();
    cluster.create_account(&record).unwrap();
    record.id
}

#[tokio::test]
async fn message_with_a_flood_of_reports_is_rejected() {
    let (cluster, archive) = archive().await;
    let account = add_postmaster(&cluster).await;
    let flood: String = (0..51).map(|id| recent(&id.to_string())).collect();
    let raw = mail("DMARC", "application/gzip", &gzip(flood));
    append(&cluster, account, "INBOX", &raw).await;
    let reader = ReportMailboxReader { mailstore: Arc::new(cluster), archive: archive.clone() };
    let deadline = Instant::now() + Duration::from_secs(600);
    assert!(reader.read_new_mail(account, deadline).await.unwrap());
    let now = Timestamp::now();
    assert_eq!(archived(&archive, now).await, []);
    let unreadable = archive.unreadable(now).await.unwrap().named;
    assert!(unreadable[0].cause.contains("more than 50 reports"));
}

#[tokio::test]
async fn reader_counts_report_mail_once_and_changes_nothing() {
    let (cluster, archive) = archive().await;
    let (account, now) = (add_postmaster(&cluster).await, Timestamp::now());
    let store: Arc<dyn Mailstore> = Arc::new(cluster.clone());
    let declared = "Report Domain: example.test";
    let report = |subject, id| mail(subject, "application/gzip", &gzip(recent(id)));
    let bounce = format!(
        "From: <mailer-daemon@example.test>\r\nSubject: Undeliverable: {declared}\r\nContent-Type: multipart/report; \
         boundary=r\r\n\r\n--r\r\n\r\nNo.\r\n--r\r\nContent-Type: message/rfc822\r\n\r\n{}\r\n--r--\r\n",
        report(declared, "bounced")
    );
    for (mailbox, raw) in [
        ("INBOX", report(declared, "1")),
        ("INBOX", report("Your DMARC statistics", "2")),
        ("INBOX", mail(declared, "application/gzip", &gzip("unused"))),
        ("INBOX", mail("DMARC slides", "application/zip", &zip(&[b"private"]))),
        ("INBOX", report("Invoice", "private")),
        ("INBOX", bounce),
        ("Junk", report(declared, "3")),
        ("Trash", report(declared, "1")),
        ("Sent", report(declared, "sent")),
    ] {
        append(&*store, account, mailbox, &raw).await;
    }
    let before = store.mailboxes(account).await.unwrap();
    let reader = ReportMailboxReader { mailstore: Arc::clone(&store), archive: archive.clone() };
    for _ in 0..2 {
        // A deadline that has passed allows one message per call.
        let mut calls = 0;
        while !reader.read_new_mail(account, Instant::now()).await.unwrap() {
            calls += 1;
            assert!(calls <= 8);
        }
        assert_eq!(calls, 8);
        assert_eq!(archived(&archive, now).await.len(), 3);
        let unreadable = archive.unreadable(now).await.unwrap().named;
        assert_eq!(unreadable.len(), 1, "{unreadable:?}");
        assert_eq!(
            (&*unreadable[0].from, &*unreadable[0].subject),
            ("dmarc@reporter.test", declared)
        );
        // As if the leader had failed before it stored any cursor.
        let cursor = (REPORT_CURSORS, account.0.to_be_bytes().to_vec(), SharedTableOp::Delete);
        cluster.update(vec![cursor]).await.unwrap();
    }
    assert_eq!(store.mailboxes(account).await.unwrap(), before);
}
