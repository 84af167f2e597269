//! JSON fields and routes of released versions, which later ones keep.
//!
//! `tests/released` lists the fields that each command gave.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpStream,
};

use serde_json::Value;

use crate::harness::Dev;

const ANSWERS: &str = include_str!("../released/answers.txt");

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

fn assert_served(dev: &Dev, route: &str) {
    let mut stream = TcpStream::connect(("127.0.0.1", dev.port("http"))).unwrap();
    write!(stream, "GET {route} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{route}: {answer}");
}

#[test]
fn json_fields_and_routes_of_earlier_releases_still_exist() {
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

    for route in ["/livez", "/readyz", "/metrics"] {
        assert_served(&dev, route);
    }
}
