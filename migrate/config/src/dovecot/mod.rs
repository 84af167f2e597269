//! Translates the configuration of Dovecot 2.3 and 2.4.

mod databases;
mod namespaces;
mod parser;

use crate::{
    NoteKind,
    config_dir::{ConfigDir, Setting},
    plan::Plan,
};

/// Listeners: protocol, section, key and default port.
const LISTENERS: [(&str, &str, &str, &str); 5] = [
    ("imap", "service imap-login/inet_listener imap", "listen.imap", "143"),
    ("imap", "service imap-login/inet_listener imaps", "listen.imaps", "993"),
    ("pop3", "service pop3-login/inet_listener pop3", "listen.pop3", "110"),
    ("pop3", "service pop3-login/inet_listener pop3s", "listen.pop3s", "995"),
    ("sieve", "service managesieve-login/inet_listener sieve", "listen.managesieve", "4190"),
];

/// Settings whose behaviour is built into Mailrook, or that only concern Dovecot's internals.
const NOT_NEEDED: &str = "
    auth_cache_* auth_verbose* auth_debug* base_dir first_valid_* last_valid_* *log_path
    log_timestamp login_greeting mail_debug mail_gid mail_uid mail_home mail_access_groups
    mail_privileged_group *_client_workarounds *postmaster_address */auto
    plugin/sieve plugin/sieve_dir plugin/acl plugin/fts* plugin/zlib* plugin/quota
    ssl_dh ssl_client_ca_dir ssl_prefer_server_ciphers service*/mode service*/user service*/group
    service*/process_limit service*/process_min_avail service*/service_count service*/vsz_limit
    service*/ssl userdb* namespace*/list namespace*/subscriptions dovecot_storage_version fts*
    acl_driver quota*/driver ssl_server_dh_file ssl_server_prefer_ciphers state_dir
    service*/restart_request_count mail_inbox_path mailbox_list_layout *mail_driver *acl_user
";

/// Settings, each with the values that match Mailrook's built-in behaviour.
const BUILT_IN_VALUES: [(&str, &str); 5] = [
    ("auth_mechanisms", "plain login scram-sha-256"),
    ("ssl", "yes required"),
    ("disable_plaintext_auth", "yes"),
    ("auth_allow_cleartext", "no"),
    ("mail_plugins", "acl imap_acl quota imap_quota sieve zlib fts"),
];

/// Prefixes of the settings that name the site's Sieve scripts in 2.3.
const SITE_SCRIPTS: [&str; 4] =
    ["plugin/sieve_before", "plugin/sieve_after", "plugin/sieve_default", "plugin/sieve_global"];

const INSTALL_SCRIPT: &str = "install the script with `mailrook sieve put`";

/// Advice for settings that have no direct translation.
const ADVICE: &[(&str, &str)] = &[
    (
        "mail_location namespace*/location *mail_path",
        "copy the mail with `mailrook migrate start` or `mailrook import`",
    ),
    (
        "plugin/quota_rule* *storage_size *message_count",
        "set the quota with `mailrook quota set --site`",
    ),
    ("*/autoexpunge", "set the age for Trash and Junk with `mailrook autoexpunge set`"),
    (
        "*lazy_expunge lazy_expunge_*",
        "keep deleted mail with `mailrook autoexpunge set --keep-deleted`",
    ),
    (
        "*mail_max_userip_connections",
        "see connections.per_user_max, which counts all addresses together",
    ),
    (
        "*auth_username_format",
        "users log in with their address; for names without a domain, see login.default_domain",
    ),
    ("service*/port", "add this port to [listen] if it is needed"),
    ("login_trusted_networks", "see login.trusted and login.front_ends"),
    ("ssl_min_protocol ssl_cipher_*", "not configurable: TLS 1.2 and 1.3 with modern ciphers"),
];

/// Settings that have not been translated yet.
struct Settings(Vec<Setting>);

impl Settings {
    fn take(&mut self, name: &str) -> Option<Setting> {
        let at = self.0.iter().position(|setting| setting.name == name)?;
        Some(self.0.remove(at))
    }

