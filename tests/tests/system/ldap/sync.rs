//! Changes in slapd, and what a sync makes of them.

use std::io::ErrorKind;
use std::net::TcpListener;

use mailrook_tests::ldap::{RaftWrites, Slapd, SlapdOptions};
use serde_json::json;

use crate::ldap::manual;
use crate::ldap::site::{LOCAL, Site, people, settings, subjects};

#[test]
#[ignore = "needs --system"]
fn accounts_and_groups_are_synced_from_slapd() {
    let referred_to = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = referred_to.local_addr().unwrap();
    let staff = [Slapd::person_dn("alice"), Slapd::group_dn("team")];
    let team = [Slapd::person_dn("bob"), Slapd::group_dn("staff")];
    let entries = [
        Slapd::person("alice", "alice@example.test", "mail: smith@example.test\n"),
        people(&["bob", "carol", "dave"]),
        Slapd::group("staff", Some("staff@example.test"), &staff),
        Slapd::group("team", None, &team),
        format!(
            "dn: ou=branch,dc=example,dc=org\nobjectClass: referral\nobjectClass: extensibleObject\n\
             ou: branch\nref: ldap://{address}/ou=branch,dc=example,dc=org\n\n"
        ),
    ];
    let slapd =
        Slapd::start(SlapdOptions { entries: &entries.concat(), ..SlapdOptions::default() })
            .unwrap();
    // Without the guard against mass disabling, which would hide the effect of a truncated result.
    let site = Site::start(1, &(settings(&slapd, "openldap") + "disable_percent_max = 100\n"));

    site.sync();
    assert_eq!(site.enabled(), ["alice", "bob", "carol", "dave"]);
    site.imap(0, LOCAL, &site.node.account(0).password).unwrap();
    referral_is_not_followed(&slapd, &referred_to);
    unchanged_sync_writes_nothing(&site);
    nested_group_is_a_list_and_an_acl_subject(&site, &slapd);
    truncated_result_removes_nobody(&site, &slapd);
    rename_keeps_the_mail(&site, &slapd);
    reused_address_gets_no_old_mail(&site, &slapd);
}

#[test]
#[ignore = "needs --long"]
fn mistyped_attribute_in_ldap_disabled_filter_is_reported() {
    let slapd =
        Slapd::start(SlapdOptions { entries: &people(&["bob"]), ..SlapdOptions::default() })
            .unwrap();
    let with =
        |name| settings(&slapd, "openldap") + &format!("disabled_filter = '({name}=former)'\n");
    let site = Site::start(1, &with("employeeType"));
    assert_eq!(site.sync()["problems"], json!([]));

    let site = Site::start(1, &with("employeType"));
    let problems = site.json(0, "account sync")["problems"].to_string();
    assert!(problems.contains("cannot evaluate ldap.disabled_filter"), "{problems}");
}

#[test]
#[ignore = "needs --system"]
fn external_members_and_senders_of_a_group_are_synced_from_slapd() {
    let members = ["alice", "far"].map(Slapd::person_dn);
    let owner = format!("owner: {}\nmail:", Slapd::person_dn("alice"));
    let entries = [
        people(&["alice"]),
        Slapd::person("far", "far@partner.test", "employeeType: partner\n"),
        Slapd::group("staff", Some("staff@example.test"), &members).replace("mail:", &owner),
    ];
    let slapd =
        Slapd::start(SlapdOptions { entries: &entries.concat(), ..SlapdOptions::default() })
            .unwrap();
    let mut site = Site::start(1, &settings(&slapd, "openldap"));
    let problems = site.json(0, "account sync")["problems"].to_string();
    assert!(problems.contains("1 of its members: uid=far,"), "{problems}");
    assert!(!site.run("alias list").contains("far@partner.test"));
    site.deliver(0, "staff@example.test", "open").unwrap();

    let more = "contact_filter = '(employeeType=partner)'\nsender_attributes = ['owner']\n";
    site.node.restart_with(more).unwrap();
    site.sync();
    assert!(site.run("alias list").contains("far@partner.test"));
    let refusal = site.deliver(0, "staff@example.test", "restricted");
    assert!(refusal.unwrap_err().to_string().contains("said 550"));
    let open = ["alias", "senders", "staff@example.test", "anyone"];
    let refusal = String::from_utf8(site.node.command(&open).unwrap().stderr).unwrap();
    assert!(refusal.contains("change its senders in LDAP"), "{refusal}");
}

