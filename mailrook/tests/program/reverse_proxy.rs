//! A server behind a reverse proxy, and port 25 behind a forwarder.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::TcpStream,
    process::{Child, Command, Stdio},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use mailrook_test_wait::wait_until;
use serde_json::json;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{HeldPorts, Session, failing_dns, outcome},
};

const MANUAL: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/operations/reverse-proxy.md");
const USER: &str = "a@example.test";
const PASSWORD: &str = "correct horse battery";

/// Process that is killed at the end of the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the manual's first block in this language, with the test's port for `listen.web`.
fn recipe(language: &str, web: u16) -> String {
    let manual = fs::read_to_string(MANUAL).unwrap();
    let (_, rest) = manual.split_once(&format!("```{language}\n")).unwrap();
    let (block, _) = rest.split_once("```").unwrap();
    block.replace(":8080", &format!(":{web}"))
}

/// Starts a node with the manual's settings, and more keys of `[connections]`.
fn start(web: u16, more: &str) -> Machines {
    let mut machines = Machines::new(1);
    let node = &machines.nodes[0];
    let settings = recipe("toml", web);
    let (listen, connections) = settings.split_once("\n\n").unwrap();
    let config = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), config.replace("[listen]", listen)).unwrap();
    node.configure(crate::harness::UNTRUSTED);
    node.configure(&format!("{connections}{more}{}", failing_dns()));
    machines.start(1);
    let node = &machines.nodes[0];
    node.done(&["domain", "add", "example.test"]);
    let added = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(added.0, 0, "{added:?}");
    machines
}

fn curl(source: &str, url: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--no-buffer", "--max-time", "60"]);
    curl.args(["--noproxy", "*", "--interface", source, url]);
    curl
}

fn response(curl: &mut Command) -> String {
    outcome(&curl.output().unwrap()).1
}

/// Waits for a line of a response that stays open.
fn stream_until(curl: &mut Command, text: &str) -> Process {
    let mut process = Process(curl.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(process.0.stdout.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains(text)), "{curl:?}");
    process
}

/// Sends a JMAP request as a proxy would, and returns the header of the response.
fn forward(proxy: &mut Session, client: &str, password: &str) -> String {
    let login = BASE64_STANDARD.encode(format!("{USER}:{password}"));
    proxy.send(&format!(
        "HEAD /jmap/events?types=Email&closeafter=no&ping=0 HTTP/1.1\r\n\
         Host: mail.example.test\r\nAuthorization: Basic {login}\r\n\
         X-Forwarded-For: 127.0.0.7, {client}\r\n"
    ));
    let lines = std::iter::repeat_with(|| proxy.line());
    lines.take_while(|line| !line.trim().is_empty()).collect()
}

fn check_forwarder_warning(node: &Node) {
    let warns = || node.run(&["status", "--json"]).1.contains("forwarder's address, 127.0.0.1");
    for name in ["one.test", "two.test", "three.test"] {
        assert!(!warns());
        let (mut smtp, _) = Session::open(node.port("smtp"));
        assert!(smtp.ask(&format!("EHLO {name}")).starts_with("250"));
        smtp.ask("MAIL FROM:<>");
    }
    assert!(warns());
    node.configure("[[smtp_client]]\npreset = 'gateway'\nnetworks = ['127.0.0.1']\n");
    node.done(&["reload"]);
    assert!(!warns());
}

#[test]
fn proxy_names_each_client_and_a_forwarder_is_reported() {
    let port = HeldPorts::take(1);
    let more =
        "proxies = ['127.0.0.1']\nproxy_listeners = ['imap']\nexempt = []\nper_address_max = 8\n";
    let machines = start(port.base, more);
    let node = &machines.nodes[0];
    let url = format!("http://127.0.0.1:{}/jmap/session", port.base);
    let refused = response(&mut curl("127.0.0.9", &url));
    assert!(refused.starts_with("HTTP/1.1 403"), "{refused}");

    let _idle = [port.base; 8].map(Session::connect);
    let mut proxy = Session::connect(port.base);
    let header = forward(&mut proxy, "192.0.2.1", PASSWORD);
    assert!(header.starts_with("HTTP/1.1 200"), "{header}");
    assert!(header.contains("strict-transport-security"), "{header}");
    let sessions = || node.done(&["session", "list", "--account", USER, "--json"]);
    assert!(sessions().contains("192.0.2.1"));
    assert!(forward(&mut proxy, "192.0.2.2", "wrong").starts_with("HTTP/1.1 401"));
    assert!(!sessions().contains("192.0.2."));
    wait_until(TIMEOUT, "the log names the client", || {
        let log = node.log();
        let is_named = log.contains("peer=192.0.2.2:0}: login failed client=192.0.2.2");
        (is_named && !log.contains("}:session{")).then_some(()).ok_or(log)
    })
    .unwrap();
    check_forwarder_warning(node);
}