    /// Returns the top-level sections of a kind, such as `passdb 1` for `passdb`.
    fn sections(&self, kind: &str) -> Vec<String> {
        let mut sections: Vec<String> = Vec::new();
        for (section, _) in self.0.iter().filter_map(|one| one.name.split_once('/')) {
            let is_new = sections.iter().all(|known| known != section);
            if is_new && section.split(' ').next() == Some(kind) {
                sections.push(section.to_owned());
            }
        }
        sections
    }

    /// Removes the first setting with this name, in any section, and returns it with its section
    /// path.
    fn take_anywhere(&mut self, name: &str) -> Option<(Setting, String)> {
        let at = self.0.iter().position(|setting| key(setting) == name)?;
        let setting = self.0.remove(at);
        let sections = setting.name[..setting.name.len() - name.len()].to_owned();
        Some((setting, sections))
    }
}

/// Name of a setting without its sections.
fn key(setting: &Setting) -> &str {
    setting.name.rsplit('/').next().unwrap_or_default()
}

pub(crate) fn translate(dir: &ConfigDir, plan: &mut Plan) -> Result<(), String> {
    let mut settings = Settings(parser::read(dir, plan)?);
    plan.site.homes.add_dovecot(dir, &settings.0);
    if let Some(version) = settings.take("dovecot_config_version")
        && !version.value.starts_with("2.4")
    {
        plan.note(&version, "unknown version, read as 2.4: check every setting");
    }
    listeners(dir, &mut settings, plan);
    certificates(&mut settings, plan);
    let realm = settings.take("auth_default_realm");
    if let Some(realm) = realm.or_else(|| settings.take("auth_default_domain")) {
        match realm.value.as_str() {
            "" => plan.not_needed(&realm),
            domain => plan.set(&realm, "login.default_domain", domain),
        }
    }
    if let Some(networks) = settings.take("haproxy_trusted_networks") {
        let list: Vec<&str> = networks.items().collect();
        plan.set(&networks, "connections.proxies", list);
    }
    databases::translate(dir, &mut settings, plan);
    namespaces::translate(&mut settings, plan);
    sieve_scripts(&mut settings, plan);
    for setting in &settings.0 {
        match unsupported_items(setting) {
            _ if key(setting) == "recipient_delimiter" => plan.set_delimiters(setting),
            Some(items) if items.is_empty() => plan.not_needed(setting),
            Some(items) => plan.note(setting, format!("no equivalent of {}", items.join(" "))),
            None if key(setting) == "special_use" => special_use(setting, plan),
            None if SITE_SCRIPTS.iter().any(|prefix| setting.name.starts_with(prefix)) => {
                plan.note_as(NoteKind::SiteScript, setting, INSTALL_SCRIPT);
            }
            None => plan.classify(setting, NOT_NEEDED, ADVICE),
        }
    }
    Ok(())
}

/// Items of a value that Mailrook does not support. `None` if the setting has no built-in values.
fn unsupported_items(setting: &Setting) -> Option<Vec<&str>> {
    let (_, built_in) = BUILT_IN_VALUES.iter().find(|(name, _)| *name == key(setting))?;
    let is_built_in = |item: &str| built_in.split(' ').any(|one| one.eq_ignore_ascii_case(item));
    Some(setting.items().filter(|item| !is_built_in(item)).collect())
}

fn listeners(dir: &ConfigDir, settings: &mut Settings, plan: &mut Plan) {
    let protocols = settings.take("protocols").unwrap_or_else(|| Setting {
        name: "protocols".to_owned(),
        value: parser::DEFAULT_PROTOCOLS.to_owned(),
        location: dir.locate("dovecot.conf").display().to_string(),
    });
    if protocols.items().any(|protocol| protocol == "submission") {
        plan.note(&protocols, "for submission, see listen.submission");
    }
    pop3(&protocols, settings, plan);
    let listen = settings.take("listen");
    let lacks_tls = settings.0.iter().any(|one| one.name == "ssl" && one.value == "no");
    for (protocol, section, key, default_port) in LISTENERS {
        let port = settings.take(&format!("{section}/port"));
        let address = settings.take(&format!("{section}/address"));
        let address = address.or_else(|| settings.take(&format!("{section}/listen")));
        let number = port.as_ref().map_or(default_port, |port| &port.value);
        let address = address.as_ref().or(listen.as_ref());
        let hosts: Vec<&str> = address.map_or(vec!["*", "::"], |hosts| hosts.items().collect());
        let is_disabled =
            number == "0" || (lacks_tls && matches!(key, "listen.imaps" | "listen.pop3s"));
        let is_on = !is_disabled && protocols.items().any(|one| one == protocol);
        let addresses = listen_hosts(&hosts).into_iter().filter(|_| is_on);
        let addresses: Vec<String> = addresses.map(|host| format!("{host}:{number}")).collect();
        plan.set(port.as_ref().or(address).unwrap_or(&protocols), key, addresses);
    }
}

