//! A user's own changes in a browser, and an administrator's view of that browser.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use rustix::process::Signal;
use serde_json::json;

use crate::harness::{Dev, Session, outcome, wait};

/// Request of the webmail's page. The output has the response header.
fn curl(dev: &Dev, path: &str, cookie: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--no-buffer", "--max-time", "120"]);
    curl.args(["--cacert", dev.info["ca"].as_str().unwrap()]);
    curl.args(["--header", "X-Mailrook: 1", "--cookie", cookie]);
    curl.args(["--header", "Content-Type: application/json"]);
    curl.arg(format!("https://localhost:{}{path}", dev.port("https")));
    curl
}

fn response(curl: &mut Command) -> String {
    outcome(&curl.output().unwrap()).1
}

fn cookie_of(response: &str) -> String {
    let (_, cookie) = response.split_once("set-cookie: ").expect(response);
    cookie.split(';').next().unwrap().to_owned()
}

#[test]
fn password_change_and_session_kill_end_browser_and_imap_sessions() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let text = |field: &str| dev.info["accounts"][0][field].as_str().unwrap();
    let (user, password) = (text("user"), text("password"));
    let form = json!({"username": user, "password": password}).to_string();
    let login = response(curl(&dev, "/auth/login", "a=b").args(["--data", &form]));
    let (mut imap, _) = Session::open(dev.port("imap"));
    let logged_in = imap.tagged("a", &format!("LOGIN {user} {password}"));
    assert!(logged_in.contains("a OK"), "{logged_in}");

    let form = json!({"password": password, "newPassword": "four unrelated words"}).to_string();
    let changed =
        response(curl(&dev, "/auth/password", &cookie_of(&login)).args(["--data", &form]));
    let cookie = cookie_of(&changed);
    assert!(imap.line().starts_with("* BYE"));
    let log = dev.log();
    let line = log.lines().find(|line| line.contains("password changed by its user"));
    assert!(line.is_some_and(|line| line.contains("client=")), "{log}");

    let path = "/jmap/events?types=Email&closeafter=no&ping=0";
    let mut events = curl(&dev, path, &cookie).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(events.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("retry:")));
    let (_, list, _) = dev.admin(&["session", "list", "--account", user]);
    let id = list.split_whitespace().find(|word| word.starts_with("browser-"));
    assert_eq!(dev.admin(&["session", "kill", id.expect(&list)]).0, 0);
    assert_eq!(wait(&mut events), Some(0), "the server ends the stream");

    let named = ["--header", "Host: mail.example.test"];
    let refused = response(curl(&dev, "/auth/sessions", &cookie).args(named));
    assert!(refused.starts_with("HTTP/1.1 401"), "{refused}");
    assert!(refused.contains("strict-transport-security: max-age="), "{refused}");
    assert_eq!(dev.end(Signal::TERM), Some(0));
}