fn referral_is_not_followed(slapd: &Slapd, referred_to: &TcpListener) {
    let found = slapd.tools().search(Slapd::BASE, "(mail=*)", "mail");
    assert!(found.unwrap().contains("# refldap://127.0.0.1:"));
    referred_to.set_nonblocking(true).unwrap();
    assert_eq!(referred_to.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

/// Background jobs of a new node write to the directory too, a few times in all: one records that
/// SCRAM is no longer offered. A sync that writes does so every time.
fn unchanged_sync_writes_nothing(site: &Site) {
    let last_index = || RaftWrites::of(&site.node).unwrap().directory;
    let writes_nothing = |_| {
        let before = last_index();
        assert_eq!(site.sync()["counts"], json!({}));
        last_index() == before
    };
    assert!((0..10).any(writes_nothing), "every sync wrote to the directory");
}

/// The group `team` is a member of `staff`, and the other way round.
fn nested_group_is_a_list_and_an_acl_subject(site: &Site, slapd: &Slapd) {
    let may_read = |uid: &str| {
        let mut imap = site.imap(0, uid, &format!("{uid}-secret")).unwrap();
        let examine = format!("EXAMINE \"Other Users/{LOCAL}/INBOX\"");
        imap.command(&examine).unwrap().is_ok()
    };
    site.run(&format!("share add {LOCAL} staff@example.test read --mailbox INBOX"));
    site.deliver(0, "staff@example.test", "first").unwrap();
    let explained = site.json(0, "account sync --explain staff@example.test");
    assert!(explained.to_string().contains("is a group"), "{explained}");
    assert_eq!(["alice", "bob", "carol"].map(may_read), [true, true, false]);

    let (team, carol) = (Slapd::group_dn("team"), Slapd::person_dn("carol"));
    slapd.tools().replace(&team, "member", &[&carol]).unwrap();
    site.sync();
    site.deliver(0, "staff@example.test", "second").unwrap();
    assert_eq!(["alice", "bob", "carol"].map(may_read), [true, false, true]);
    assert_eq!(site.inbox(0, "alice"), ["first", "second"]);
    assert_eq!(site.inbox(0, "bob"), ["first"]);
    assert_eq!(site.inbox(0, "carol"), ["second"]);
}

fn truncated_result_removes_nobody(site: &Site, slapd: &Slapd) {
    let state = || (site.accounts(), site.run("alias list"));
    let before = state();
    slapd.set_limits("size=2").unwrap();
    let error = site.failing_sync();
    assert!(error.contains("size limit"), "{error}");
    assert_eq!(state(), before);
    site.await_problems(0, |problems| problems.contains("size limit"));

    slapd.set_limits("size=unlimited").unwrap();
    assert_eq!(site.sync()["counts"], json!({}));
    site.await_problems(0, str::is_empty);
}

fn rename_keeps_the_mail(site: &Site, slapd: &Slapd) {
    let (old, new) = (Slapd::person_dn("alice"), Slapd::person_dn("alison"));
    let rename = format!("dn: {old}\nchangetype: modrdn\nnewrdn: uid=alison\ndeleteoldrdn: 1\n");
    slapd.tools().modify(&rename).unwrap();
    let addresses = ["alison@example.test", "smith@example.test"];
    slapd.tools().replace(&new, "mail", &addresses).unwrap();
    // Without the refint overlay, the group keeps the old DN until an administrator corrects it.
    let problems = site.json(0, "account sync")["problems"].to_string();
    assert!(problems.contains(&old), "{problems}");
    let (staff, team) = (Slapd::group_dn("staff"), Slapd::group_dn("team"));
    let members = [new.as_str(), team.as_str()];
    slapd.tools().replace(&staff, "member", &members).unwrap();
    site.sync();

    assert_eq!(site.enabled(), ["alison", "bob", "carol", "dave"]);
    site.deliver(0, "alison@example.test", "new name").unwrap();
    site.deliver(0, "smith@example.test", "alias").unwrap();
    let refusal = site.deliver(0, "alice@example.test", "old name");
    assert!(refusal.unwrap_err().to_string().contains("said 550"));
    let imap = site.imap(0, "alison", "alice-secret").unwrap();
    assert_eq!(subjects(imap), ["first", "second", "new name", "alias"]);
    site.assert_refused(0, "alice", "alice-secret", "AUTHENTICATIONFAILED");
}

/// The new entry has the old one's DN and address, and no sync sees the gap between them.
fn reused_address_gets_no_old_mail(site: &Site, slapd: &Slapd) {
    let id = site.accounts()["bob@example.test"]["id"].clone();
    assert_eq!(site.inbox(0, "bob"), ["first"]);
    slapd.tools().delete(&Slapd::person_dn("bob")).unwrap();
    let newcomer = people(&["bob"]).replace("bob-secret", "newcomer-secret");
    slapd.tools().modify(&newcomer).unwrap();
    site.sync();

    site.deliver(0, "bob@example.test", "welcome").unwrap();
    site.assert_refused(0, "bob@example.test", "bob-secret", "AUTHENTICATIONFAILED");
    let imap = site.imap(0, "bob", "newcomer-secret").unwrap();
    assert_eq!(subjects(imap), ["welcome"]);
    let mut accounts = site.accounts().into_iter();
    let (address, former) = accounts.find(|(_, account)| account["id"] == id).unwrap();
    assert_eq!(former["enabled"], false);
    let kept = site.json(0, &format!("account show {address}"));
    assert_eq!(kept["usage"]["messages"], 1, "{kept}");
}

/// Attributes and classes that the preset and its page use, under the OID arc for examples (RFC 5612).
const FREEIPA_SCHEMA: &str = "\
attributetype ( 1.3.6.1.4.1.32473.1.1 NAME 'ipaUniqueID' EQUALITY caseIgnoreMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.15 )
attributetype ( 1.3.6.1.4.1.32473.1.2 NAME 'nsAccountLock' EQUALITY caseIgnoreMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.15 )
attributetype ( 1.3.6.1.4.1.32473.1.3 NAME 'passwordExpirationTime' SYNTAX 1.3.6.1.4.1.1466.115.121.1.24 )
attributetype ( 1.3.6.1.4.1.32473.1.4 NAME 'nsSizeLimit' SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )
attributetype ( 1.3.6.1.4.1.32473.1.5 NAME 'nsLookThroughLimit' SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )
attributetype ( 1.3.6.1.4.1.32473.1.6 NAME 'nsPagedSizeLimit' SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )
attributetype ( 1.3.6.1.4.1.32473.1.7 NAME 'nsPagedLookThroughLimit' SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )
objectclass ( 1.3.6.1.4.1.32473.2.1 NAME 'nsContainer' STRUCTURAL MUST cn )
objectclass ( 1.3.6.1.4.1.32473.2.2 NAME 'ipaObject' AUXILIARY MUST ipaUniqueID MAY nsAccountLock )
objectclass ( 1.3.6.1.4.1.32473.2.3 NAME 'ipaUserGroup' AUXILIARY )";

/// FreeIPA itself does not run here: this checks the preset and its page against its layout.
#[test]
#[ignore = "needs --long"]
fn freeipa_guide_works_against_slapd_with_the_freeipa_layout() {
    let container = |name: &str, parent: &str| {
        format!("dn: cn={name},{parent}dc=example,dc=org\nobjectClass: nsContainer\n\n")
    };
    let user = |uid: &str, tree: &str, more: &str| {
        let more = format!("objectClass: ipaObject\nipaUniqueID: id-of-{uid}\n{more}");
        Slapd::person(uid, &format!("{uid}@example.test"), &more)
            .replace("ou=people", &format!("cn=users,cn={tree}"))
    };
    let members = ["uid=alice,cn=users,cn=accounts,dc=example,dc=org".to_owned()];
    let classes =
        "objectClass: ipaUserGroup\nobjectClass: ipaObject\nipaUniqueID: id-of-staff\nmail:";
    let entries = [
        container("accounts", ""),
        container("users", "cn=accounts,"),
        container("groups", "cn=accounts,"),
        container("etc", ""),
        container("sysaccounts", "cn=etc,"),
        container("compat", ""),
        container("users", "cn=compat,"),
        user("alice", "accounts", ""),
        user("alice", "compat", ""),
        user("bob", "accounts", "nsAccountLock: FALSE\n"),
        Slapd::group("staff", Some("staff@example.test"), &members)
            .replace("ou=groups", "cn=groups,cn=accounts")
            .replace("mail:", classes),
    ];
    let slapd = Slapd::start(SlapdOptions {
        global: FREEIPA_SCHEMA,
        database: "",
        entries: &entries.concat(),
    })
    .unwrap();
    let tools = slapd.tools();
    let admin = format!("{} -w {}", tools.admin, tools.password);
    let server = [
        ("ldaps://ipa1.example.org", &*tools.url),
        ("\"cn=Directory Manager\" -W", &*admin),
        // In FreeIPA, the limits are operational attributes, which every entry may have.
        ("uid: mailrook", "objectClass: extensibleObject\nuid: mailrook"),
    ];
    let prelude = format!("export LDAPTLS_CACERT={:?}", tools.ca);
    let manual = manual::follow("freeipa", tools, &server, &prelude);
    let site = &manual.site;

    assert_eq!(site.sync()["users"], 2);
    assert_eq!(site.enabled(), ["alice", "bob"]);
    assert_eq!(site.accounts()["alice@example.test"]["ldap_id"], "id-of-alice");
    site.deliver(0, "staff@example.test", "hello").unwrap();
    assert_eq!(site.inbox(0, "alice"), ["hello"]);

    let bob = "uid=bob,cn=users,cn=accounts,dc=example,dc=org";
    tools.replace(bob, "nsAccountLock", &["TRUE"]).unwrap();
    site.sync();
    assert_eq!(site.enabled(), ["alice"]);
}
