//! Translates the listeners in `master.cf`: see master(5).

use std::collections::BTreeMap;

use super::main_cf::{MainCf, logical_lines};
use crate::{
    config_dir::Setting,
    plan::{Plan, matches_pattern},
};

/// Overrides (`-o`) that need no translation, because Mailrook's listener on that port already
/// behaves that way, or because they become send-as grants.
const BUILT_IN_OVERRIDES: [&str; 10] = [
    "smtpd_sender_login_maps",
    "syslog_name",
    "smtpd_sasl_*",
    "smtpd_tls_security_level",
    "smtpd_tls_auth_only",
    "smtpd_tls_wrappermode",
    "smtpd_reject_unlisted_recipient",
    "smtpd_relay_restrictions",
    "smtpd_recipient_restrictions",
    "milter_macro_daemon_name",
];

pub(super) fn translate(main: &mut MainCf<'_>, plan: &mut Plan) {
    let hosts = interfaces(main, plan);
    let path = main.dir.locate("master.cf");
    let file = Setting {
        name: "services".to_owned(),
        value: String::new(),
        location: path.display().to_string(),
    };
    let services = match logical_lines(&path) {
        Ok(services) => services,
        Err(reason) => return plan.note(&file, reason),
    };
    let keys = ["listen.smtp", "listen.submission", "listen.submissions"];
    let mut listeners = BTreeMap::from(keys.map(|key| (key, Vec::new())));
    for mut service in services {
        let line = service.value.clone();
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [name, kind, _, _, _, _, _, program, arguments @ ..] = &fields[..] else {
            plan.note(&service, "expected eight fields");
            continue;
        };
        // Other services are Postfix's own daemons, or transports that count only where main.cf
        // names them.
        if *kind != "inet" && *program != "smtpd" {
            continue;
        }
        service.name = format!("service {name}");
        note_overrides(&service, arguments, plan);
        if *kind != "inet" {
            continue;
        }
        let (host, port) = name.rsplit_once(':').unwrap_or(("", name));
        let (key, port) = match (*program, port) {
            ("smtpd" | "postscreen", "smtp" | "25") => ("listen.smtp", 25),
            ("smtpd", "submission" | "587") => ("listen.submission", 587),
            ("smtpd", "submissions" | "smtps" | "465") => ("listen.submissions", 465),
            _ => {
                plan.note(&service, "not a standard port; add it to [listen] if needed");
                continue;
            }
        };
        let addresses = listeners.entry(key).or_default();
        match host {
            "" => addresses.extend(hosts.iter().map(|host| format!("{host}:{port}"))),
            host => addresses.push(format!("{}:{port}", listen_host(host))),
        }
    }
    for (key, addresses) in listeners {
        plan.set(&file, key, addresses);
    }
}

/// Returns the overrides (`-o name=value`) of all services, with their references expanded.
pub(super) fn overrides(main: &MainCf<'_>) -> Vec<Setting> {
    let mut overrides = Vec::new();
    for service in logical_lines(&main.dir.locate("master.cf")).unwrap_or_default() {
        let line = service.value.replace('\t', " ");
        for option in line.split(" -o").skip(1).map(str::trim) {
            let braced = option.strip_prefix('{').and_then(|o| o.strip_suffix('}'));
            if let Some((name, value)) = braced.unwrap_or(option).split_once('=') {
                overrides.push(Setting {
                    name: name.trim().to_owned(),
                    value: main.expand(value.trim()),
                    location: service.location.clone(),
                });
            }
        }
    }
    overrides
}

fn note_overrides(service: &Setting, arguments: &[&str], plan: &mut Plan) {
    for (at, _) in arguments.iter().enumerate().filter(|(_, a)| **a == "-o") {
        let option = arguments[at + 1..].iter().find(|word| **word != "{");
        let option = option.copied().unwrap_or_default();
        let (name, value) = option.split_once('=').unwrap_or((option, "?"));
        let mut built_in = BUILT_IN_OVERRIDES.iter();
        let is_built_in = built_in.any(|pattern| matches_pattern(pattern, name));
        // Policy services and access tables have no equivalent.
        if value.contains("check_") || !(is_built_in || value.is_empty()) {
            plan.note(service, format!("-o {name} is not understood"));
        }
    }
}

/// Returns the hosts to listen on, according to `inet_interfaces` and `inet_protocols`.
fn interfaces(main: &mut MainCf<'_>, plan: &mut Plan) -> Vec<String> {
    let (mut any, mut loopback) = ("*", vec!["127.0.0.1", "[::1]"]);
    if let Some(protocols) = main.take("inet_protocols", plan) {
        match protocols.value.as_str() {
            "ipv4" => {
                (any, loopback) = ("0.0.0.0", vec!["127.0.0.1"]);
                plan.set(&protocols, "outgoing.ipv6", false);
            }
            "ipv6" => {
                (any, loopback) = ("[::]", vec!["[::1]"]);
                plan.set(&protocols, "outgoing.ipv4", false);
            }
            _ => plan.not_needed(&protocols),
        }
    }
    let Some(interfaces) = main.take("inet_interfaces", plan) else {
        return vec![any.to_owned()];
    };
    let hosts = interfaces.items().flat_map(|item| match item {
        "all" => vec![any.to_owned()],
        "loopback-only" | "localhost" => loopback.iter().map(|ip| (*ip).to_owned()).collect(),
        host => vec![listen_host(host)],
    });
    let (hosts, names): (Vec<String>, Vec<String>) = hosts.partition(|host| {
        host == "*" || host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok()
    });
    for name in names {
        plan.note(&interfaces, format!("add the IP address of {name} to [listen]"));
    }
    hosts
}

fn listen_host(host: &str) -> String {
    match host.trim_matches(['[', ']']) {
        "localhost" => "127.0.0.1".to_owned(),
        ip if ip.contains(':') => format!("[{ip}]"),
        host => host.to_owned(),
    }
}
