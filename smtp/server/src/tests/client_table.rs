//! Rights of list managers, applications, MTAs and gateways.

use std::sync::Arc;

use mailrook_auth::{AccountBindings, BoundSetting};
use mailrook_config::SmtpClientConfig;
use mailrook_directory::domain_controls::DomainSuspension;
use mailrook_hooks::smtp_filter::{FilterSession, SmtpConnectionInfo, SmtpFilter};
use mailrook_shared_state::policies;
use mailrook_smtp_proto::SmtpServiceKind::{self, Mx, Submission};
use mailrook_store_api::{
    AccountDirectory,
    meta::{FormerOwner, MetaCommand},
    shard::SenderTrust,
};
use mailrook_types::{Address, AddressPattern, Domain, ReversePath};
use parking_lot::Mutex;

use super::{
    outgoing_content::NamingSigner,
    relay_permission::relay,
    rig::{Client, Rig},
    sieve::script,
    submission::user,
};
use crate::{RelayPermission, Right, SendingLimits};

const USER1: &str = "user1@example.test";
const USER2: &str = "user2@example.test";
const SHOP: &str = "shop@example.test";
const BOSS: &str = "boss@other.test";
const VISITOR: &str = "visitor@far.test";
const REMOTE: &str = "x@elsewhere.test";

fn entry(preset: &str, keys: &str) -> Vec<SmtpClientConfig> {
    SmtpClientConfig::parse_all(&format!("[[smtp_client]]\npreset = '{preset}'\n{keys}")).unwrap()
}

fn network(preset: &str, keys: &str) -> Vec<SmtpClientConfig> {
    entry(preset, &format!("networks = ['192.0.2.0/28']\n{keys}"))
}

async fn server(clients: Vec<SmtpClientConfig>) -> Rig {
    Rig::open_with(
        |settings| settings.clients = clients,
        |outgoing| outgoing.signers = Some(Arc::new(NamingSigner(String::new()))),
    )
    .await
}

async fn connect(rig: &Rig) -> Client {
    let mut client = rig.connect(Mx);
    client.hello().await;
    client
}

/// Sends a message, and returns the first refusal or the final reply.
async fn send(client: &mut Client, sender: &str, author: &str, to: &str) -> String {
    let mut reply = String::new();
    for line in [
        "RSET".to_owned(),
        format!("MAIL FROM:<{sender}>"),
        format!("RCPT TO:<{to}>"),
        "DATA".to_owned(),
        format!("From: {author}\r\n\r\ntext\r\n."),
    ] {
        client.send(format!("{line}\r\n").as_bytes()).await;
        reply = client.reply().await;
        if reply.starts_with(['4', '5']) {
            break;
        }
    }
    reply
}

async fn accept(client: &mut Client, sender: &str, author: &str, to: &str) {
    let reply = send(client, sender, author, to).await;
    assert!(reply.starts_with("250"), "{sender}, {author}: {reply}");
}

/// Returns the domain that signed the first queued message; empty if none did.
async fn signer(rig: &Rig) -> String {
    let prefix = rig.queued().await[0].prefix();
    let domain = prefix.lines().find_map(|line| line.strip_prefix("DKIM-Signature: d="));
    domain.unwrap_or_default().to_owned()
}