/// Translates POP3's behaviour, including Dovecot's defaults, which differ from Mailrook's.
fn pop3(protocols: &Setting, settings: &mut Settings, plan: &mut Plan) {
    let is_served = protocols.items().any(|protocol| protocol == "pop3");
    for (name, key, is_negated) in [
        ("pop3_lock_session", "pop3.lock_session", false),
        ("pop3_no_flag_updates", "pop3.mark_seen", true),
    ] {
        let global = settings.take(name);
        let setting = settings.take(&format!("protocol pop3/{name}")).or(global);
        let value = setting.as_ref().map(|it| it.value.to_ascii_lowercase());
        let is_yes = matches!(value.as_deref(), Some("yes" | "y" | "1"));
        if is_served {
            plan.set(setting.as_ref().unwrap_or(protocols), key, is_yes != is_negated);
        } else if let Some(setting) = &setting {
            plan.not_needed(setting);
        }
    }
}

/// In Dovecot, `*` stands for all IPv4 addresses, and `::` for all IPv6 addresses.
fn listen_hosts(hosts: &[&str]) -> Vec<String> {
    let hosts: Vec<&str> = hosts.iter().map(|h| h.trim_matches(['[', ']'])).collect();
    if hosts.contains(&"*") && hosts.contains(&"::") {
        return vec!["*".to_owned()];
    }
    let host = |host: &&str| match *host {
        "*" => "0.0.0.0".to_owned(),
        "localhost" => "127.0.0.1".to_owned(),
        ip if ip.contains(':') => format!("[{ip}]"),
        ip => ip.to_owned(),
    };
    hosts.iter().map(host).collect()
}

fn special_use(setting: &Setting, plan: &mut Plan) {
    let mailbox = setting.value.trim_start_matches('\\');
    match setting.name.ends_with(&format!("/mailbox {mailbox}/special_use")) {
        true => plan.not_needed(setting),
        false => plan.note(
            setting,
            "`mailrook migrate start` copies special-use attributes; to set them by hand, use \
             `mailrook mailbox special-use`",
        ),
    }
}

fn certificates(settings: &mut Settings, plan: &mut Plan) {
    // A path follows `<` in 2.3, and stands alone in 2.4.
    let path = |setting: &Setting| match setting.name.ends_with("_file") {
        true => Some(setting.value.clone()).filter(|value| !value.starts_with("inline:")),
        false => (setting.value.strip_prefix('<')).map(|path| path.trim().to_owned()),
    };
    for (chain_name, key_name) in
        [("ssl_cert", "ssl_key"), ("ssl_server_cert_file", "ssl_server_key_file")]
    {
        while let Some((chain, sections)) = settings.take_anywhere(chain_name) {
            let key = settings.take(&format!("{sections}{key_name}"));
            match (path(&chain), path(key.as_ref().unwrap_or(&chain))) {
                (Some(file), Some(key)) => plan.add_certificate(&chain, &file, &key),
                _ => plan.note(
                    &chain,
                    "inline values are not translated: save the certificate and its key as files",
                ),
            }
        }
    }
}

/// Classifies the `sieve_script` sections of 2.4. Personal scripts are migrated with the mail.
fn sieve_scripts(settings: &mut Settings, plan: &mut Plan) {
    for section in settings.sections("sieve_script") {
        let prefix = format!("{section}/");
        for setting in (settings.0).extract_if(.., |one| one.name.starts_with(&prefix)) {
            match key(&setting) == "type" && setting.value != "personal" {
                true => plan.note_as(NoteKind::SiteScript, &setting, INSTALL_SCRIPT),
                false => plan.not_needed(&setting),
            }
        }
    }
}
