//! Dovecot's databases and namespaces, in the syntax of 2.3 and of 2.4.

use super::*;

const VERSION_2_3: &str = "
protocols = imap lmtp
auth_default_realm = a.test
mail_location = maildir:~/Maildir
ssl_cert = </c.pem
ssl_key = </k.pem
service imap-login {
  inet_listener imaps {
    address = 192.0.2.1
    port = 9993
  }
}
passdb {
  driver = passwd-file
  master = yes
  args = /etc/dovecot/masters
}
passdb {
  driver = passwd-file
  args = scheme=SHA512-CRYPT /etc/dovecot/users
}
userdb {
  driver = static
  default_fields = uid=vmail quota_rule=*:storage=1G
}
namespace {
  inbox = yes
  prefix = INBOX.
}
namespace {
  type = shared
  prefix = Shared.%%n.
}
namespace {
  type = public
  prefix = Public.
}
";

/// The same site, in spellings that `doveconf` 2.4.1 accepts.
const VERSION_2_4: &str = "
dovecot_config_version = 2.4.0
dovecot_storage_version = 2.4.0
protocols = pop3 lmtp
protocols {
  imap = yes
  pop3 = no
}
auth_default_domain = a.test
auth_allow_cleartext = no
mail_driver = maildir
base_dir = /run/x
state_dir = $SET:base_dir
ssl_server {
  cert_file = /c.pem
  key_file = /k.pem
}
service imap-login {
  inet_listener imaps {
    listen = 192.0.2.1
    inet_listener_port = 9993
  }
}
passdb masters {
  driver = passwd-file
  passdb_master = yes
  passwd_file_path = /etc/dovecot/masters
}
passdb passwd-file {
  default_password_scheme = SHA512-CRYPT
  passwd_file_path = /etc/dovecot/users
}
userdb static {
  fields {
    uid = vmail
    quota_storage_size:default = 1G
  }
}
namespace inbox {
  inbox = yes
  namespace_prefix = INBOX.
}
namespace others {
  type = shared
  prefix = Shared.$username.
}
namespace all {
  type = public
  prefix = Public.
}
";

fn translate_conf(conf: &str) -> Translation {
    translate_files(&[
        ("dovecot.conf", conf),
        ("main.cf", "myhostname = mail.a.test\nmydestination =\n"),
        ("master.cf", ""),
        ("users", "ann@a.test:X5Na1386BDVAo::::::userdb_quota_rule=*:bytes=1G\n"),
        ("quotas", "ann@a.test:::::::userdb_quota_rule=*:bytes=2G\n"),
        ("masters", "admin@b.test:{PLAIN}hunter2\n"),
    ])
}

#[test]
fn both_versions_of_a_site_translate_alike() {
    let [old, new] = [VERSION_2_3, VERSION_2_4].map(translate_conf);
    assert_eq!(old.settings, new.settings);
    assert_settings(
        &new,
        r#"tls.certificate = [{ chain = "/c.pem", key = "/k.pem" }]
        login.default_domain = "a.test"
        listen = { imap = ["*:143"], imaps = ["192.0.2.1:9993"], pop3 = [] }"#,
    );
    for commands in [commands(&old), commands(&new)] {
        let [domain, import, namespace] = &commands[..] else { panic!("{commands:?}") };
        assert_eq!(domain, "domain add a.test");
        assert!(import.starts_with("account import --scheme SHA512-CRYPT /"));
        let expected = "namespace set --separator . --personal INBOX. --other-users Shared.%n.";
        assert_eq!(namespace, expected);
    }
    let expected =
        ["passdb 1/driver", "userdb 1/default_fields", "namespace 3/prefix", "mail_location"];
    assert_eq!(noted(&old), expected);
    let expected = [
        "passdb masters/driver",
        "userdb static/fields/quota_storage_size:default",
        "namespace all/prefix",
    ];
    assert_eq!(noted(&new), expected);
    let future = translate_conf("dovecot_config_version = 2.5.0\n");
    assert!(noted(&future).contains(&"dovecot_config_version"));
}

#[test]
fn missing_protocol_files_get_a_note_and_disable_nothing() {
    let include = "!include_try /nonexistent/protocols.d/*.protocol";
    let translation = translate_conf(include);
    assert!(noted(&translation).contains(&include));
    assert_settings(&translation, r#"listen.managesieve = ["*:4190"]"#);
}

#[test]
fn passwd_files_default_to_crypt_and_separate_quotas_get_a_note() {
    for (file, has_note) in [("users", false), ("masters", false), ("quotas", true)] {
        let translation = translate_conf(&format!(
            "passdb {{\n driver = passwd-file\n args = /etc/dovecot/users\n}}\n\
             userdb {{\n driver = passwd-file\n args = /etc/dovecot/{file}\n}}\n"
        ));
        assert!(commands(&translation)[1].starts_with("account import --scheme CRYPT /"));
        assert_eq!(noted(&translation).contains(&"userdb 1/driver"), has_note);
    }
}

#[test]
fn ssl_no_disables_implicit_tls_and_acl_user_is_not_needed() {
    let conf = "protocols = imap pop3\nssl = no\nplugin {\n acl_user = %u\n}\n";
    let translation = translate_files(&[("dovecot.conf", conf)]);
    assert_settings(&translation, "listen.imaps = []\nlisten.pop3s = []");
    assert!(!noted(&translation).contains(&"plugin/acl_user"));
}

#[test]
fn pop3_keeps_dovecots_locking_and_flag_updates() {
    for (conf, expected) in [
        ("", "lock_session = false, mark_seen = true"),
        ("pop3_lock_session = yes\n", "lock_session = true, mark_seen = true"),
        (
            "pop3_no_flag_updates = no\nprotocol pop3 {\n pop3_no_flag_updates = yes\n}\n",
            "lock_session = false, mark_seen = false",
        ),
    ] {
        let conf = format!("protocols = pop3\n{conf}");
        let translation = translate_files(&[("dovecot.conf", conf.as_str())]);
        assert_settings(&translation, &format!("pop3 = {{ {expected} }}"));
    }
    let without = translate_files(&[("dovecot.conf", "protocols = imap\n")]);
    assert!(!without.settings.contains("mark_seen"));
}
