//! Translates the configuration of Dovecot 2.3.

mod parser;

use mailrook_types::{Address, Domain};

use crate::{
    config_dir::{ConfigDir, Setting, read_text},
    plan::{Plan, Step},
};

/// Listeners: protocol, section, key and default port.
const LISTENERS: [(&str, &str, &str, &str); 5] = [
    (
        "imap",
        "service imap-login/inet_listener imap",
        "listen.imap",
        "143",
    ),
    (
        "imap",
        "service imap-login/inet_listener imaps",
        "listen.imaps",
        "993",
    ),
    (
        "pop3",
        "service pop3-login/inet_listener pop3",
        "listen.pop3",
        "110",
    ),
    (
        "pop3",
        "service pop3-login/inet_listener pop3s",
        "listen.pop3s",
        "995",
    ),
    (
        "sieve",
        "service managesieve-login/inet_listener sieve",
        "listen.managesieve",
        "4190",
    ),
];

/// Settings whose behaviour is built into Mailrook, or that only concern Dovecot's internals.
const NOT_NEEDED: &str = "
    auth_cache_* auth_verbose* auth_debug* base_dir first_valid_* last_valid_* *log_path
    log_timestamp login_greeting mail_debug mail_gid mail_uid mail_home mail_access_groups
    mail_privileged_group *_client_workarounds *postmaster_address */inbox */auto
    plugin/sieve plugin/sieve_dir plugin/acl plugin/fts* plugin/zlib* plugin/quota
    ssl_dh ssl_client_ca_dir ssl_prefer_server_ciphers service*/mode service*/user service*/group
    service*/process_limit service*/process_min_avail service*/service_count service*/vsz_limit
    service*/ssl userdb*
";

/// Settings, each with the values that match Mailrook's built-in behaviour.
const BUILT_IN_VALUES: [(&str, &str); 7] = [
    ("auth_mechanisms", "plain login scram-sha-256"),
    ("ssl", "yes required"),
    ("disable_plaintext_auth", "yes"),
    ("separator", "/"),
    ("prefix", ""),
    (
        "mail_plugins",
        "acl imap_acl quota imap_quota sieve zlib fts",
    ),
    ("recipient_delimiter", "+"),
];

/// Advice for settings that have no direct translation.
const ADVICE: &[(&str, &str)] = &[
    (
        "mail_location",
        "copy the mail with `mailrook migrate start` or `mailrook import`",
    ),
    (
        "plugin/quota_rule*",
        "set the quota with `mailrook quota set --site`",
    ),
    (
        "*/autoexpunge",
        "set the age for Trash and Junk with `mailrook autoexpunge set`",
    ),
    (
        "plugin/sieve_before* plugin/sieve_after* plugin/sieve_default",
        "install the script with `mailrook sieve put`",
    ),
    (
        "*mail_max_userip_connections",
        "see connections.per_user_max, which counts all addresses together",
    ),
    ("login_trusted_networks", "see login.trusted"),
    (
        "ssl_min_protocol ssl_cipher_*",
        "not configurable: TLS 1.2 and 1.3 with modern ciphers",
    ),
];

/// Settings that have not been translated yet.
struct Settings(Vec<Setting>);