#[tokio::test]
async fn list_post_is_signed_for_the_list() {
    for author in [VISITOR, BOSS] {
        for to in [REMOTE, USER2] {
            let rig = server(network("list-manager", "senders = ['@example.test']")).await;
            script(&rig, USER2, r#"redirect "x@elsewhere.test";"#).await;
            accept(&mut connect(&rig).await, SHOP, author, to).await;
            assert_eq!(signer(&rig).await, "example.test", "{author} to {to}");
        }
    }
}

#[tokio::test]
async fn login_is_signed_for_another_domain_only_by_right() {
    let any = || entry("application", "logins = ['*']");
    let keys = "logins = ['user1@example.test']\nsigning_domains = ['other.test']";
    for to in [REMOTE, USER2] {
        for (clients, expected) in
            [(any(), "example.test"), (entry("application", keys), "other.test")]
        {
            let rig = server(clients).await;
            script(&rig, USER2, r#"redirect "x@elsewhere.test";"#).await;
            accept(&mut user(&rig).await, USER1, BOSS, to).await;
            assert_eq!(signer(&rig).await, expected, "{to}");
        }
    }
    let rig = server(entry("application", "logins = ['user2@example.test']")).await;
    let reply = send(&mut user(&rig).await, USER1, BOSS, REMOTE).await;
    assert!(reply.starts_with("550"), "{reply}");
}

#[tokio::test]
async fn account_that_loses_a_signature_is_recorded() {
    let rig = Rig::open_with(
        |settings| settings.clients = entry("application", "logins = ['*']"),
        |outgoing| outgoing.signers = Some(Arc::new(NamingSigner(String::new()))),
    )
    .await;
    let mut client = user(&rig).await;
    for author in [USER2, BOSS, BOSS] {
        accept(&mut client, USER1, author, REMOTE).await;
    }
    let recorded = crate::withheld_signatures(&rig.twin).await.unwrap();
    assert_eq!(recorded, [(USER1.to_owned(), "other.test".to_owned())]);
}

#[tokio::test]
async fn mta_relays_any_sender_but_vouches_only_for_its_own() {
    for (sender, author, domain, may_bounce) in [
        (SHOP, SHOP, "example.test", true),
        ("SRS0=a=b=far.test=v@example.test", VISITOR, "example.test", true),
        ("", "postmaster@exchange.internal", "", true),
        (VISITOR, BOSS, "", false),
    ] {
        let rig = server(network("mta", "signing_domains = ['example.test']")).await;
        accept(&mut connect(&rig).await, sender, author, REMOTE).await;
        assert_eq!(signer(&rig).await, domain, "{sender}");
        let trust = rig.queued().await[0].envelope.custody.sender_trust;
        assert_eq!(trust == SenderTrust::Trusted, may_bounce, "{sender}");
    }
}

/// Filter that records the service of its latest session.
struct LatestService(Mutex<SmtpServiceKind>);

impl SmtpFilter for LatestService {
    fn open_session(&self, client: &SmtpConnectionInfo) -> Option<Box<dyn FilterSession>> {
        *self.0.lock() = client.service;
        None
    }
}

#[tokio::test]
async fn mail_outside_the_rights_is_filtered_and_delivered_as_inbound() {
    for clients in [relay(SHOP, ""), network("mta", "signing_domains = ['example.test']")] {
        let filter = Arc::new(LatestService(Mutex::new(Mx)));
        let rig = Rig::with_filter(filter.clone(), |settings| settings.clients = clients).await;
        let mut client = connect(&rig).await;
        for (sender, author, service) in
            [(VISITOR, VISITOR, Mx), (SHOP, SHOP, Submission), ("", VISITOR, Mx)]
        {
            accept(&mut client, sender, author, USER2).await;
            assert_eq!(*filter.0.lock(), service, "{sender}");
        }
        assert_eq!(rig.count(USER2).await, 3);
    }
}

#[tokio::test]
async fn refusal_names_the_missing_right() {
    for (clients, sender, author, right) in [
        (relay(SHOP, ""), VISITOR, SHOP, Right::Senders),
        (relay(SHOP, ""), SHOP, VISITOR, Right::Authors),
        (relay(SHOP, "relay = false"), SHOP, SHOP, Right::Relay),
        (network("gateway", ""), SHOP, SHOP, Right::Relay),
    ] {
        let rig = server(clients).await;
        let reply = send(&mut connect(&rig).await, sender, author, REMOTE).await;
        assert!(reply.contains("(client entry: "), "{reply}");
        assert!(reply.ends_with(right.hint()), "{reply}");
    }
    let rig = server(entry("device", "logins = ['*']\nrelay = false")).await;
    let reply = send(&mut user(&rig).await, USER1, USER1, REMOTE).await;
    assert!(reply.ends_with(Right::Relay.hint()), "{reply}");
}

#[tokio::test]
async fn listed_sender_covers_its_subaddresses() {
    let rig = server(relay(SHOP, "")).await;
    accept(&mut connect(&rig).await, "shop+x=far.example@example.test", SHOP, REMOTE).await;
}

#[tokio::test]
async fn listed_sender_without_an_account_takes_the_sites_delimiter() {
    let keys = "logins = ['*']\nsenders = ['shop@example.test']";
    let rig = server([relay(SHOP, ""), entry("device", keys)].concat()).await;
    let (name, value) = ("recipient-delimiters".to_owned(), Some(b"-".to_vec()));
    let alias = MetaCommand::AddAlias {
        address: Address::parse("shop-floor@example.test").unwrap(),
        targets: vec![Address::parse(USER2).unwrap()],
    };
    for command in [alias, MetaCommand::PutSetting { name, value }] {
        AccountDirectory::command(&rig.twin, command).await.unwrap();
    }
    for (local, code) in
        [("shop-x", '2'), ("shop_x", '5'), ("shop-floor", '5'), ("shop-floor-x", '5')]
    {
        let sender = format!("{local}@example.test");
        for mut client in [connect(&rig).await, user(&rig).await] {
            let reply = send(&mut client, &sender, &sender, REMOTE).await;
            assert!(reply.starts_with(code), "{sender}: {reply}");
        }
    }
}

#[tokio::test]
async fn recipient_may_have_an_empty_detail() {
    let rig = server(Vec::new()).await;
    for (local, code) in [("user2+", "250"), ("user2-", "550"), ("unknown+", "550")] {
        let to = format!("{local}@example.test");
        let reply = send(&mut connect(&rig).await, VISITOR, VISITOR, &to).await;
        assert!(reply.starts_with(code), "{to}: {reply}");
    }
    assert_eq!(rig.count(USER2).await, 1);
}

#[tokio::test]
async fn local_user_without_senders_only_passes_mail_on() {
    let rig = server(entry("device", "local_users = ['1001']\nsenders = []\nrelay = false")).await;
    let (boss, limits) = (Address::parse(BOSS).unwrap(), SendingLimits::default());
    let hosted = vec![AddressPattern::Domain(boss.domain.clone())];
    let defaults = RelayPermission::for_program(String::new(), hosted, boss.domain.clone(), limits);
    let permission = rig.front.program_permission(1001, None, defaults);
    assert!(!permission.is_sender_allowed(&boss) && !permission.rights.may_sign(&boss, None));
    assert!(permission.rights.is_foreign(&ReversePath::Null, None));
}

#[tokio::test]
async fn entry_of_a_local_user_replaces_the_hosted_domains() {
    let keys = "local_users = ['shop', '1001']\nsenders = ['@example.test']";
    let rig = server(entry("application", keys)).await;
    let (boss, limits) = (Address::parse(BOSS).unwrap(), SendingLimits::default());
    let hosted = vec![AddressPattern::Domain(boss.domain.clone())];
    let defaults = RelayPermission::for_program(String::new(), hosted, boss.domain.clone(), limits);
    for (uid, name, is_allowed) in
        [(1000, Some("shop"), false), (1001, None, false), (0, Some("root"), true)]
    {
        let permission = rig.front.program_permission(uid, name, defaults.clone());
        assert_eq!(permission.is_sender_allowed(&boss), is_allowed);
        assert_eq!(permission.rights.may_sign(&boss, None), is_allowed);
    }
}

#[tokio::test]
async fn client_cannot_send_as_a_suspended_domain() {
    let rig = server(network("application", "senders = ['@example.test', '@other.test']")).await;
    let key = DomainSuspension::key(&Domain::parse("other.test").unwrap());
    let change = policies::put(key, &DomainSuspension::default());
    policies::change(&rig.twin, vec![change]).await.unwrap().unwrap();
    let mut client = connect(&rig).await;
    for (sender, author, to) in [(BOSS, SHOP, REMOTE), (SHOP, BOSS, REMOTE), ("", BOSS, USER2)] {
        let reply = send(&mut client, sender, author, to).await;
        assert_eq!(reply, "450 4.7.1 the domain other.test is suspended");
    }
    accept(&mut client, SHOP, SHOP, REMOTE).await;
}

#[tokio::test]
async fn gateway_that_relays_gets_no_signature_for_inbound_mail() {
    for (to, domain) in [("away@example.test", ""), (REMOTE, "other.test")] {
        let rig = server(network("mta", "gateway = true\nsigning_domains = ['other.test']")).await;
        accept(&mut connect(&rig).await, BOSS, BOSS, to).await;
        assert_eq!(signer(&rig).await, domain, "{to}");
    }
}

#[tokio::test]
async fn foreign_author_is_queued_as_unverified() {
    for (author, is_verified) in [(USER1, true), (BOSS, false)] {
        let rig = server(entry("application", "logins = ['*']")).await;
        let mut client = user(&rig).await;
        let envelope = format!("C: MAIL FROM:<{USER1}>\nS: 250\nC: RCPT TO:<both@example.test>");
        client.talk(&format!("{envelope}\nS: 250\nC: DATA\nS: 354\nFrom: {author}")).await;
        rig.twin.set_reachable(false);
        client.talk("C: .\nS: 250").await;
        rig.twin.set_reachable(true);
        let origin = rig.queued().await[0].envelope.origin;
        let mailrook_store_api::shard::QueuedMessageOrigin::Deferred(_, provenance) = origin else {
            panic!("{origin:?}")
        };
        assert_eq!(provenance.is_author_verified, is_verified);
    }
}

#[tokio::test]
async fn gateway_is_exempt_from_the_rates_of_one_client() {
    let trusted = network("gateway", "gateway = false\nsenders_authenticated = true");
    for (clients, code) in [(network("gateway", ""), '2'), (trusted, '4')] {
        let rig = Rig::with(|settings| {
            settings.clients = clients;
            settings.smtp.client_messages_per_minute = 1;
            settings.smtp.client_recipients_per_minute = 1;
        })
        .await;
        let mut client = connect(&rig).await;
        accept(&mut client, VISITOR, VISITOR, USER1).await;
        let reply = send(&mut client, VISITOR, VISITOR, USER2).await;
        assert!(reply.starts_with(code), "{reply}");
    }
}

#[tokio::test]
async fn listed_login_is_the_account_that_it_is_bound_to() {
    // A former address of the user, and the user's address while it is bound to its former owner.
    for (listed, owner, code) in [(SHOP, USER1, '2'), (USER1, USER2, '5')] {
        let keys = format!("logins = ['{listed}']\nsenders = ['@example.test']");
        let rig = server(entry("application", &keys)).await;
        let [listed, owner] = [listed, owner].map(|of| Address::parse(of).unwrap());
        let owner = rig.twin.account_by_address(&owner).await.unwrap().unwrap();
        let bindings = AccountBindings::read(BoundSetting::SmtpLogins, &rig.twin).await.unwrap();
        assert!(bindings.replace(&listed, Some(owner.id), &rig.twin).await.unwrap());
        let reply = send(&mut user(&rig).await, USER2, USER2, REMOTE).await;
        assert!(reply.starts_with(code), "{listed}: {reply}");
    }
}

#[tokio::test]
async fn freed_address_neither_receives_nor_sends_as_a_subaddress() {
    let rig = server(Vec::new()).await;
    let (name, value) = ("recipient-delimiters".to_owned(), Some(b"+-".to_vec()));
    AccountDirectory::command(&rig.twin, MetaCommand::PutSetting { name, value }).await.unwrap();
    let former = FormerOwner { others: ["0a".to_owned()].into(), ..FormerOwner::default() };
    let freed = ["user1-lena@example.test", "user1+eu@example.test"]
        .map(|address| policies::put(FormerOwner::key(&Address::parse(address).unwrap()), &former));
    policies::change(&rig.twin, freed.into()).await.unwrap().unwrap();
    let (mut stranger, mut owner) = (connect(&rig).await, user(&rig).await);
    for (detail, code) in [("-lena", '5'), ("-lena-x", '5'), ("+eu", '5'), ("-x", '2'), ("+x", '2')]
    {
        let address = &format!("user1{detail}@example.test");
        for reply in [
            send(&mut stranger, VISITOR, VISITOR, address).await,
            send(&mut owner, address, USER1, REMOTE).await,
            send(&mut owner, USER1, address, REMOTE).await,
        ] {
            assert!(reply.starts_with(code), "{address}: {reply}");
        }
    }
}
