//! Backups in a bucket of an S3 server that others wrote (SeaweedFS), and in one that fails.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use crate::support::{DAY_MS, Site, State, seaweedfs::SeaweedFs};
use mailrook_backup::{
    ArchivedEntry, BackupError, BackupTarget, BackupWriter, BucketTarget, Retention, VerifyDepth,
};
use zeroize::Zeroizing;

fn bucket(endpoint: &str, key: &str, secret: &str) -> BucketTarget {
    let BackupTarget::Bucket(mut target) = "s3://mail/cluster/one".parse().unwrap() else {
        panic!("it is a bucket");
    };
    target.endpoint = Some(endpoint.to_owned());
    target.credentials = Some((key.to_owned(), Zeroizing::new(secret.to_owned())));
    target.retry_for = Duration::from_secs(1);
    target
}

fn site(target: BucketTarget) -> Site {
    Site::at(tempfile::tempdir().unwrap(), BackupTarget::Bucket(target))
}

fn entry(index: u64) -> ArchivedEntry {
    ArchivedEntry { index, term: 1, time_ms: index as i64, command: vec![7; 100].into() }
}

/// One server for all, as it takes seconds to start.
#[test]
#[ignore = "needs --long"]
fn a_real_store_keeps_backups() {
    let server = SeaweedFs::start();
    let good = bucket(&server.endpoint, SeaweedFs::KEY, SeaweedFs::SECRET);
    let site = site(good.clone());
    let refused = |target: BucketTarget, part: &str| {
        let target = BackupTarget::Bucket(target);
        let error = BackupWriter::create(&target, &[site.identity.recipient()], &site.secrets);
        let error = error.err().unwrap().to_string();
        assert!(error.contains(part), "{error}");
    };
    let mut other = good.clone();
    other.bucket = "other".to_owned();
    refused(other, "no such bucket");
    refused(bucket(&server.endpoint, "nobody", "secret"), "access key");
    refused(bucket(&server.endpoint, SeaweedFs::KEY, "wrong"), "access key");
    let mut without_key = good;
    without_key.credentials = None;
    refused(without_key, "AWS_ACCESS_KEY_ID");

    let writer = site.create();
    let mut state = State::random(1, 5_000);
    let first = site.back_up(&writer, &[(1, &state)], DAY_MS);
    let before = state.clone();
    state.change(2, 50);
    let second = site.back_up(&site.open().unwrap(), &[(1, &state)], 2 * DAY_MS);
    let reader = site.reader();
    assert!(State::read(&reader, &first, 1) == before);
    assert!(State::read(&reader, &second, 1) == state);

    // More files than a page of the store's lists has.
    let entries: Vec<ArchivedEntry> = (1..=1_100).map(entry).collect();
    thread::scope(|scope| {
        for part in entries.chunks(138) {
            let writer = &writer;
            scope.spawn(move || {
                for entry in part {
                    writer.archive(1, std::slice::from_ref(entry)).unwrap();
                }
            });
        }
    });
    let archived = site.open().unwrap().archived_to(1).unwrap();
    assert_eq!(archived.unwrap().index, 1_100);
    assert_eq!(writer.archived_to(1).unwrap(), archived);

    let keep = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };
    assert_eq!(writer.prune(&keep, 3 * DAY_MS).unwrap().snapshots, 1);
    let verified = writer.verify(VerifyDepth::Contents, &|_, _| ()).unwrap();
    assert_eq!((verified.snapshots, verified.problems), (1, Vec::new()));
    assert!(State::read(&site.reader(), &second, 1) == state);

    // The store goes away in the middle.
    drop(server);
    let error = site.try_back_up(&writer, &[(1, &State::random(3, 100))], 3 * DAY_MS);
    assert!(matches!(error, Err(BackupError::Unreachable { .. })), "{error:?}");
}

/// A server that answers each request with what `answer` makes of its number and its head, in lower case.
fn failing_store(answer: fn(usize, &str) -> &'static str) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let counted = counted.clone();
            thread::spawn(move || serve(stream.unwrap(), answer, &counted));
        }
    });
    (endpoint, requests)
}

fn serve(mut stream: TcpStream, answer: fn(usize, &str) -> &'static str, requests: &AtomicUsize) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    loop {
        let mut length = 0;
        let (mut line, mut head) = (String::new(), String::new());
        while line != "\r\n" {
            line.clear();
            if reader.read_line(&mut line).unwrap_or(0) == 0 {
                return;
            }
            head += &line.to_ascii_lowercase();
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
        }
        reader.read_exact(&mut vec![0; length]).unwrap();
        let answer = answer(requests.fetch_add(1, Ordering::SeqCst), &head);
        if stream.write_all(answer.as_bytes()).is_err() || answer == BROKEN {
            return;
        }
    }
}

const SKEWED: &str = "HTTP/1.1 403 Forbidden\r\ncontent-length: 42\r\n\r\n\
    <Error><Code>RequestTimeTooSkewed</Code>\r\n";
const BUSY: &str = "HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\n\r\n";
const MISSING: &str = "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n";
/// Breaks off within the body.
const BROKEN: &str = "HTTP/1.1 200 OK\r\ncontent-length: 1000\r\n\r\nMailrook";