impl Settings {
    fn take(&mut self, name: &str) -> Option<Setting> {
        let at = self.0.iter().position(|setting| setting.name == name)?;
        Some(self.0.remove(at))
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
    listeners(dir, &mut settings, plan);
    while let Some((chain, sections)) = settings.take_anywhere("ssl_cert") {
        let key = settings.take(&format!("{sections}ssl_key"));
        let key = key.as_ref().unwrap_or(&chain);
        match (chain.value.strip_prefix('<'), key.value.strip_prefix('<')) {
            (Some(file), Some(key)) => plan.add_certificate(&chain, file.trim(), key.trim()),
            _ => plan.note(
                &chain,
                "inline values are not translated: save the certificate and its key as files",
            ),
        }
    }
    if let Some(realm) = settings.take("auth_default_realm") {
        match realm.value.as_str() {
            "" => plan.not_needed(&realm),
            domain => plan.set(&realm, "login.default_domain", domain),
        }
    }
    if let Some(networks) = settings.take("haproxy_trusted_networks") {
        let list: Vec<&str> = networks.items().collect();
        plan.set(&networks, "connections.proxies", list);
    }
    password_databases(dir, &mut settings, plan);
    for setting in &settings.0 {
        match unsupported_items(setting) {
            Some(items) if items.is_empty() => plan.not_needed(setting),
            Some(items) => plan.note(setting, format!("no equivalent of {}", items.join(" "))),
            None if key(setting) == "special_use" => special_use(setting, plan),
            None => plan.classify(setting, NOT_NEEDED, ADVICE),
        }
    }
    Ok(())
}

/// Items of a value that Mailrook does not support. `None` if the setting has no built-in values.
fn unsupported_items(setting: &Setting) -> Option<Vec<&str>> {
    let (_, built_in) = BUILT_IN_VALUES
        .iter()
        .find(|(name, _)| *name == key(setting))?;
    let is_built_in = |item: &str| {
        built_in
            .split(' ')
            .any(|one| one.eq_ignore_ascii_case(item))
    };
    Some(setting.items().filter(|item| !is_built_in(item)).collect())
}

fn listeners(dir: &ConfigDir, settings: &mut Settings, plan: &mut Plan) {
    let protocols = settings.take("protocols").unwrap_or_else(|| Setting {
        name: "protocols".to_owned(),
        value: "imap pop3".to_owned(),
        location: dir.locate("dovecot.conf").display().to_string(),
    });
    if protocols.items().any(|protocol| protocol == "submission") {
        plan.note(&protocols, "for submission, see listen.submission");
    }
    let listen = settings.take("listen");
    for (protocol, section, key, default_port) in LISTENERS {
        let port = settings.take(&format!("{section}/port"));
        let address = settings.take(&format!("{section}/address"));
        let number = port.as_ref().map_or(default_port, |port| &port.value);
        let address = address.as_ref().or(listen.as_ref());
        let hosts: Vec<&str> = address.map_or(vec!["*", "::"], |hosts| hosts.items().collect());
        let is_on = number != "0" && protocols.items().any(|one| one == protocol);
        let addresses = listen_hosts(&hosts).into_iter().filter(|_| is_on);
        let addresses: Vec<String> = addresses.map(|host| format!("{host}:{number}")).collect();
        plan.set(
            port.as_ref().or(address).unwrap_or(&protocols),
            key,
            addresses,
        );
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
    match setting
        .name
        .ends_with(&format!("/mailbox {mailbox}/special_use"))
    {
        true => plan.not_needed(setting),
        false => plan.note(
            setting,
            "`mailrook migrate start` copies special-use attributes; to set them by hand, use \
             `mailrook mailbox special-use`",
        ),
    }
}

fn password_databases(dir: &ConfigDir, settings: &mut Settings, plan: &mut Plan) {
    let is_driver = |s: &&Setting| s.name.starts_with("passdb ") && key(s) == "driver";
    let drivers: Vec<Setting> = settings.0.iter().filter(is_driver).cloned().collect();
    for driver in drivers {
        settings.take(&driver.name);
        let sibling = |name: &str| driver.name.replace("/driver", name);
        let args = settings.take(&sibling("/args"));
        // Master users and banned users must not become accounts.
        let flags = ["/master", "/deny"].map(|name| settings.take(&sibling(name)));
        if flags.iter().flatten().any(|flag| flag.value == "yes") {
            plan.note(
                &driver,
                "not imported: see login.masters and `mailrook account disable`",
            );
        } else if driver.value == "ldap" {
            plan.note(&driver, crate::plan::USE_LDAP);
        } else if let Some(args) = args.filter(|_| driver.value == "passwd-file") {
            passwd_file(dir, &args, plan);
        } else {
            let reason = format!(
                "export the users of {} to a passwd-file or CSV, for `mailrook account import`",
                driver.value
            );
            plan.note(&driver, reason);
        }
    }
}

fn passwd_file(dir: &ConfigDir, args: &Setting, plan: &mut Plan) {
    let file = args.value.rsplit(' ').next().unwrap_or_default();
    let path = dir.locate(file);
    let text = match read_text(&path) {
        Ok(text) => text,
        Err(reason) => return plan.note(args, format!("{reason}; see `mailrook account import`")),
    };
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let users: Vec<&str> = lines
        .filter_map(|line| Some(line.split_once(':')?.0))
        .collect();
    let addresses: Vec<Address> = users.iter().flat_map(|user| Address::parse(user)).collect();
    if addresses.len() < users.len() {
        plan.note(
            args,
            "some users have no domain: add --domain to `mailrook account import`",
        );
    }
    let domains: Vec<&Domain> = addresses.iter().map(|address| &address.domain).collect();
    domains
        .into_iter()
        .for_each(|domain| plan.add_domain(domain));
    plan.accounts
        .extend(addresses.iter().map(Address::to_lowercase));
    let mut words = vec!["account", "import"];
    // Dovecot's default for a passwd-file is CRYPT, which the hashes' own prefixes identify.
    let scheme = args.items().find_map(|item| item.strip_prefix("scheme="));
    if let Some(scheme) = scheme {
        words.extend(["--scheme", scheme]);
    }
    plan.command(Step::Accounts, &words, &[path.display()]);
}
