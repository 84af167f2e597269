//! Translates relay hosts, transports and relay domains: see transport(5).

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    path::Path,
};

use mailrook_types::{Address, Domain};
use toml::Value;

use super::{
    addresses::listed_domains,
    main_cf::MainCf,
    settings::{QUEUE_DIRECTORY, is_mailbox_transport},
    transports::{self, RouteKeys},
};
use crate::{
    config_dir::Setting,
    plan::{Plan, Step},
};

/// Maximum length of a back end's name.
const NAME_LEN_MAX: usize = 64;

/// Next hop: `[host]:port`, or `domain:port` for that domain's MX hosts.
struct NextHop<'a> {
    text: &'a str,
    host: &'a str,
    port: Option<u16>,
    is_mx: bool,
    is_lmtp: bool,
}

struct Routes<'a> {
    plan: &'a mut Plan,
    /// Entries of `smtp_sasl_password_maps`.
    logins: Vec<Setting>,
    /// Indices of the logins that a route uses.
    used_logins: HashSet<usize>,
    backends: HashSet<String>,
    /// Clones of the SMTP client, by their names in `master.cf`.
    clones: HashMap<String, RouteKeys>,
    /// Values of `virtual_transport` and `mailbox_transport`.
    mailbox_transports: [String; 2],
}

pub(super) fn translate(main: &mut MainCf<'_>, plan: &mut Plan) {
    let mut table = |name| {
        let list = main.take(name, plan);
        list.map_or(Vec::new(), |list| main.tables(&list, plan))
    };
    let (logins, transports) = (table("smtp_sasl_password_maps"), table("transport_maps"));
    let by_sender = table("sender_dependent_default_transport_maps");
    let clones =
        transports::clones(main, &[transports.as_slice(), by_sender.as_slice()].concat(), plan);
    let list = main.take("relay_domains", plan);
    let (_, mut relayed) = listed_domains(main, list.as_ref(), plan);
    relayed.retain(|domain| !plan.has_domain(domain));
    relayed.iter().for_each(|domain| plan.add_domain(domain));
    plan.site.relayed.extend(relayed.iter().cloned());
    // By default, this parameter includes `relay_domains`.
    let matches_subdomains = !main.is_set("parent_domain_matches_subdomains")
        || (main.expand("$parent_domain_matches_subdomains")).contains("relay_domains");
    if let Some(list) = list.filter(|_| matches_subdomains && !relayed.is_empty()) {
        let reason = "Postfix also relays their subdomains: add each one that gets mail with \
                      `mailrook domain add` and `mailrook backend assign`";
        plan.note(&list, reason);
    }
    let relay_host = main.take("relayhost", plan);
    let relay_transport = main.take("relay_transport", plan);
    let mut routes = Routes {
        plan,
        logins,
        used_logins: HashSet::new(),
        backends: HashSet::new(),
        clones,
        mailbox_transports: ["$virtual_transport", "$mailbox_transport"]
            .map(|name| main.expand(name)),
    };
    for entry in &transports {
        routes.add_transport(entry, &entry.name);
    }
    let has_transport = |name: &str| transports.iter().any(|to| to.name.eq_ignore_ascii_case(name));
    for domain in relayed.iter().filter(|domain| !has_transport(domain.as_str())) {
        match relay_transport.as_ref().filter(|relay| relay.value.contains(':')) {
            Some(relay) => routes.add_transport(relay, domain.as_str()),
            None => {
                routes.add_backup_mx(domain.as_str(), domain.as_str());
                if let Some(relay) = &relay_host {
                    let reason = format!(
                        "does not apply to the relay domain {domain}, whose mail goes to its MX \
                         hosts: see `mailrook backend set --smtp`"
                    );
                    routes.plan.note(relay, reason);
                }
            }
        }
    }
    if let Some(relay) = relay_host.filter(|_| !has_transport("*")) {
        match NextHop::parse(&relay.value, false) {
            Some(hop) => routes.add_route(&relay, "*", &hop, Vec::new()),
            None => routes.plan.note(&relay, "expected one [host]:port"),
        }
    }
    for entry in &by_sender {
        routes.add_sender_transport(entry);
    }
    transports::translate_defaults(main, routes.plan);
    for (at, login) in routes.logins.iter().enumerate() {
        if !routes.used_logins.contains(&at) {
            routes
                .plan
                .note(login, "these credentials are not translated: no route uses this next hop");
        }
    }
}

