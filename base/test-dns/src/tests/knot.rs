//! Chains of trust that a real signer made: Knot DNS, with the zones of `knot.sh`.

use std::process::Stdio;

use tokio::process::Command;

use super::*;

#[tokio::test]
#[ignore = "needs --system"]
async fn each_kind_of_delegation_has_its_status() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    // An address of its own, so that no other test has the port.
    let [b, c, d] = [(); 3].map(|()| rand::random_range(1..255_u8));
    let address = SocketAddr::from(([127, b, c, d], 9_053));
    let log = fs::File::create(path("log")).unwrap();
    let mut knot = Command::new("sh")
        .args(["-c", include_str!("knot.sh"), "knot.sh"])
        .arg(format!("{}@{}", address.ip(), address.port()))
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let log = || fs::read_to_string(path("log")).unwrap();
    let started = async {
        while !log().contains("server started") {
            assert!(
                knot.try_wait().unwrap().is_none(),
                "{}`apt-get install` the packages of tests/packages.txt",
                log()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let started = tokio::time::timeout(Duration::from_secs(60), started).await;
    assert!(started.is_ok(), "{}", log());

    let resolver = Resolver::new(ResolverSettings {
        servers: NameServers::Addresses(vec![address]),
        trust_anchor: Some(path("anchor")),
        ..ResolverSettings::default()
    })
    .unwrap();
    let mut wrong = Vec::new();
    for (zone, status) in [
        ("nsec", Some("Secure")),
        ("nsec3", Some("Secure")),
        ("signed.empty.nsec", Some("Secure")),
        ("plain", Some("Insecure")),
        ("plain.nsec", Some("Insecure")),
        ("plain.nsec3", Some("Insecure")),
        ("plain.empty", Some("Insecure")),
        ("plain.empty.nsec", Some("Insecure")),
        ("plain.empty.nsec3", Some("Insecure")),
        ("island.plain", Some("Insecure")),
        ("no-ds", Some("Insecure")),
        ("ed448", Some("Insecure")),
        ("child.ed448", Some("Insecure")),
        ("stripped", None),
        ("plain.stripped", None),
        ("wrong-ds", None),
        ("plain.wrong-ds", None),
    ] {
        for (host, kind, result) in [
            ("mx", QueryType::A, "1"),
            ("alias", QueryType::A, "1"),
            ("a.wild", QueryType::A, "1"),
            ("mx", QueryType::Aaaa, "no records"),
            ("alias", QueryType::Aaaa, "no records"),
            ("a.wild", QueryType::Aaaa, "no records"),
            ("_25._tcp.mx", QueryType::Tlsa, "no name"),
        ] {
            let name = format!("{host}.{zone}.test");
            let expected = status.map_or("bogus".to_owned(), |status| format!("{result} {status}"));
            let found = ask(&resolver, &name, kind).await;
            if found != expected {
                wrong.push(format!("{name} {kind:?}: {found}, expected {expected}"));
            }
        }
    }
    knot.kill().await.unwrap();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
