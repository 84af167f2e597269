//! Tests against scripted servers on loopback, for answers that real servers give only rarely.

mod entries;
mod fake_server;
mod logins;
mod snapshots;
mod tls;

use std::path::Path;

use mailrook_config::{Config, LdapConfig};
use tempfile::TempDir;

use crate::{
    EntryId, LdapClient,
    entry::{Attribute, Entry},
};

const SERVICE_DN: &str = "cn=mailrook,dc=test";
const ANN_DN: &str = "uid=ann,dc=test";

/// Parses `[ldap]` with the required keys and `more`.
fn config(folder: &Path, urls: &[&str], preset: &str, more: &str) -> LdapConfig {
    let timeout = match more.contains("timeout") {
        true => "",
        false => "timeout = \"1m\"",
    };
    let text = format!(
        "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n[ldap]\n\
         urls = {urls:?}\npreset = {preset:?}\nbind_dn = {SERVICE_DN:?}\n\
         bind_password_file = \"password\"\nbase_dn = \"dc=test\"\n{timeout}\n{more}"
    );
    let config = Config::parse(&text, &folder.join("mailrook.toml"));
    config.unwrap().ldap.unwrap()
}

/// Returns a client, and the folder with its file `password`.
fn client(urls: &[&str], preset: &str, more: &str) -> (LdapClient, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("password"), "service\n").unwrap();
    let client = LdapClient::new(&config(folder.path(), urls, preset, more));
    (client.unwrap(), folder)
}

fn entry(dn: &str, attributes: &[(&str, &str)]) -> Entry {
    let empty = Entry { dn: dn.to_owned(), attributes: Vec::new() };
    let add = |entry, (name, value): &(&str, &str)| with_bytes(entry, name, value.as_bytes());
    attributes.iter().fold(empty, add)
}

fn with_bytes(mut entry: Entry, name: &str, value: &[u8]) -> Entry {
    entry.attributes.push(Attribute { description: name.to_owned(), values: vec![value.to_vec()] });
    entry
}

/// User whose ID and login name are both `uid`.
fn person(uid: &str) -> Entry {
    let mail = format!("{uid}@example.org");
    let attributes = [("entryUUID", uid), ("uid", uid), ("mail", mail.as_str())];
    entry(&format!("uid={uid},dc=test"), &attributes)
}

fn id(text: &str) -> EntryId {
    EntryId(text.to_owned())
}