/// Makes the webmail's requests through the proxy on `port`, from the address `client`.
fn use_webmail(machines: &Machines, port: u16, client: &str) {
    wait_until(TIMEOUT, "the proxy listens", || {
        TcpStream::connect(("127.0.0.1", port)).map(drop).map_err(|error| error.to_string())
    })
    .unwrap();
    let origin = format!("https://localhost:{port}");
    let request = |path: &str| {
        let mut curl = curl(client, &format!("{origin}{path}"));
        curl.arg("--cacert").arg(machines.data("fullchain.pem"));
        curl.arg("--cookie").arg(machines.data("cookies"));
        curl.args(["--ipv4", "-H", "X-Mailrook: 1", "-H", "Content-Type: application/json"]);
        curl.args(["-H", "X-Forwarded-For: 192.0.2.66", "-H", &format!("Origin: {origin}")]);
        curl
    };
    assert!(response(&mut request("/")).contains("text/html"));
    let form = json!({"username": USER, "password": PASSWORD}).to_string();
    let login = response(
        request("/auth/login")
            .args(["--data", &form, "--cookie-jar"])
            .arg(machines.data("cookies")),
    );
    assert!(login.contains("; Secure"), "{login}");
    let session = response(&mut request("/jmap/session"));
    assert!(session.contains(&format!("{origin}/jmap/upload/")), "{session}");

    // More than nginx accepts by default.
    fs::write(machines.data("upload"), vec![b'x'; 2_000_000]).unwrap();
    let (_, accounts) = session.split_once("\"accounts\":{\"").unwrap();
    let (account, _) = accounts.split_once('"').unwrap();
    let file = format!("@{}", machines.data("upload").display());
    let uploaded =
        response(request(&format!("/jmap/upload/{account}")).args(["--data-binary", &file]));
    assert!(uploaded.contains("\"size\":2000000"), "{uploaded}");

    let _events =
        stream_until(&mut request("/jmap/events?types=Email&closeafter=no&ping=0"), "retry:");
    let mut handshake = request("/jmap/ws");
    for header in [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Protocol: jmap",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    ] {
        handshake.args(["-H", header]);
    }
    let _socket = stream_until(handshake.args(["--http1.1", "--dump-header", "-"]), "HTTP/1.1 101");
    let sessions = machines.nodes[0].done(&["session", "list", "--json"]);
    assert!(sessions.contains(client) && !sessions.contains("192.0.2.66"), "{sessions}");
}

#[test]
#[ignore = "needs --system"]
fn webmail_works_behind_the_manuals_nginx_and_caddy() {
    let ports = HeldPorts::take(3);
    let (web, nginx, caddy) = (ports.base, ports.base + 1, ports.base + 2);
    let machines = start(web, "");
    let folder = machines.data("");
    let run = |program: &str, arguments: &str| {
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).current_dir(&folder);
        command.env("XDG_DATA_HOME", &folder).env("XDG_CONFIG_HOME", &folder);
        Process(command.spawn().unwrap())
    };
    let certificate = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
                       -addext subjectAltName=DNS:localhost -keyout privkey.pem -out fullchain.pem";
    assert!(run("openssl", certificate).0.wait().unwrap().success());

    let server = recipe("nginx", web)
        .replace("/etc/letsencrypt/live/mail.example.org/", "")
        .replace("listen 443", &format!("listen 127.0.0.1:{nginx}"));
    let modules = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = modules.map(|name| format!("{name}_temp_path {name};")).concat();
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {paths} {server} }}"
    );
    fs::write(folder.join("nginx.conf"), config).unwrap();
    let _nginx = run("/usr/sbin/nginx", "-e stderr -p . -c nginx.conf");
    use_webmail(&machines, nginx, "127.0.0.8");

    let site = format!(
        "{{\nadmin off\nauto_https off\n}}\nhttps://localhost:{caddy} {{\nbind 127.0.0.1\ntls fullchain.pem privkey.pem"
    );
    let config = recipe("caddy", web).replace("mail.example.org {", &site);
    fs::write(folder.join("Caddyfile"), config).unwrap();
    let _caddy = run("caddy", "run");
    use_webmail(&machines, caddy, "127.0.0.9");
}
