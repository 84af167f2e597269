//! Logins that slapd decides, over StartTLS.

use std::fs;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mailrook_tests::client::{Conn, Jmap, Pop3, Smtp, wire_error};
use mailrook_tests::harness::in_parallel;
use mailrook_tests::ldap::{Slapd, SlapdOptions};
use mailrook_tests::outside::Authority;

use crate::ldap::site::{Site, people, settings};

const ALICE: &str = "alice@example.test";
const REFUSED: &str = "AUTHENTICATIONFAILED";

#[test]
#[ignore = "needs --system"]
fn logins_on_every_protocol_are_verified_against_slapd() {
    let entries = people(&["alice", "bob"]) + &Slapd::person("pat(ops)", "pat@example.test", "");
    let slapd = Slapd::start(SlapdOptions {
        global: "allow bind_anon_dn",
        database: "",
        entries: &entries,
    })
    .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let ca = Authority::make(folder.path()).unwrap().certificate();
    let urls = [slapd.ldap_url(), slapd.ldaps_url()];
    let table = slapd.settings("openldap", &urls, Some(&ca));
    let more = "timeout = \"1m\"\npassword_cache_lifetime = \"0s\"\n";
    let mut site = Site::start(1, &(table + more));

    // Both URLs are tried, and neither gets the service account's password.
    let error = site.failing_sync();
    assert!(urls.iter().all(|url| error.contains(url)), "{error}");
    assert!(error.contains("certificate"), "{error}");
    assert_eq!(slapd.binds(Slapd::READER).unwrap(), 0);
    assert!(site.enabled().is_empty());

    fs::copy(&slapd.tools().ca, ca).unwrap();
    site.node.restart_with("").unwrap();
    assert_eq!(site.sync()["server"], slapd.ldap_url());
    assert!(slapd.binds(Slapd::READER).unwrap() > 0);
    empty_password_is_refused_though_slapd_accepts_it(&site, &slapd);
    filter_metacharacters_match_only_themselves(&site, &slapd);
    every_protocol_checks_the_password(&site);
    disabling_ends_connections_and_app_passwords(&site, &slapd);
}

#[test]
#[ignore = "needs --system"]
fn password_change_and_broken_settings_are_noticed() {
    let slapd = Slapd::start(SlapdOptions {
        entries: &people(&["alice", "bob"]),
        ..SlapdOptions::default()
    })
    .unwrap();
    let site =
        Site::start(1, &(settings(&slapd, "openldap") + "password_cache_lifetime = \"0s\"\n"));
    site.sync();

    // This preset has no limit on failed binds.
    for guess in ["a", "b", "c"] {
        site.assert_refused(0, ALICE, guess, REFUSED);
    }
    let mut stolen = site.imap(0, ALICE, "alice-secret").unwrap();
    let dn = Slapd::person_dn("alice");
    slapd.tools().replace(&dn, "userPassword", &["changed"]).unwrap();
    let mut own = site.imap(0, ALICE, "changed").unwrap();
    let last_words = String::from_utf8(stolen.conn.read_to_end().unwrap()).unwrap();
    assert!(last_words.starts_with("* BYE"), "{last_words}");
    own.ok("NOOP").unwrap();
    drop((stolen, own));

    let typo = "user_filter = \"(objectClass=inetOrgPersn)\"\n";
    let path = &site.node.info().config[0];
    let config = fs::read_to_string(path).unwrap();
    let reload = |text: &str| {
        fs::write(path, text).unwrap();
        site.run("reload");
    };
    reload(&format!("{config}{typo}"));
    site.imap(0, ALICE, "changed").unwrap();
    site.assert_refused(0, "bob", "bob-secret", "UNAVAILABLE");
    site.await_problems(0, |problems| problems.contains("no password can be checked"));

    reload(config.split_once("[ldap]").unwrap().0);
    site.assert_refused(0, ALICE, "changed", "UNAVAILABLE");
    site.await_problems(0, |problems| problems.contains("has no [ldap] section"));

    reload(&config);
    site.imap(0, "bob", "bob-secret").unwrap();
}

type Login = fn(&Site, &str, &str) -> io::Result<()>;