impl<'a> NextHop<'a> {
    fn parse(text: &'a str, is_lmtp: bool) -> Option<NextHop<'a>> {
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => rest.split_once(']')?,
            None => text.split_at(text.find(':').unwrap_or(text.len())),
        };
        let host = host.trim_start_matches("ipv6:").trim_start_matches("IPv6:");
        let port = match port {
            "" | ":smtp" => None,
            ":submission" => Some(587),
            ":submissions" | ":smtps" => Some(465),
            port => Some(port.strip_prefix(':')?.parse().ok()?),
        };
        let is_ip = host.parse::<IpAddr>().is_ok();
        (is_ip || Domain::parse(host).is_ok()).then_some(NextHop {
            text,
            host,
            port,
            is_mx: !(is_lmtp || is_ip || text.starts_with('[')),
            is_lmtp,
        })
    }
}

impl Routes<'_> {
    /// Translates the `transport:nexthop` of `entry` for the recipients that `key` matches.
    fn add_transport(&mut self, entry: &Setting, key: &str) {
        let address = Address::parse(key).ok();
        let domain = address.as_ref().map(|address| address.domain.clone());
        let domain = domain.or_else(|| Domain::parse(key).ok());
        let is_local = domain.is_some_and(|domain| self.plan.has_domain(&domain));
        if is_local
            && (is_mailbox_transport(&entry.value)
                || (entry.value.starts_with("lmtp:unix:")
                    && self.mailbox_transports.contains(&entry.value)))
        {
            return;
        }
        let (transport, hop) = entry.value.split_once(':').unwrap_or((&entry.value, ""));
        let socket = entry.value.strip_prefix("lmtp:unix:").filter(|_| is_local);
        if let Some(path) = socket {
            self.plan.site.mailboxes.extend(address.map(|address| address.to_lowercase()));
            return self.add_socket(entry, key, path);
        }
        let keys = self.smtp_keys(transport);
        // A pattern is no next hop: each domain that it matches keeps its own.
        if let Some(keys) = keys.as_ref().filter(|keys| !keys.is_empty())
            && hop.is_empty()
            && key.starts_with(['.', '*'])
        {
            let pattern = format!("*{}", key.trim_start_matches('*'));
            return self.plan.extend_route(entry, &pattern, keys.clone());
        }
        let hop = match transport {
            _ if keys.is_some() && hop.is_empty() => NextHop::parse(key, false),
            _ if keys.is_some() => NextHop::parse(hop, false),
            "lmtp" => NextHop::parse(hop.trim_start_matches("inet:"), true),
            _ => None,
        };
        match hop {
            Some(hop) if is_local && hop.is_mx && hop.port.is_none() => {
                self.add_backup_mx(key, hop.host);
            }
            Some(hop) if is_local && !hop.is_mx => self.add_backend(entry, key, &hop),
            Some(hop) if !is_local && !hop.is_lmtp && address.is_none() => {
                let pattern = if key.starts_with('.') { "*" } else { "" };
                self.add_route(entry, &format!("{pattern}{key}"), &hop, keys.unwrap_or_default());
            }
            _ => {
                let reason = format!("no equivalent of {}", entry.value);
                return self.plan.note(entry, reason);
            }
        }
        self.plan.site.mailboxes.extend(address.map(|address| address.to_lowercase()));
    }

    /// Returns the route keys of a transport; `None` unless it is an SMTP client.
    fn smtp_keys(&self, transport: &str) -> Option<RouteKeys> {
        let standard = matches!(transport, "smtp" | "relay").then(Vec::new);
        self.clones.get(transport).cloned().or(standard)
    }

    /// Translates an entry of `sender_dependent_default_transport_maps`.
    fn add_sender_transport(&mut self, entry: &Setting) {
        let (transport, hop) = entry.value.split_once(':').unwrap_or((&entry.value, ""));
        let sender = vec![("sender", Value::from(entry.name.trim_start_matches('@')))];
        let keys = self.smtp_keys(transport).map(|keys| [keys, sender].concat());
        match (keys, NextHop::parse(hop, false)) {
            (Some(keys), Some(hop)) => self.add_route(entry, "*", &hop, keys),
            (Some(keys), None) if hop.is_empty() => self.plan.extend_route(entry, "*", keys),
            _ => self.plan.note(entry, format!("no equivalent of {}", entry.value)),
        }
    }

    fn add_socket(&mut self, from: &Setting, users: &str, path: &str) {
        let path = Path::new(QUEUE_DIRECTORY).join(path).display().to_string();
        let name = backend_name(&path);
        if self.assign(&name, ["--lmtp", &format!("unix:{path}")], users) {
            let reason = format!(
                "Mailrook's user needs access to {path} on every node: run `mailrook backend check {name}`"
            );
            self.plan.note(from, reason);
        }
    }

    fn add_route(&mut self, from: &Setting, domain: &str, hop: &NextHop<'_>, keys: RouteKeys) {
        let target = if hop.is_mx { "mx_of" } else { "host" };
        let mut fields: Vec<(&str, Value)> =
            vec![("domain", domain.into()), (target, hop.host.into())];
        fields.extend(hop.port.map(|port| ("port", i64::from(port).into())));
        fields.extend(keys);
        let is_for_hop = |login: &Setting| {
            [hop.text, hop.host].iter().any(|key| login.name.eq_ignore_ascii_case(key))
        };
        if let Some(at) = self.logins.iter().position(is_for_hop) {
            let login = &self.logins[at];
            let user = login.value.split_once(':').map_or("", |(user, _password)| user);
            let file = format!("/etc/mailrook/{}.password", hop.host);
            if self.used_logins.insert(at) {
                self.plan.note(login, format!("write the password into {file}"));
            }
            fields.extend([("user", user.into()), ("password_file", file.into())]);
        }
        self.plan.append(from, "outgoing.route", fields);
    }

    fn add_backend(&mut self, from: &Setting, users: &str, hop: &NextHop<'_>) {
        let (option, default_port) = if hop.is_lmtp { ("--lmtp", 24) } else { ("--smtp", 25) };
        let port = hop.port.unwrap_or(default_port);
        let server = match hop.host.contains(':') {
            true => format!("[{}]:{port}", hop.host),
            false => format!("{}:{port}", hop.host),
        };
        let name = backend_name(&format!("{}-{port}", hop.host));
        if self.assign(&name, [option, &server], users) {
            let reason = format!(
                "back ends need TLS with a valid certificate by default; if this one has no TLS, \
                 write `{option} plaintext://{server}`. Then run `mailrook backend check {name}`"
            );
            self.plan.note(from, reason);
        }
    }

    fn add_backup_mx(&mut self, users: &str, domain: &str) {
        self.assign(&backend_name(domain), ["--backup-mx", domain], users);
    }

    /// Assigns users to a back end. Returns true if the back end is new.
    fn assign(&mut self, name: &str, [option, server]: [&str; 2], users: &str) -> bool {
        let is_new = self.backends.insert(name.to_owned());
        if is_new {
            self.plan.command(Step::Backends, &["backend", "add", option, server], &[name]);
        }
        self.plan.site.relayed.extend(Domain::parse(users).ok());
        self.plan.command(Step::Homes, &["backend", "assign"], &[name, users]);
        is_new
    }
}

/// Derives a back end's name from `text`. A long text is cut at the start, because its end is more
/// distinctive.
fn backend_name(text: &str) -> String {
    let allowed = |c: char| match c.is_ascii_alphanumeric() || c == '.' {
        true => c.to_ascii_lowercase(),
        false => '-',
    };
    let name: String = text.chars().map(allowed).collect();
    let end = &name[name.len().saturating_sub(NAME_LEN_MAX)..];
    end.trim_start_matches(['-', '.']).to_owned()
}
