//! Runs the marked code blocks of the LDAP setup guide, with this machine's hosts and paths.

use std::process::{Command, Stdio};
use std::{env, fs};

use mailrook_tests::harness::mailrook_bin;
use mailrook_tests::ldap::{LdapTools, Slapd, SlapdOptions};
use tempfile::TempDir;

use crate::ldap::site::Site;

const PAGE: &str = include_str!("../../../../docs/guides/accounts/ldap-servers.md");

/// Node that was set up by the guide.
pub struct ManualSite {
    pub site: Site,
    /// Working directory of the commands, and the stand-in for `/etc/mailrook`.
    _folder: TempDir,
}

/// Follows the guide for `preset` to the first sync. `server` has the texts to replace for the LDAP
/// server, and `prelude` is run before its commands.
pub fn follow(
    preset: &str,
    tools: &LdapTools,
    server: &[(&str, &str)],
    prelude: &str,
) -> ManualSite {
    let folder = tempfile::tempdir().unwrap();
    let etc = format!("{}/etc/", folder.path().display());
    fs::create_dir(&etc).unwrap();
    fs::copy(&tools.ca, folder.path().join("ldap-ca.pem")).unwrap();
    // The node runs as this process's user.
    let local = [("/etc/mailrook/", &*etc), ("-o mailrook", "-o $(id -u)")];
    let mut page = PAGE.to_owned();
    for (text, replacement) in server.iter().chain(&local) {
        assert!(page.contains(text), "the page has no {text:?}");
        page = page.replace(text, replacement);
    }
    let on_server = block(&page, &format!("{preset} server"));
    let config = block(&page, &format!("{preset} config"));
    let (password, sync) = (block(&page, "password"), block(&page, "sync"));
    let run = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(folder.path());
        shell.env("PATH", env::var("PATH").unwrap() + ":/usr/sbin");
        let output = shell.stdin(Stdio::null()).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    };

    run(&format!("{prelude}\n{on_server}"));
    run(password);
    // The default timeout is too short for a busy machine.
    let site = Site::start(1, &format!("{config}timeout = \"1m\"\n"));
    site.run("domain add example.org");
    let (program, config) = (mailrook_bin().unwrap(), &site.node.info().config[0]);
    run(&format!("mailrook() {{ {program:?} --config {config:?} \"$@\"; }}\n{sync}"));
    ManualSite { site, _folder: folder }
}

/// Returns the code of the block that is marked with `name`.
fn block<'a>(page: &'a str, name: &str) -> &'a str {
    let marker = format!("<!-- test: {name} -->\n```");
    let Some((_, rest)) = page.split_once(marker.as_str()) else {
        panic!("the page has no block {name:?}");
    };
    let (_language, rest) = rest.split_once('\n').unwrap();
    rest.split_once("```").unwrap().0
}

#[test]
#[ignore = "needs --system"]
fn openldap_guide_works_as_written() {
    // More than the 500 entries at which Debian's slapd ends a search.
    let uids = (0..510).map(|n| format!("p{n}")).chain(["alice".to_owned()]);
    let people = uids.map(|uid| Slapd::person(&uid, &format!("{uid}@example.org"), ""));
    let slapd = Slapd::start(SlapdOptions {
        entries: &people.collect::<String>(),
        ..SlapdOptions::default()
    })
    .unwrap();
    let server = [
        ("ldap://ldap1.example.org", &*slapd.ldap_url()),
        ("ldapi:///", &*slapd.ldapi_url()),
        (" -W ", &*format!(" -w {} ", slapd.tools().password)),
    ];
    let manual = follow("openldap", slapd.tools(), &server, "");

    let site = &manual.site;
    assert_eq!(site.enabled().len(), 511);
    site.deliver(0, "alice@example.org", "hello").unwrap();
    assert_eq!(site.inbox(0, "alice"), ["hello"]);
    site.imap(0, "alice@example.org", "alice-secret").unwrap();
}