/// Login on each protocol, and a part of its refusal of a wrong password.
const PROTOCOLS: [(Login, &str); 5] = [
    (|site, user, password| site.imap(0, user, password).map(drop), REFUSED),
    (
        |site, user, password| Pop3::login(site.ports(0).pop3, user, password).map(drop),
        "-ERR [AUTH]",
    ),
    (
        |site, user, password| Smtp::login(site.ports(0).submission, user, password).map(drop),
        "said 535",
    ),
    (
        |site, user, password| {
            Jmap::login(site.ports(0).https, &site.node.info().ca, user, password).map(drop)
        },
        ": 401 ",
    ),
    (managesieve_login, "NO "),
];

fn managesieve_login(site: &Site, user: &str, password: &str) -> io::Result<()> {
    let mut conn = Conn::connect(site.ports(0).managesieve)?;
    while !conn.line()?.starts_with(b"OK") {}
    let plain = BASE64.encode(format!("\0{user}\0{password}"));
    conn.send(format!("AUTHENTICATE \"PLAIN\" \"{plain}\"\r\n").as_bytes())?;
    loop {
        match String::from_utf8_lossy(&conn.line()?) {
            line if line.starts_with('"') => {}
            line if line.starts_with("OK") => return Ok(()),
            line => return Err(wire_error(line)),
        }
    }
}

/// Tries a password on all protocols at once, as each failure is delayed; returns the refusals.
fn refusals(site: &Site, user: &str, password: &str) -> Vec<String> {
    let refusal = |at: usize| Ok(PROTOCOLS[at].0(site, user, password).unwrap_err().to_string());
    in_parallel(PROTOCOLS.len(), refusal).unwrap()
}

fn empty_password_is_refused_though_slapd_accepts_it(site: &Site, slapd: &Slapd) {
    let dn = Slapd::person_dn("alice");
    slapd.tools().bind(&dn, "").unwrap();
    assert_eq!(slapd.binds(&dn).unwrap(), 1);

    site.assert_refused(0, ALICE, "", REFUSED);
    refusals(site, ALICE, "");
    assert_eq!(slapd.binds(&dn).unwrap(), 1);
}

fn filter_metacharacters_match_only_themselves(site: &Site, slapd: &Slapd) {
    let explain = |login: &str| {
        let output = site.node.command(&["account", "sync", "--explain", login]);
        output.unwrap().status.code()
    };
    let binds = slapd.binds("uid=").unwrap();
    // Unescaped, each would find Alice and nobody else.
    let logins = ["al*", "x)(uid=alice", "\\61lice"];
    for login in logins {
        site.assert_refused(0, login, "alice-secret", REFUSED);
        assert_eq!(explain(login), Some(1), "{login}");
    }
    assert_eq!(slapd.binds("uid=").unwrap(), binds);
    assert!(slapd.log().unwrap().contains("(uid=al\\2A)"));

    assert_eq!(explain("pat(ops)"), Some(0));
    site.imap(0, "pat(ops)", "pat(ops)-secret").unwrap();
}

fn every_protocol_checks_the_password(site: &Site) {
    for (login, _) in PROTOCOLS {
        login(site, ALICE, "alice-secret").unwrap();
        login(site, "Alice", "alice-secret").unwrap();
    }
    let refusals = refusals(site, ALICE, "bob-secret");
    for (refusal, (_, expected)) in refusals.iter().zip(PROTOCOLS) {
        assert!(refusal.contains(expected), "{refusal}");
    }
}

fn disabling_ends_connections_and_app_passwords(site: &Site, slapd: &Slapd) {
    let bob = "bob@example.test";
    let added = site.json(0, &format!("account password add {bob} phone --app"));
    let passwords = ["bob-secret", added["app_password"].as_str().unwrap()];
    let sessions = passwords.map(|password| site.imap(0, bob, password).unwrap());
    let mut bystander = site.imap(0, ALICE, "alice-secret").unwrap();

    // slapd still accepts the password of an expired shadow account.
    let expire = format!(
        "dn: {}\nchangetype: modify\nadd: objectClass\nobjectClass: shadowAccount\n-\n\
         add: shadowExpire\nshadowExpire: 1\n",
        Slapd::person_dn("bob")
    );
    slapd.tools().modify(&expire).unwrap();
    site.sync();
    assert_eq!(site.enabled(), ["alice", "pat"]);
    for (mut session, password) in sessions.into_iter().zip(passwords) {
        let last_words = String::from_utf8(session.conn.read_to_end().unwrap()).unwrap();
        assert!(last_words.starts_with("* BYE"), "{last_words}");
        let refusal = site.imap(0, bob, password).map(drop).unwrap_err();
        assert!(refusal.to_string().contains(" NO ["), "{refusal}");
    }
    bystander.ok("NOOP").unwrap();
}
