//! JSON, metrics and routes of released versions, which later ones go on having.
//!
//! `tests/released` lists the fields that each command gave, and the metrics of a server, with their
//! labels.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpStream,
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{devices::sendmail, harness::Dev};

/// Figures of the queue and of garbage collection appear only after a while.
const PATIENCE: Duration = Duration::from_secs(60);

const ANSWERS: &str = include_str!("../released/answers.txt");
const METRICS: &str = include_str!("../released/metrics.txt");

/// Adds the paths of all fields: `nodes[].ports.imap`.
fn paths(value: &Value, path: &str, all: &mut BTreeSet<String>) {
    all.insert(path.to_owned());
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let dot = if path.is_empty() { "" } else { "." };
                paths(value, &format!("{path}{dot}{name}"), all);
            }
        }
        Value::Array(values) => {
            for value in values {
                paths(value, &format!("{path}[]"), all);
            }
        }
        _ => {}
    }
}

fn get(dev: &Dev, route: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", dev.port("http"))).unwrap();
    write!(stream, "GET {route} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{route}: {answer}");
    answer
}

/// True if the page has `metric`, which is a name followed by labels.
fn has_metric(page: &str, metric: &str) -> bool {
    let mut words = metric.split(' ');
    let name = words.next().unwrap();
    let labels: Vec<String> = words.map(|label| format!("{label}=\"")).collect();
    let mut samples = page.lines().filter_map(|line| line.strip_prefix(name));
    samples
        .any(|rest| rest.starts_with([' ', '{']) && labels.iter().all(|label| rest.contains(label)))
}

#[test]
fn json_fields_metrics_and_routes_of_earlier_releases_still_exist() {
    let dev = Dev::start(&[], &[]);
    let user = "user1@example.test";
    for command in [
        &["alias", "add", "team@example.test", user][..],
        &["account", "password", "add", user, "phone", "--generate"],
    ] {
        assert_eq!(dev.admin(command).0, 0, "{command:?}");
    }
    for line in ANSWERS.lines() {
        let (command, expected) = line.split_once(": ").unwrap();
        let answer = match command {
            "dev" => dev.info.clone(),
            _ => {
                let arguments: Vec<&str> = command.split(' ').chain(["--json"]).collect();
                let (code, said, complaint) = dev.admin(&arguments);
                assert_eq!(code, 0, "{command}: {complaint}");
                serde_json::from_str(&said).unwrap()
            }
        };
        let mut all = BTreeSet::new();
        paths(&answer, "", &mut all);
        for path in expected.split(' ') {
            assert!(all.contains(path), "{command}: {path} is missing in {answer}");
        }
    }

    // Some figures are those of mail that waits.
    let mail = "To: someone@elsewhere.test\nSubject: x\n\nx\n";
    assert_eq!(sendmail(&dev, &["-t"], mail).0, 0);
    let begin = Instant::now();
    loop {
        let page = get(&dev, "/metrics");
        let missing = Vec::from_iter(METRICS.lines().filter(|metric| !has_metric(&page, metric)));
        if missing.is_empty() {
            break;
        }
        assert!(begin.elapsed() < PATIENCE, "{missing:?} are missing in {page}");
        sleep(Duration::from_millis(200));
    }
    for route in ["/livez", "/readyz"] {
        get(&dev, route);
    }
}
