//! The clients against Debian's Dovecot, Cyrus and Courier.

use std::{fs, time::Duration};

use mailrook_tests::{
    harness::wait_until,
    old_server::{MASTER_PASSWORD, MASTER_USER, OldServer, OldServerOptions, Software},
};
use mailrook_types::Timestamp;

use super::{strings, uids};
use crate::{
    ClientError, Endpoint, FetchItems, Forwarding, ImapClient, InternalDate, Login, MasterForm,
    NewMessage, Origin, Pop3Client, Security, SieveClient, StoreMode, Trust, all_uids,
};

const USER: &str = "user1@example.test";
const BODY: &[u8] = b"Subject: hello\r\n\r\ntext\r\n";

fn trust(server: &OldServer) -> Trust {
    Trust::from_pem(&fs::read(server.ca_file()).unwrap()).unwrap()
}

fn endpoint(port: u16, security: Security) -> Endpoint {
    Endpoint::new("127.0.0.1", port, security)
}

fn own() -> Login {
    Login::password(USER, "secret-1")
}

fn master(form: MasterForm) -> Login {
    Login::Master {
        user: USER.to_owned(),
        master: MASTER_USER.to_owned(),
        password: MASTER_PASSWORD.into(),
        form,
    }
}

async fn imap(server: &OldServer, login: &Login) -> Result<ImapClient, ClientError> {
    let endpoint = endpoint(server.ports().imap, Security::StartTls(trust(server)));
    let mut client = ImapClient::connect(&endpoint).await?;
    client.login(login).await?;
    Ok(client)
}

async fn append(client: &mut ImapClient, body: &[u8]) {
    let message = NewMessage { body, flags: &[], date: None };
    client.append(b"INBOX", message).await.unwrap();
}

/// Uses every IMAP command, then kills the server and finds the mail again over implicit TLS.
async fn reads_and_writes(server: &mut OldServer, login: &Login, prefix: &str) {
    let other = "user2@example.test";
    let mut client = imap(server, login).await.unwrap();
    assert_eq!(client.namespaces().await.unwrap().personal[0].prefix, prefix.as_bytes());
    let (old, new) = (format!("{prefix}Old"), format!("{prefix}Entw&APw-rfe 2"));
    let (old, new) = (old.as_bytes(), new.as_bytes());
    client.create(old, Some("\\Drafts")).await.unwrap();
    assert!(!client.create(old, None).await.unwrap_err().is_temporary());
    client.examine(old).await.unwrap();
    client.rename(old, new).await.unwrap();
    client.subscribe(new).await.unwrap();
    assert!(client.lsub().await.unwrap().iter().any(|entry| entry.name == new));
    let list = client.list().await.unwrap();
    let listed = list.iter().find(|entry| entry.name == new).unwrap();
    assert_eq!(listed.has_attribute("\\Drafts"), client.has_capability("CREATE-SPECIAL-USE"));

    for rights in ["lr", ""] {
        client.set_acl(new, other, rights).await.unwrap();
        let acl = client.acl(new).await.unwrap();
        let entry = acl.iter().find(|entry| entry.identifier == other);
        assert_eq!(entry.map_or("", |entry| &entry.rights), rights);
    }

    let time = Timestamp::from_secs(1_000_000_000);
    let flags = strings(&["\\Answered", "$Label1"]);
    let date = Some(InternalDate { time, zone_minutes: -90 });
    let message = NewMessage { body: BODY, flags: &flags, date };
    let appended = client.append_all(b"INBOX", &[message; 3]).await.unwrap();
    let (uid_validity, uid) = appended[2].clone().unwrap().unwrap();
    let statuses = client.statuses(&[b"INBOX", old, new]).await.unwrap();
    assert_eq!(statuses[0].as_ref().unwrap().uid_next, uid.next());
    assert!(matches!(statuses[1], Err(ClientError::Refused { .. })));
    assert_eq!(statuses[2].as_ref().unwrap().messages, Some(0));

    let selected = client.select(b"INBOX").await.unwrap();
    assert_eq!((selected.uid_validity, selected.uid_next), (uid_validity, uid.next()));
    assert_eq!(selected.highest_modseq.is_some(), client.has_condstore());
    for _ in 0..2 {
        let mut fetched =
            client.fetch_all(&all_uids(), FetchItems::MESSAGE).await.unwrap().remove(2);
        assert_eq!(fetched.body.as_deref(), Some(BODY));
        assert_eq!(fetched.date.unwrap().time, time);
        fetched.flags.as_mut().unwrap().sort();
        assert_eq!(fetched.flags, Some(strings(&["$Label1", "\\Answered"])));
    }
    client.store(&uids("3"), StoreMode::Replace, &strings(&["\\Deleted"])).await.unwrap();
    let items = FetchItems { changed_since: selected.highest_modseq, ..FetchItems::FLAGS };
    let changed = client.fetch_all(&all_uids(), items).await.unwrap();
    assert_eq!(changed.len(), if client.has_condstore() { 1 } else { 3 });
    let copied = client.copy(&uids("1:2"), new).await.unwrap().unwrap();
    assert_eq!(copied.destination, uids("1:2"));
    client.expunge(&uids("2")).await.unwrap();
    // Neither this nor the expunge may remove the third message.
    client.unselect().await.unwrap();
    client.select(new).await.unwrap();
    client.unsubscribe(new).await.unwrap();
    client.delete(new).await.unwrap();
    assert!(client.list().await.unwrap().iter().all(|entry| entry.name != new));

    server.kill9().unwrap();
    assert!(client.noop().await.unwrap_err().is_temporary());
    assert!(imap(server, login).await.unwrap_err().is_temporary());
    server.restart().unwrap();
    let implicit = endpoint(server.ports().imaps, Security::Tls(trust(server)));
    let mut client = ImapClient::connect(&implicit).await.unwrap();
    client.login(login).await.unwrap();
    assert_eq!(client.examine(b"INBOX").await.unwrap().uid_validity, uid_validity);
    assert_eq!(client.uids().await.unwrap(), uids("1,3"));
    client.logout().await;
}