#[test]
fn failures_are_repeated_within_a_bound_and_explained() {
    let open = |endpoint: &str| {
        let site = site(bucket(endpoint, "key", "secret"));
        site.open().err().unwrap()
    };
    let (endpoint, requests) = failing_store(|_, _| SKEWED);
    let error = open(&endpoint).to_string();
    assert!(error.contains("clock is wrong"), "{error}");
    assert_eq!(requests.load(Ordering::SeqCst), 1);

    let (endpoint, requests) = failing_store(|_, _| BUSY);
    let error = open(&endpoint);
    assert!(matches!(error, BackupError::Unreachable { .. }), "{error}");
    assert!((2..50).contains(&requests.load(Ordering::SeqCst)));

    // A store that comes to itself again is none that failed.
    let (endpoint, requests) = failing_store(|at, _| match at {
        0 => BUSY,
        1 => BROKEN,
        _ => MISSING,
    });
    let mut recovering = bucket(&endpoint, "key", "secret");
    recovering.retry_for = Duration::from_secs(60);
    let error = site(recovering).open().err().unwrap();
    assert!(matches!(error, BackupError::NoRepository { .. }), "{error}");
    // The third finds no file "format", and the fourth no copy of it.
    assert_eq!(requests.load(Ordering::SeqCst), 4);

    let (endpoint, _) =
        failing_store(|_, _| response("403 Forbidden", "<Code>InvalidObjectState</Code>"));
    let error = open(&endpoint).to_string();
    assert!(error.contains("Glacier"), "{error}");

    let (endpoint, _) = failing_store(|_, _| response("507 Insufficient Storage", ""));
    let error = open(&endpoint);
    assert!(matches!(error, BackupError::Full { .. }), "{error}");
    // The same digits can end the name of a file.
    let (endpoint, _) = failing_store(|_, _| response("400 Bad Request", "packs/ab507 failed"));
    let error = open(&endpoint);
    assert!(matches!(error, BackupError::Unreachable { .. }), "{error}");
}

#[test]
fn errors_are_classified_by_status_and_code_alone() {
    const PREFIX: &str = "403/404/NoSuchBucket/InvalidToken/QuotaExceeded";
    let open = |answer: fn(usize, &str) -> &'static str| {
        let (endpoint, _) = failing_store(answer);
        let mut target = bucket(&endpoint, "key", "secret");
        target.prefix = PREFIX.to_owned();
        site(target).open().err().unwrap()
    };
    let error = open(|_, _| {
        let body = format!("<Error><Code>NoSuchKey</Code><Key>{PREFIX}/format</Key></Error>");
        response("404 Not Found", &body)
    });
    assert!(matches!(error, BackupError::NoRepository { .. }), "{error}");
    let error = open(|_, _| response("400 Bad Request", "status code: 507 in a proxy's page"));
    assert!(matches!(error, BackupError::Unreachable { .. }), "{error}");
    let error = open(|_, _| response("400 Bad Request", "<Code>XMinioStorageFull</Code>"));
    assert!(matches!(error, BackupError::Full { .. }), "{error}");
    let error = open(|_, _| response("301 Moved Permanently", "")).to_string();
    assert!(error.contains("another region"), "{error}");
    let error = open(|_, _| response("301 Moved Permanently\r\nlocation: https://s3.test/", ""));
    assert!(matches!(error, BackupError::Unreachable { .. }), "{error}");
}

fn response(status: &str, body: &str) -> &'static str {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\netag: \"1\"\r\ncontent-length: {length}\r\n\r\n{body}").leak()
}

/// Answers as an empty bucket that takes an upload if `accepts`.
fn empty_bucket(head: &str, accepts: bool) -> &'static str {
    match head.split(' ').next() {
        Some("put") if accepts => response("200 OK", ""),
        Some("put") => response("400 Bad Request", "<Code>InvalidRequest</Code>"),
        _ if head.contains("list-type=2") => {
            response("200 OK", "<ListBucketResult></ListBucketResult>")
        }
        _ => MISSING,
    }
}

#[test]
fn uploads_have_a_checksum_unless_the_store_rejects_it() {
    const CHECKSUM: &str = "\nx-amz-checksum-sha256:";
    let (with_object_lock, _) =
        failing_store(|_, head| empty_bucket(head, head.contains(CHECKSUM)));
    site(bucket(&with_object_lock, "key", "secret")).create();
    let (old, _) = failing_store(|_, head| empty_bucket(head, !head.contains(CHECKSUM)));
    site(bucket(&old, "key", "secret")).create();
}

/// One mock is both the metadata service and the store.
#[test]
fn the_instance_role_is_the_login() {
    let (endpoint, _) = failing_store(|_, head| match head.split(' ').nth(1).unwrap() {
        "/latest/api/token" => response("200 OK", "token"),
        "/latest/meta-data/iam/security-credentials/" => response("200 OK", "mail"),
        "/latest/meta-data/iam/security-credentials/mail" => response(
            "200 OK",
            r#"{"AccessKeyId":"of-role","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#,
        ),
        _ => empty_bucket(head, head.contains("credential=of-role/")),
    });
    let mut target = bucket(&endpoint, "", "");
    target.credentials = None;
    target.metadata_endpoint = Some(endpoint);
    site(target).create();
}
