//! Samba as a domain controller. One test, as provisioning takes longer than all its parts.

use mailrook_tests::harness::in_parallel;
use mailrook_tests::ldap::{LdapTools, Samba};

use crate::ldap::manual;
use crate::ldap::site::{Site, subjects};

const ALICE: &str = "CN=Smith\\, Alice,CN=Users,DC=ad,DC=example,DC=org";
const BOB: &str = "CN=Bob,CN=Users,DC=ad,DC=example,DC=org";
const TEAM: &str = "CN=Team,CN=Users,DC=ad,DC=example,DC=org";
const STAFF: &str = "CN=Staff,CN=Users,DC=ad,DC=example,DC=org";
const EVERYONE: &str = "CN=All,CN=Users,DC=ad,DC=example,DC=org";
const DOMAIN_USERS: &str = "CN=Domain Users,CN=Users,DC=ad,DC=example,DC=org";
const PASSWORD: &str = "First-secret-1";
const LOCKOUT_THRESHOLD: usize = 3;

#[test]
#[ignore = "needs --long"]
fn active_directory_guide_works_and_old_password_causes_no_lockout() {
    Samba::with(|samba| {
        let tools = samba.tools();
        tools.modify(&entries()).unwrap();
        let server = [("dc1.ad.example.org", "127.0.0.1")];
        let prelude = format!("export SMB_CONF_PATH={:?}", samba.conf());
        let mut manual = manual::follow("active-directory", tools, &server, &prelude);
        let site = &mut manual.site;

        // The sync has completed although a search from the domain's root returns referrals.
        let found = tools.search(Samba::BASE, "(mail=*)", "mail").unwrap();
        assert!(found.contains("# refldap"), "{found}");
        assert_eq!(site.enabled(), ["alice", "bob"]);
        addresses_groups_and_login_names_work(site);
        rename_keeps_the_mail_and_disabling_takes_effect(site, tools);
        // A node that remembers the old password accepts it if a bind takes three seconds.
        let no_cache = "password_cache_lifetime = \"0s\"\noutage_password_lifetime = \"0s\"\n";
        site.node.restart_with(no_cache).unwrap();
        old_password_does_not_lock_the_account(site, tools);
    })
    .unwrap();
}

fn entries() -> String {
    let enabled_user =
        format!("objectClass: user\nuserAccountControl: 512\n{}", Samba::password_line(PASSWORD));
    format!(
        "dn: {ALICE}\n{enabled_user}sAMAccountName: alice\nuserPrincipalName: asmith@ad.example.org\n\
         mail: alice@example.org\nproxyAddresses: SMTP:alice@example.org\n\
         proxyAddresses: smtp:smith@example.org\nproxyAddresses: sip:phone@example.org\n\n\
         dn: {BOB}\n{enabled_user}sAMAccountName: bob\nmail: bob@example.org\n\n\
         dn: {TEAM}\nobjectClass: group\nmember: {ALICE}\n\n\
         dn: {STAFF}\nobjectClass: group\nmail: staff@example.org\nmember: {TEAM}\nmember: {BOB}\n\n\
         dn: {EVERYONE}\nobjectClass: group\nmail: all@example.org\nmember: {DOMAIN_USERS}\n"
    )
}

fn addresses_groups_and_login_names_work(site: &Site) {
    site.deliver(0, "smith@example.org", "alias").unwrap();
    site.deliver(0, "staff@example.org", "group").unwrap();
    site.deliver(0, "all@example.org", "built-in").unwrap();
    let refusal = site.deliver(0, "phone@example.org", "not an SMTP address");
    assert!(refusal.unwrap_err().to_string().contains("said 550"));
    for login in ["alice@example.org", "alice", "asmith@ad.example.org", "EXAMPLE\\alice"] {
        let imap = site.imap(0, login, PASSWORD).unwrap();
        assert_eq!(subjects(imap), ["alias", "group", "built-in"], "{login}");
    }
}

fn rename_keeps_the_mail_and_disabling_takes_effect(site: &Site, tools: &LdapTools) {
    let robert = BOB.replace("Bob", "Robert");
    let rename = format!("dn: {BOB}\nchangetype: modrdn\nnewrdn: CN=Robert\ndeleteoldrdn: 1\n");
    tools.modify(&rename).unwrap();
    tools.replace(&robert, "mail", &["robert@example.org"]).unwrap();
    site.sync();
    let imap = site.imap(0, "robert@example.org", PASSWORD).unwrap();
    assert_eq!(subjects(imap), ["group", "built-in"]);

    tools.replace(&robert, "userAccountControl", &["514"]).unwrap();
    site.sync();
    assert_eq!(site.enabled(), ["alice"]);
}

fn old_password_does_not_lock_the_account(site: &Site, tools: &LdapTools) {
    let threshold = LOCKOUT_THRESHOLD.to_string();
    tools.replace(Samba::BASE, "lockoutThreshold", &[&threshold]).unwrap();
    // The domain does not count the two previous passwords as wrong.
    let [.., newest] = ["Second-secret-2", "Third-secret-3", "Fourth-secret-4"].map(|password| {
        let line = Samba::password_line(password);
        let change = format!("dn: {ALICE}\nchangetype: modify\nreplace: unicodePwd\n{line}");
        tools.modify(&change).unwrap();
        password
    });
    // A phone opens several connections at once, and tries again.
    for _ in 0..LOCKOUT_THRESHOLD {
        let attempt = |_| {
            site.assert_refused(0, "alice", PASSWORD, "AUTHENTICATIONFAILED");
            Ok(())
        };
        in_parallel(LOCKOUT_THRESHOLD, attempt).unwrap();
    }
    let count = tools.search(ALICE, "(objectClass=user)", "badPwdCount").unwrap();
    assert!(count.contains("badPwdCount: 1\n"), "{count}");
    site.imap(0, "alice", newest).unwrap();

    // Sent to the domain each time, the same password does lock the account.
    for _ in 0..LOCKOUT_THRESHOLD {
        tools.bind(ALICE, PASSWORD).unwrap_err();
    }
    let refusal = tools.bind(ALICE, newest).unwrap_err().to_string();
    assert!(refusal.contains("data 775"), "{refusal}");
}