/// Returns the UIDL of a new message with an 8-bit header, after checking its header and size.
async fn last_uidl(server: &OldServer, login: &Login) -> String {
    let body = "Subject: ä\r\n\r\ntext\r\n".as_bytes();
    append(&mut imap(server, login).await.unwrap(), body).await;
    let endpoint = endpoint(server.ports().pop3, Security::StartTls(trust(server)));
    let mut client = Pop3Client::connect(&endpoint).await.unwrap();
    client.enable_utf8().await.unwrap();
    client.login(login).await.unwrap();
    let last = client.list().await.unwrap().pop().unwrap();
    assert_eq!(last.size, Some(body.len() as u64));
    let headers = client.headers(&[99, last.number]).await.unwrap();
    assert!(headers[0].is_err());
    // Cyrus replaces 8-bit characters when it stores a header.
    let header = String::from_utf8(headers[1].clone().unwrap()).unwrap();
    assert!(["Subject: ä\r\n\r\n", "Subject: XX\r\n\r\n"].contains(&&*header), "{header}");
    client.quit().await;
    last.uidl
}

async fn manages_scripts(server: &OldServer, login: &Login, name: &str) {
    let endpoint = endpoint(server.ports().managesieve, Security::StartTls(trust(server)));
    let mut client = SieveClient::connect(&endpoint).await.unwrap();
    client.login(login).await.unwrap();
    let script = "# ü {3}\r\nkeep;\r\n".as_bytes();
    client.put(name, script).await.unwrap();
    let invalid = client.put("bad", b"nonsense;\r\nmore;\r\n").await;
    assert!(matches!(invalid, Err(ClientError::Refused { .. })), "{invalid:?}");
    client.activate(Some(name)).await.unwrap();
    let list = client.list().await.unwrap();
    assert!(list.len() == 1 && list[0].name == name && list[0].active, "{list:?}");
    assert_eq!(client.get(name).await.unwrap(), script);
    client.activate(None).await.unwrap();
    client.delete(name).await.unwrap();
    assert_eq!(client.list().await.unwrap(), []);
    client.logout().await;
}

