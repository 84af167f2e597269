//! Three lines of configuration are enough for a certificate that clients trust.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use mailrook_test_authority::TestAuthority;
use serde_json::Value;

use crate::harness::{HeldPorts, http, mailrook, outcome};

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn status(config: &Path) -> Value {
    let mut command = mailrook(&["status", "--json", "--config"]);
    let (_, said, _) = outcome(&command.arg(config).output().unwrap());
    serde_json::from_str(&said).unwrap_or_default()
}

/// Issuer of the certificate that a client sees who asks for this name.
fn issuer(port: u16, name: &str) -> String {
    x509_field(port, name, "-issuer")
}

fn x509_field(port: u16, name: &str, option: &str) -> String {
    let mut command = Command::new("sh");
    let script = "openssl s_client -connect 127.0.0.1:$1 -servername $2 </dev/null 2>/dev/null | openssl x509 -noout $3";
    let shown = command.args(["-c", script, "sh", &port.to_string(), name, option]);
    outcome(&shown.output().unwrap()).1
}

/// Writes an expired certificate, and returns its table for the configuration.
fn expired_certificate(folder: &Path, name: &str) -> String {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let pem = parameters.self_signed(&key).unwrap().pem() + key.serialize_pem().as_str();
    let file = folder.join("expired.pem");
    fs::write(&file, pem).unwrap();
    fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    format!("[[tls.certificate]]\nchain = {file:?}\nkey = {file:?}\n")
}

#[test]
#[ignore = "needs --system"]
fn acme_certificate_is_obtained_renewed_and_kept_across_restart() {
    let authority = TestAuthority::start(Duration::from_secs(86_400));
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let ca_file = folder.path().join("ca.pem");
    fs::copy(&authority.ca_file, &ca_file).unwrap();
    fs::set_permissions(&ca_file, PermissionsExt::from_mode(0o644)).unwrap();
    let ports = HeldPorts::take(2);
    let (imaps, smtp) = (ports.base, ports.base + 1);
    let user = match rustix::process::geteuid().is_root() {
        true => "user = \"nobody\"\n",
        false => "",
    };
    let text = format!(
        "hostname = \"mail.example.test\"\ndata_dir = \"data\"\n{user}\
         [acme]\naccept_terms = true\nemail = \"postmaster@example.test\"\ndirectory = \"{}\"\nca_file = \"ca.pem\"\n\
         [web]\nmail_host = \"imap.example.test\"\n\
         [listen]\nacme = [\"{}\"]\nimaps = [\"127.0.0.1:{imaps}\"]\nsmtp = [\"127.0.0.1:{smtp}\"]\n\
         submission = []\nsubmissions = []\nimap = []\npop3 = []\npop3s = []\nhttp = []\n\
         [store]\ncreate = true\nshards = 2\ndisk_reserve = \"0B\"\n",
        authority.directory, authority.http,
    );
    let config = folder.path().join("m.toml");
    let left_by_certbot = expired_certificate(folder.path(), "mail.example.test");
    let dns = crate::harness::failing_dns();
    fs::write(&config, format!("{text}{dns}{left_by_certbot}")).unwrap();
    let start = || {
        let mut command = mailrook(&["serve", "--config"]);
        command.envs([crate::harness::TRUSTED]);
        Server(command.arg(&config).stderr(Stdio::null()).spawn().unwrap())
    };
    let server = start();
    let begun = Instant::now();
    let names = ["mail.example.test", "imap.example.test"];
    let is_trusted = |name: &&str| issuer(imaps, name).contains("Pebble");
    // A name without a certificate of its own is served with the other's.
    let count = || status(&config)["certificates"].as_array().map_or(0, Vec::len);
    while count() < names.len() || !names.iter().all(is_trusted) {
        let seen = status(&config);
        assert!(begun.elapsed() < Duration::from_secs(60), "{seen:#}");
        std::thread::sleep(Duration::from_millis(100));
    }
    let unknown = "/.well-known/acme-challenge/unknown";
    assert_eq!(http(authority.http.port(), unknown).0, 404);
    let seen = status(&config);
    let mut shown: Vec<&str> = (seen["certificates"].as_array().unwrap().iter())
        .filter_map(|certificate| certificate["name"].as_str())
        .collect();
    shown.sort_unstable();
    assert_eq!(shown, ["imap.example.test", "mail.example.test"]);

    let renew = |name: &str| {
        let mut command = mailrook(&["certificate", "renew", name, "--config"]);
        command.arg(&config).output().unwrap().status.success()
    };
    let serial = || x509_field(imaps, names[0], "-serial");
    let old = serial();
    assert!(!renew("other.example.test"));
    assert!(renew(names[0]));
    let begun = Instant::now();
    while serial() == old {
        assert!(begun.elapsed() < Duration::from_secs(60), "{:#}", status(&config));
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(status(&config)["failed_orders"], Value::Null);

    // It is there from the first handshake after a restart, also without the authority.
    drop(server);
    drop(authority);
    let _server = start();
    let begun = Instant::now();
    while issuer(imaps, "mail.example.test").is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(60));
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(issuer(imaps, "mail.example.test").contains("Pebble"));
}
