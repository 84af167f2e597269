//! Debian's Dovecot, set up as the manual's page for it says.

use std::fs;
use std::io;
use std::process::Command;

use super::{MASTER_PASSWORD, MASTER_USER, OldServer};
use crate::harness::Ports;
use crate::peer::MAIL_UID;

pub(super) fn configure(server: &mut OldServer) -> io::Result<()> {
    let last = server.ports.managesieve;
    server.proxy_protocol_ports =
        Ports { imap: last + 1, pop3: last + 2, managesieve: last + 3, ..Ports::default() };
    let users = server.accounts().iter();
    let users =
        users.map(|account| format!("{}:{{PLAIN}}{}::::::\n", account.user, account.password));
    fs::write(server.path("etc/users"), users.collect::<String>())?;
    let master = format!("{MASTER_USER}:{{PLAIN}}{MASTER_PASSWORD}\n");
    fs::write(server.path("etc/masters"), master)?;
    fs::write(server.dovecot_conf(), configuration(server))
}

pub(super) fn master(server: &OldServer) -> Command {
    let mut dovecot = Command::new("/usr/sbin/dovecot");
    dovecot.args(["-F", "-c"]).arg(server.dovecot_conf());
    dovecot
}

fn configuration(server: &OldServer) -> String {
    let (folder, more) = (server.folder.path().display(), &server.options.more);
    let Ports { imap, imaps, pop3, pop3s, lmtp, managesieve, .. } = server.ports;
    let Ports { imap: proxied_imap, pop3: proxied_pop3, managesieve: proxied_sieve, .. } =
        server.proxy_protocol_ports;
    format!(
        r"base_dir = {folder}/run
state_dir = {folder}/state
log_path = {folder}/log
instance_name = old-{imap}
hostname = old.example.test
postmaster_address = postmaster@example.test
protocols = imap pop3 lmtp sieve
listen = 127.0.0.1
ssl = yes
ssl_cert = <{folder}/etc/cert.pem
ssl_key = <{folder}/etc/key.pem
disable_plaintext_auth = no
login_trusted_networks = 127.0.0.0/8
haproxy_trusted_networks = 127.0.0.0/8
auth_mechanisms = plain login
auth_failure_delay = 0
auth_master_user_separator = *
default_process_limit = 300
default_client_limit = 2000
mail_location = maildir:~/Maildir
mail_uid = {MAIL_UID}
mail_gid = {MAIL_UID}
first_valid_uid = {MAIL_UID}
first_valid_gid = {MAIL_UID}
mail_fsync = never
mail_plugins = acl
passdb {{
  driver = passwd-file
  args = {folder}/etc/masters
  master = yes
  result_success = continue
}}
passdb {{
  driver = passwd-file
  args = {folder}/etc/users
}}
userdb {{
  driver = passwd-file
  args = {folder}/etc/users
  default_fields = uid={MAIL_UID} gid={MAIL_UID} home={folder}/mail/%u
}}
namespace inbox {{
  inbox = yes
  separator = /
}}
namespace shared {{
  type = shared
  separator = /
  prefix = shared/%%u/
  location = maildir:%%h/Maildir
  subscriptions = no
  list = children
}}
plugin {{
  acl = vfile
  acl_user = %u
  acl_anyone = allow
  acl_shared_dict = file:{folder}/mail/shared-mailboxes
  sieve = file:~/sieve;active=~/.dovecot.sieve
}}
protocol imap {{
  mail_plugins = acl imap_acl
}}
protocol lmtp {{
  mail_plugins = acl sieve
}}
service anvil {{
  unix_listener anvil-auth-penalty {{
    mode = 0
  }}
}}
service stats {{
  unix_listener stats-writer {{
    mode = 0666
  }}
}}
service auth {{
  unix_listener auth-userdb {{
    user = mail
  }}
}}
service imap-login {{
  inet_listener imap {{
    port = {imap}
  }}
  inet_listener imaps {{
    port = {imaps}
  }}
  inet_listener proxied {{
    port = {proxied_imap}
    haproxy = yes
  }}
}}
service pop3-login {{
  inet_listener pop3 {{
    port = {pop3}
  }}
  inet_listener pop3s {{
    port = {pop3s}
  }}
  inet_listener proxied {{
    port = {proxied_pop3}
    haproxy = yes
  }}
}}
service managesieve-login {{
  inet_listener sieve {{
    port = {managesieve}
  }}
  inet_listener proxied {{
    port = {proxied_sieve}
    haproxy = yes
  }}
}}
service lmtp {{
  inet_listener lmtp {{
    port = {lmtp}
  }}
}}
{more}
"
    )
}