#[tokio::test]
#[ignore = "needs --system"]
async fn dovecot_is_read_and_written_by_a_master_user() {
    let (mut server, login) = (OldServer::dovecot(2).unwrap(), master(MasterForm::Plain));
    reads_and_writes(&mut server, &login, "").await;
    let login = master(MasterForm::Separator('*'));
    assert!(last_uidl(&server, &login).await.starts_with("00000004"));
    manages_scripts(&server, &login, "Büro 1").await;
    let wrong = imap(&server, &Login::password(USER, "wrong")).await;
    assert!(matches!(wrong, Err(ClientError::LoginRefused(_))));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn cyrus_is_read_and_written_by_an_administrator() {
    let (mut server, login) = (OldServer::cyrus(2).unwrap(), master(MasterForm::Plain));
    reads_and_writes(&mut server, &login, "INBOX.").await;
    assert!(last_uidl(&server, &login).await.ends_with(".4"));
    // Cyrus 3.6 stores a non-ASCII name as an RFC 2047 encoded word, and then does not find it.
    manages_scripts(&server, &login, "Office 1").await;
    let wrong = imap(&server, &Login::password(USER, "wrong")).await;
    assert!(matches!(wrong, Err(ClientError::LoginRefused(_))));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn courier_is_read_and_written_by_the_user() {
    let mut server = OldServer::courier(2).unwrap();
    reads_and_writes(&mut server, &own(), "INBOX.").await;
    assert!(last_uidl(&server, &own()).await.starts_with("UID"));

    let body = b"Subject: nul\r\n\r\na\0b\r\n";
    server.imap(&server.accounts()[0]).unwrap().append("INBOX", "", body).unwrap();
    let mut client = imap(&server, &own()).await.unwrap();
    client.examine(b"INBOX").await.unwrap();
    let messages = client.fetch_all(&uids("5"), FetchItems::MESSAGE).await.unwrap();
    assert_eq!(messages[0].body.as_deref(), Some(&body[..]));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn certificate_must_be_trusted_and_have_the_name() {
    let server = OldServer::dovecot(1).unwrap();
    let file = |name: &str| fs::read(server.ca_file().with_file_name(name)).unwrap();
    let other = OldServer::dovecot(1).map(|other| trust(&other)).unwrap();
    for (trust, name, failure) in [
        (trust(&server), "localhost", None),
        (trust(&server), "other.example", Some("not valid for name")),
        (other, "localhost", Some("invalid peer certificate")),
        (Trust::system(), "localhost", Some("UnknownIssuer")),
        (Trust::from_pem(&file("cert.pem")).unwrap(), "other.example", None),
        (Trust::unverified(), "other.example", None),
    ] {
        let mut endpoint = endpoint(server.ports().imaps, Security::Tls(trust));
        endpoint.tls_name = Some(name.to_owned());
        match (ImapClient::connect(&endpoint).await, failure) {
            (Ok(_), None) => {}
            (Err(ClientError::InvalidCertificate(text)), Some(failure))
                if text.contains(failure) => {}
            other => panic!("{name}: {other:?}"),
        }
    }
    assert!(Trust::from_pem(&file("key.pem")).is_err());
    let wrong_port = endpoint(server.ports().imap, Security::Tls(trust(&server)));
    let error = ImapClient::connect(&wrong_port).await.unwrap_err();
    assert!(error.to_string().ends_with("the port may expect STARTTLS"), "{error}");
}

#[tokio::test]
#[ignore = "needs --system"]
async fn dovecot_learns_the_address_of_a_proxied_client() {
    let server = OldServer::dovecot(1).unwrap();
    let origin = |client: &str| Origin {
        client: client.parse().unwrap(),
        server: "192.0.2.99:143".parse().unwrap(),
        session_id: "abc123".to_owned(),
        ttl: 4,
    };
    let by_header = Forwarding::ProxyProtocol(origin("[2001:db8::2]:5000"));
    for (ports, forwarding, address) in [
        (server.ports(), Forwarding::Xclient(origin("[::ffff:192.0.2.1]:5000")), "rip=192.0.2.1,"),
        (server.proxy_protocol_ports(), by_header, "rip=2001:db8::2,"),
    ] {
        let at = |port| Endpoint {
            forwarding: forwarding.clone(),
            ..endpoint(port, Security::StartTls(trust(&server)))
        };
        ImapClient::connect(&at(ports.imap)).await.unwrap().login(&own()).await.unwrap();
        Pop3Client::connect(&at(ports.pop3)).await.unwrap().login(&own()).await.unwrap();
        SieveClient::connect(&at(ports.managesieve)).await.unwrap().login(&own()).await.unwrap();
        let is_login = |line: &&str| line.contains("Login: ") && line.contains(address);
        let logged = || server.log().lines().filter(is_login).count() == 3;
        let waited = wait_until(Duration::from_secs(30), address, logged);
        waited.unwrap_or_else(|error| panic!("{error}\n{}", server.log()));
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn dovecot_without_acl_user_hides_the_inbox_from_the_master() {
    let mut options = OldServerOptions::new(Software::Dovecot, 1);
    options.more = "plugin {\n acl_user = master\n}\nmail_max_userip_connections = 2".to_owned();
    let server = OldServer::start(options).unwrap();
    let mut client = imap(&server, &master(MasterForm::Plain)).await.unwrap();
    assert!(matches!(client.examine(b"INBOX").await, Err(ClientError::Refused { .. })));

    // Its limit of connections is no wrong password either.
    let _second = imap(&server, &own()).await.unwrap();
    let mut more = Vec::new();
    let error = loop {
        assert!(more.len() < 20, "no limit");
        match imap(&server, &own()).await {
            Ok(client) => more.push(client),
            Err(error) => break error,
        }
    };
    assert!(error.is_temporary() && error.to_string().contains("Maximum number"), "{error}");
}

#[tokio::test]
#[ignore = "needs --system"]
async fn dovecot_drops_the_connection_at_a_file_with_a_wrong_size() {
    let server = OldServer::dovecot(1).unwrap();
    let mut client = imap(&server, &own()).await.unwrap();
    append(&mut client, b"Subject: nul\r\n\r\na\0b\r\n").await;
    let new = server.maildir(&server.accounts()[0]).join("new");
    fs::write(new.join("1700000000.M1P1.old,S=900,W=903"), "Subject: short\n\ntext\n").unwrap();
    client.examine(b"INBOX").await.unwrap();
    append(&mut client, BODY).await;
    let mut fetch = client.fetch(&uids("1:3"), FetchItems::MESSAGE).await.unwrap();
    assert!(fetch.next().await.unwrap().unwrap().body.unwrap().ends_with(b"a\x80b\r\n"));
    assert!(fetch.next().await.unwrap_err().is_temporary());
    assert_eq!(fetch.missing(), uids("2:3"));

    let mut client = imap(&server, &own()).await.unwrap();
    client.examine(b"INBOX").await.unwrap();
    let last = client.fetch_all(&uids("3"), FetchItems::MESSAGE).await.unwrap();
    assert_eq!(last[0].body.as_deref(), Some(BODY));
}
