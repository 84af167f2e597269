//! DNS-01 challenges and TLSA records, with Knot DNS as the name server.

use std::{fs, net::SocketAddr, process::Stdio};

use mailrook_config::{DnsServerAddress, TimeSpan};
use mailrook_dns::{
    DnsName,
    resolve::{NameServers, ZoneLookup},
};
use mailrook_net::{CertificatePem, Certificates};
use mailrook_test_wait::eventually;
use rcgen::{KeyPair, PublicKeyData};
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{
    PATIENCE,
    renewals::{HOST, HOUR, failure, pass, public_key},
    *,
};
use crate::{
    AcmeSettings, SharedState,
    record::{self, NextKeyRecord, TxtRecord, WITHHELD},
};

const SECRET: &str = "c2VjcmV0IG9mIHRoZSB0ZXN0J3MgbmFtZSBzZXJ2ZXI=";

/// Name server, a CA that queries it, and the state of a cluster.
struct Site {
    _knot: Child,
    folder: TempDir,
    address: SocketAddr,
    lookup: ZoneLookup,
    ca: TestAuthority,
    entries: SharedEntries,
}

impl Site {
    async fn start() -> Site {
        let folder = tempfile::tempdir().unwrap();
        // An address of its own, so that no other test has the port.
        let [b, c, d] = [(); 3].map(|()| rand::random_range(1..255_u8));
        let address = SocketAddr::from(([127, b, c, d], 9_053));
        let log = folder.path().join("log");
        let knot = Command::new("sh")
            .args(["-ec", include_str!("knot.sh"), "knot.sh"])
            .arg(format!("{}@{}", address.ip(), address.port()))
            .arg(SECRET)
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stderr(fs::File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        eventually(PATIENCE, "Knot has started", async || {
            let log = fs::read_to_string(&log).unwrap();
            log.contains("control, binding") && log.contains("loaded, serial")
        })
        .await;
        let site = Site {
            _knot: knot,
            folder,
            address,
            lookup: ZoneLookup::new(NameServers::Addresses(vec![address])),
            ca: TestAuthority::start_with_dns(HOUR, address),
            entries: SharedEntries::default(),
        };
        site.write_key(SECRET);
        site
    }

    fn write_key(&self, secret: &str) {
        let key = format!(
            "key \"acme.example.org\" {{\n\talgorithm hmac-sha256;\n\tsecret \"{secret}\";\n}};\n"
        );
        fs::write(self.folder.path().join("key"), key).unwrap();
    }

    /// Node that runs this script as its hook, with Knot's as `$0`; without one, it sends updates.
    fn node(&self, names: &str, script: Option<&str>) -> Node {
        let change = |it: &mut AcmeSettings| {
            it.timing.lease = HOUR;
            it.dns = self.lookup.clone();
            it.acme.dns_check_servers = vec![DnsServerAddress(self.address)];
            // Knot serves a change before it acknowledges it.
            it.acme.dns_propagation_timeout = TimeSpan(Duration::ZERO);
            if let Some(script) = script {
                let hook = self.folder.path().join("hook");
                let command = ["/bin/sh", "-ec", script, hook.to_str().unwrap()];
                it.acme.dns_hook = command.map(str::to_owned).to_vec();
            } else {
                it.acme.dns_update_server = Some(self.address.to_string());
                it.acme.dns_update_key_file = Some(self.folder.path().join("key"));
            }
        };
        Node::with_settings(&self.ca, &self.entries, ChallengeKind::Dns, &[names], change)
    }

    async fn add(&self, name: &str, kind: &str, data: &str) {
        let mut hook = Command::new("sh");
        hook.args(["-e", "hook", "present", name, data, kind]);
        let output = hook.current_dir(self.folder.path()).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Gives the node a file that expires in this year, and publishes its TLSA record.
    async fn pin_file(&self, node: &Node, year: i32) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut parameters = rcgen::CertificateParams::new([HOST.to_owned()]).unwrap();
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        let file = CertificatePem {
            chain: parameters.self_signed(&key).unwrap().pem().into_bytes(),
            key: key.serialize_pem().into_bytes(),
        };
        (node.tls.replace(Certificates::from_pem(&[file]).unwrap())).unwrap();
        let digest = hex::encode(Sha256::digest(key.subject_public_key_info()));
        self.add("_25._tcp.mail", "TLSA", &format!("3 1 1 {digest}")).await;
    }

    /// Publishes the TLSA record that the node's only problem asks for.
    async fn add_requested_tlsa(&self, node: &Node) {
        let problems = node.manager.problems();
        assert_eq!(problems.len(), 1, "{problems:?}");
        let record = problems[0].reason.split('`').nth(1).unwrap();
        let (name, data) = record.split_once(" TLSA ").unwrap();
        self.add(name, "TLSA", data).await;
    }

    async fn txt_count(&self) -> usize {
        let mut knotc = Command::new("/usr/sbin/knotc");
        knotc.args(["--socket", "knot.sock", "zone-read", "example.org"]);
        let output = knotc.current_dir(self.folder.path()).output().await.unwrap();
        String::from_utf8_lossy(&output.stdout).matches(" TXT ").count()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn dynamic_updates_follow_cnames_and_remove_only_their_own_values() {
    let site = Site::start().await;
    let shared = DnsName::parse("shared.example.org").unwrap();
    let servers = site.lookup.name_servers(&shared).await.unwrap();
    assert_eq!(servers, [SocketAddr::new(site.address.ip(), 53)]);
    let node = site.node("a.example.org b.example.org c.example.org", None);
    site.write_key("d3Jvbmcgc2VjcmV0");
    pass(&node).await;
    let reason = failure(&node, "a.example.org").unwrap().reason;
    assert!(reason.contains("BADSIG"), "{reason}");

    // A node has died after publishing a record.
    site.add("left", "TXT", "over").await;
    let left =
        [TxtRecord { name: DnsName::parse("left.example.org").unwrap(), value: "over".to_owned() }];
    let left = Some(serde_json::to_vec(&left).unwrap());
    (site.entries.put("dns-01/a.example.org", left, None).await).unwrap();

    site.write_key(SECRET);
    node.manager.retry_now().await.unwrap();
    pass(&node).await;
    assert_eq!(failure(&node, "a.example.org"), None);
    assert!(node.tls.covers("b.example.org"));
    assert_eq!(node.manager.problems(), []);
    assert_eq!(site.txt_count().await, 1);
    assert!(site.lookup.has_txt(&shared, "unrelated").await.unwrap());

    site.write_key("");
    pass(&node).await;
    assert!(node.manager.problems()[0].reason.contains("TSIG key"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn hook_obtains_a_certificate_and_its_faults_are_reported() {
    let site = Site::start().await;
    let idle = site.node(HOST, Some("true"));
    pass(&idle).await;
    let reason = failure(&idle, HOST).unwrap().reason;
    assert!(reason.contains("did not reach the name server"), "{reason}");

    let node = site.node(HOST, Some(". \"$0\""));
    node.manager.retry_now().await.unwrap();
    pass(&node).await;
    assert!(node.tls.covers(HOST), "{:?}", failure(&node, HOST));
    assert_eq!(site.txt_count().await, 1);

    let untidy = site.node("imap.example.org", Some("[ $1 = present ]; . \"$0\""));
    pass(&untidy).await;
    assert!(untidy.tls.covers("imap.example.org"));
    assert!(untidy.manager.problems()[0].reason.contains("cannot remove"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn new_key_is_used_only_once_its_tlsa_record_is_published() {
    let site = Site::start().await;
    let node = site.node(HOST, None);
    // DANE relies on the key of an expired file.
    site.pin_file(&node, 2001).await;
    let expired = node.tls.chain(Some(HOST));
    pass(&node).await;
    assert_eq!(site.entries.orders(HOST), 0);
    site.add_requested_tlsa(&node).await;
    pass(&node).await;
    assert_ne!(node.tls.chain(Some(HOST)), expired);

    let first = public_key(&site.entries).await;
    for (new_key, orders) in [(true, 1), (false, 2)] {
        node.manager.renew(None, new_key).await.unwrap();
        pass(&node).await;
        assert_eq!(site.entries.orders(HOST), orders);
        assert_eq!(public_key(&site.entries).await, first);
    }
    site.add_requested_tlsa(&node).await;
    let other = site.node(HOST, None);
    for node in [&other, &node, &other] {
        pass(node).await;
        assert_eq!(node.manager.problems(), []);
    }
    assert_eq!(site.entries.orders(HOST), 3);
    assert_ne!(public_key(&site.entries).await, first);
    let name = DnsName::parse("_25._tcp.mail.example.org").unwrap();
    let (records, _) = site.lookup.tlsa_records(&name).await.unwrap();
    let served = node.tls.chain(Some(HOST));
    assert!(records.iter().any(|record| record.matches(&served[0])));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn pinned_file_outlasts_a_failed_lookup_and_a_stored_key() {
    let site = Site::start().await;
    let without_dns = Node::new(&site.ca, &site.entries, ChallengeKind::Dns);
    site.pin_file(&without_dns, 3000).await;
    pass(&without_dns).await;
    let reason = failure(&without_dns, HOST).unwrap().reason;
    assert!(reason.contains("TLSA records"), "{reason}");

    let without_file = site.node(HOST, None);
    without_file.manager.retry_now().await.unwrap();
    pass(&without_file).await;
    assert!(without_file.tls.covers(HOST));

    let node = site.node(HOST, None);
    site.pin_file(&node, 2001).await;
    let expired = node.tls.chain(Some(HOST));
    pass(&node).await;
    assert_eq!(node.tls.chain(Some(HOST)), expired);
    site.add_requested_tlsa(&node).await;
    // The zone's TTL is zero, so the test supplies a longer one, and then lets it pass.
    let (entry, _) = site.entries.list(WITHHELD).await.unwrap().remove(0);
    for (published, is_withheld) in [(None, true), (Some(0), false)] {
        let wait = NextKeyRecord { key: String::new(), ttl_s: 3_600, published };
        record::write(&site.entries, &entry, &wait, None).await.unwrap();
        node.manager.renew(None, false).await.unwrap();
        pass(&node).await;
        assert_eq!(node.tls.chain(Some(HOST)) == expired, is_withheld);
    }
}
