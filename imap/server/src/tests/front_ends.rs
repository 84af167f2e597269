//! Front ends that name their client, and the mailbox IDs that groupware asks for.

use std::net::{IpAddr, Ipv4Addr};

use mailrook_auth::account_logins;
use mailrook_config::{LoginConfig, NetworkSetting};

use super::rig::{Door, Rig, Wire};

const FRONT_END: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

async fn rig_with_front_end(network: &str) -> Rig {
    let networks = vec![NetworkSetting(network.parse().unwrap())];
    let trusted = vec![NetworkSetting("192.0.2.0/24".parse().unwrap())];
    Rig::with_login(LoginConfig { front_ends: networks, trusted, ..LoginConfig::default() }).await
}

async fn connect(rig: &Rig) -> Wire {
    let mut client = rig.connect(Door::default());
    client.play("S: * OK ...").await;
    client
}

async fn name(client: &mut Wire, address: &str) {
    client.play(&format!("C: i1 ID (\"X-Originating-IP\" \"{address}\")\nS~ i1 OK ...")).await;
}

/// Returns the named address in the listing of the only session.
fn listed(rig: &Rig) -> Option<String> {
    let [session] = &rig.registry().list()[..] else { panic!("one session is expected") };
    assert_eq!(session.peer.ip(), Some(FRONT_END));
    session.originating_ip.map(|address| address.to_string())
}

/// Returns the details of the user's last login, and then of the failed ones.
async fn history(rig: &Rig) -> Vec<String> {
    rig.context.logins.history.write(&rig.twin).await.unwrap();
    let logins = account_logins(&rig.twin, rig.account).await.unwrap();
    let all = logins.last.into_iter().chain(logins.failed);
    all.inspect(|login| assert_eq!(login.client, Some(FRONT_END))).map(|of| of.detail).collect()
}

/// Proxies name the client first, and pass on its own commands after the login.
#[tokio::test]
async fn address_named_before_the_login_is_recorded_and_final() {
    let rig = rig_with_front_end("192.0.2.7").await;
    let mut client = connect(&rig).await;
    name(&mut client, "::ffff:203.0.113.9").await;
    client.play("C: a1 LOGIN user1@example.test wrong\nS: a1 NO ...").await;
    client.play("C: a2 LOGIN user1@example.test secret\nS: a2 OK ...").await;
    name(&mut client, "198.51.100.1").await;
    assert_eq!(listed(&rig).as_deref(), Some("203.0.113.9"));
    assert_eq!(
        history(&rig).await,
        ["password \"main\", for client 203.0.113.9", "wrong password, for client 203.0.113.9"]
    );
    client.play("C: a3 UNAUTHENTICATE\nS: a3 OK ...").await;
    assert_eq!(listed(&rig), None);
}

/// SOGo names the client of each request, on a connection that it keeps.
#[tokio::test]
async fn each_address_named_after_the_login_is_recorded() {
    let rig = rig_with_front_end("192.0.2.7").await;
    let mut client = rig.logged_in().await;
    for (value, expected) in [
        ("203.0.113.9", "203.0.113.9"),
        ("2001:DB8::1", "2001:db8::1"),
        ("host.example", "2001:db8::1"),
    ] {
        name(&mut client, value).await;
        assert_eq!(listed(&rig).as_deref(), Some(expected));
        assert_eq!(history(&rig).await, [format!("password \"main\", for client {expected}")]);
    }
    // The next connection's login does not erase the address before that is named again.
    let _next = rig.logged_in().await;
    assert_eq!(history(&rig).await, ["password \"main\", for client 2001:db8::1"]);
}

#[tokio::test]
async fn trusted_network_that_is_no_front_end_names_nobody() {
    let rig = rig_with_front_end("192.0.2.8").await;
    let mut client = connect(&rig).await;
    name(&mut client, "192.0.2.8").await;
    client.play("C: a1 LOGIN user1@example.test secret\nS: a1 OK ...").await;
    name(&mut client, "203.0.113.9").await;
    assert_eq!(listed(&rig), None);
    assert_eq!(history(&rig).await, ["password \"main\""]);
}

#[tokio::test]
async fn named_loopback_address_permits_no_plaintext_login() {
    let rig = rig_with_front_end("192.0.2.7").await;
    let mut client = rig.connect(Door { plaintext_login: false, ..Door::default() });
    name(&mut client, "127.0.0.1").await;
    client.play("C: a1 LOGIN user1@example.test secret\nS: a1 NO [PRIVACYREQUIRED] ...").await;
}

/// Returns a mailbox's ID, from the command that SOGo's ActiveSync sends.
async fn guid(client: &mut Wire, mailbox: &str) -> String {
    client.send(b"g1 LIST \"\" \"*\" RETURN (STATUS (X-GUID) CHILDREN)\r\n").await;
    let lines = client.lines_until("g1 OK").await;
    let start = format!("* STATUS {mailbox} (X-GUID ");
    let guid = lines.iter().find_map(|line| line.strip_prefix(&start)?.strip_suffix(')'));
    let guid = guid.unwrap_or_else(|| panic!("{lines:#?}"));
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    assert!(guid.len() == 32 && guid.bytes().all(is_digit), "{guid}");
    client.play(&format!("C: g2 STATUS {mailbox} (x-guid)\nS: {start}{guid})\nS: g2 OK ...")).await;
    guid.to_owned()
}

#[tokio::test]
async fn guid_follows_the_mailbox_and_not_its_name() {
    let rig = Rig::new().await;
    let mut owner = rig.logged_in().await;
    owner.play("C: a1 CREATE old\nS: a1 OK ...").await;
    let first = guid(&mut owner, "old").await;
    owner.play("C: a2 RENAME old new\nS~ a2 OK ...").await;
    let other_node = rig.beside(|_| {});
    assert_eq!(guid(&mut other_node.logged_in().await, "new").await, first);
    owner.play("C: a3 DELETE new\nS~ a3 OK ...\nC: a4 CREATE new\nS: a4 OK ...").await;
    assert_ne!(guid(&mut owner, "new").await, first);

    owner.play("C: a5 SETACL INBOX user2 lr\nS: a5 OK ...").await;
    let mut guest = rig.logged_in_as("user2@example.test").await;
    let shared = guid(&mut guest, "\"Other Users/user1@example.test/INBOX\"").await;
    assert_eq!(shared, guid(&mut owner, "INBOX").await);
    assert_ne!(shared, guid(&mut guest, "INBOX").await);
}
