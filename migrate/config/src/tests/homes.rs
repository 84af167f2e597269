//! The search of home directories.

use std::{collections::BTreeSet, fs, os::unix::fs::symlink};

use mailrook_types::Address;

use crate::translate;

#[test]
fn homes_are_searched_or_named() {
    let dir = tempfile::tempdir().unwrap();
    let (root, path) = (dir.path().display(), |name: &str| dir.path().join(name));
    let write = |name: &str, text: &str| {
        fs::create_dir_all(path(name).parent().unwrap()).unwrap();
        fs::write(path(name), text).unwrap();
    };
    let forwards = ["bob/.forward+lists", "unix/.forward"];
    let scripts = ["a.test/ann/.dovecot.sieve"];
    for name in forwards.into_iter().chain(scripts) {
        write(name, "text");
    }
    symlink(path(scripts[0]), path("bob/.dovecot.sieve")).unwrap();
    write("passwd", &format!("unix:x:1000:1::{root}/unix:\n"));
    write("dovecot/users", &format!("bob@a.test:x::::{root}/bob::\n"));
    let users = ["ann@a.test", "bob@a.test", "eve@a.test"].map(|it| Address::parse(it).unwrap());
    let users = BTreeSet::from(users);
    for home in [
        format!("userdb {{\ndriver = static\nargs = uid=vmail home={root}/%d/%Ln\n}}"),
        format!("mail_home = {root}/%{{user | domain}}/%{{user | username}}"),
    ] {
        let databases = "userdb {\ndriver = passwd\n}\n\
                         userdb {\ndriver = passwd-file\nargs = /etc/dovecot/users\n}";
        write("dovecot/dovecot.conf", &format!("{databases}\n{home}\n"));
        let old = translate(None, Some(path("dovecot").as_path())).unwrap();
        let found = old.site.homes.search(&users);
        assert_eq!(Vec::from_iter(found.forwards), forwards.map(path));
        assert_eq!(Vec::from_iter(found.scripts), scripts.map(path));
        assert_eq!(Vec::from_iter(found.unsearched), ["eve@a.test"]);
    }
}

#[test]
fn system_users_are_the_people_in_passwd() {
    let dir = tempfile::tempdir().unwrap();
    let postfix = dir.path().join("postfix");
    fs::create_dir(&postfix).unwrap();
    fs::write(postfix.join("main.cf"), "myhostname = mx.a.test\nmydestination = a.test\n").unwrap();
    fs::write(dir.path().join("passwd"), "bin:x:2:2::/bin:\nAnn:x:1000:1::/home/ann:\n").unwrap();
    let users = translate(Some(postfix.as_path()), None).unwrap().site.system_users();
    assert_eq!(Vec::from_iter(users), [Address::parse("ann@a.test").unwrap()]);
}
