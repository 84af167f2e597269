//! Translates the parameters of `main.cf` that become keys of the configuration file.

use toml::Value;

use super::{dkim::is_opendkim, main_cf::MainCf};
use crate::{config_dir::Setting, plan::Plan};

/// Postfix parameter, the equivalent Mailrook key, and the function that converts the value.
type Rule = (&'static str, &'static str, fn(&str) -> Option<Value>);

const RULES: &[Rule] = &[
    ("myhostname", "hostname", text),
    ("message_size_limit", "smtp.message_size_max", size),
    ("smtpd_recipient_limit", "smtp.recipients_max", number),
    ("smtpd_client_connection_count_limit", "smtp.client_connections_max", number),
    ("smtpd_client_message_rate_limit", "smtp.client_messages_per_minute", number),
    ("smtpd_client_recipient_rate_limit", "smtp.client_recipients_per_minute", number),
    ("smtp_destination_concurrency_limit", "outgoing.connections_per_destination", number),
    ("maximal_queue_lifetime", "outgoing.expire_after", |v| time(v, 'd')),
    ("delay_warning_time", "outgoing.delay_notice_after", |v| time(v, 'h')),
    ("smtp_tls_CAfile", "outgoing.ca_file", text),
];

/// Parameters, each with the values that match Mailrook's built-in behaviour.
const BUILT_IN_VALUES: [(&str, &[&str]); 6] = [
    ("mailbox_size_limit", &["0"]),
    ("virtual_mailbox_limit", &["0"]),
    ("smtp_tls_security_level", &["may", "dane"]),
    ("virtual_transport", LOCAL_DELIVERY),
    ("mailbox_transport", LOCAL_DELIVERY),
    ("local_transport", LOCAL_DELIVERY),
];

/// Prefixes of the transports that deliver to mailboxes on the same machine.
const LOCAL_DELIVERY: &[&str] = &["virtual", "local", "dovecot", "lmtp:unix:"];

/// Restrictions that Mailrook always applies, or that its spam filter replaces.
const BUILT_IN_RESTRICTIONS: [&str; 11] = [
    "permit",
    "permit_mynetworks",
    "permit_sasl_authenticated",
    "reject_unauth_destination",
    "defer_unauth_destination",
    "reject_unauth_pipelining",
    "reject_unlisted_recipient",
    "reject_unverified_recipient",
    "reject_non_fqdn_recipient",
    "reject_sender_login_mismatch",
    "reject_authenticated_sender_login_mismatch",
];

/// Ports in the sample configurations of OpenDKIM and OpenDMARC.
const DKIM_DMARC_PORTS: [&str; 2] = [":8891", ":8893"];

/// Postfix's default `queue_directory`, against which it resolves the paths of sockets.
pub(super) const QUEUE_DIRECTORY: &str = "/var/spool/postfix";

pub(super) fn translate(main: &mut MainCf<'_>, plan: &mut Plan) {
    for (name, key, convert) in RULES {
        if let Some(setting) = main.take(name, plan) {
            match convert(&setting.value) {
                Some(value) => plan.set(&setting, key, value),
                None => plan.note(&setting, format!("set {key} by hand")),
            }
        }
    }
    for (name, values) in BUILT_IN_VALUES {
        if let Some(setting) = main.take(name, plan) {
            let matches = |value: &&str| match name.ends_with("_transport") {
                true => setting.value.starts_with(value),
                false => setting.value == *value,
            };
            match values.iter().any(matches) {
                true => plan.not_needed(&setting),
                false if name == "smtp_tls_security_level" => {
                    plan.note(&setting, "set tls in each [[outgoing.route]]");
                }
                false => plan.note(&setting, format!("no equivalent of {}", setting.value)),
            }
        }
    }
    if let Some(setting) = main.take("recipient_delimiter", plan) {
        plan.set_delimiters(&setting);
    }
    certificate(main, plan);
    source_addresses(main, plan);
    networks(main, plan);
    milters(main, plan);
    for stage in ["client", "helo", "sender", "relay", "recipient", "data"] {
        if let Some(list) = main.take(&format!("smtpd_{stage}_restrictions"), plan) {
            restrictions(&list, plan);
        }
    }
}

/// True for a transport to the mailboxes that are being migrated, unlike LMTP to another program.
pub(super) fn is_mailbox_transport(transport: &str) -> bool {
    match transport.strip_prefix("lmtp:unix:") {
        Some(path) => {
            ["dovecot", "cyrus", "imap", "private/lmtp"].iter().any(|name| path.contains(*name))
        }
        None => LOCAL_DELIVERY.iter().any(|start| transport.starts_with(*start)),
    }
}

fn text(value: &str) -> Option<Value> {
    Some(value.into())
}

fn number(value: &str) -> Option<Value> {
    value.parse::<i64>().ok().map(Value::from)
}

/// Converts a number of bytes. Postfix's 0, for no limit, has no equivalent.
fn size(value: &str) -> Option<Value> {
    let bytes = value.parse::<u64>().ok().filter(|bytes| *bytes > 0)?;
    Some(format!("{bytes}B").into())
}

fn time(value: &str, default_unit: char) -> Option<Value> {
    Some(match value.ends_with(|c: char| c.is_ascii_digit()) {
        true => format!("{value}{default_unit}").into(),
        false => value.into(),
    })
}

fn certificate(main: &mut MainCf<'_>, plan: &mut Plan) {
    if let Some(chain) = main.take("smtpd_tls_cert_file", plan) {
        let key = main.take("smtpd_tls_key_file", plan);
        plan.add_certificate(&chain, &chain.value, &key.as_ref().unwrap_or(&chain).value);
    }
    if let Some(files) = main.take("smtpd_tls_chain_files", plan) {
        match files.items().collect::<Vec<_>>()[..] {
            [both] => plan.add_certificate(&files, both, both),
            [key, chain] => plan.add_certificate(&files, chain, key),
            _ => plan.note(&files, "write a [[tls.certificate]] for each key"),
        }
    }
}

fn source_addresses(main: &mut MainCf<'_>, plan: &mut Plan) {
    let mut addresses = Vec::new();
    for name in ["smtp_bind_address", "smtp_bind_address6"] {
        if let Some(setting) = main.take(name, plan) {
            addresses.push(setting.value.trim_matches(['[', ']']).to_owned());
            plan.set(&setting, "outgoing.source_addresses", addresses.clone());
        }
    }
}

/// Clients in `mynetworks` may relay with any sender address, as the preset `mta` allows.
fn networks(main: &mut MainCf<'_>, plan: &mut Plan) {
    let Some(setting) = main.take("mynetworks", plan) else {
        return;
    };
    // Leaving out an exception, or the result of a table's entry, would let more clients relay.
    let is_table = |item: &str| item.contains(':') && !item.starts_with('[');
    let items = match setting.items().any(is_table) {
        true => Vec::new(),
        false => main.names(&setting, plan),
    };
    if items.is_empty() || items.iter().any(|item| item.starts_with('!')) {
        let reason =
            "tables and exceptions are not translated: add an [[smtp_client]] for these clients";
        return plan.note(&setting, reason);
    }
    // Debian's default repeats the IPv4 loopback network in this form.
    for item in items.iter().filter(|item| !item.starts_with("[::ffff:127.")) {
        let networks = vec![item.replace(['[', ']'], "")];
        let fields = vec![("preset", "mta".into()), ("networks", networks.into())];
        plan.append(&setting, "smtp_client", fields);
    }
    let reason = "each [[smtp_client]] may relay with any sender, unsigned: set its signing_domains, \
                  or choose a narrower preset";
    plan.note(&setting, reason);
}

fn milters(main: &mut MainCf<'_>, plan: &mut Plan) {
    let action = main.take("milter_default_action", plan);
    let on_failure = match action.is_some_and(|action| action.value == "accept") {
        true => "accept",
        false => "defer",
    };
    let mut seen = Vec::new();
    for name in ["smtpd_milters", "non_smtpd_milters"] {
        let Some(list) = main.take(name, plan) else {
            continue;
        };
        for milter in list.items() {
            if seen.iter().any(|known| known == milter) {
                continue;
            }
            seen.push(milter.to_owned());
            if milter.contains("opendkim")
                || milter.contains("opendmarc")
                || is_opendkim(main.dir, milter)
            {
                plan.note(&list, format!("{milter} is left out: DKIM and DMARC are built in"));
                continue;
            }
            if DKIM_DMARC_PORTS.iter().any(|port| milter.ends_with(port)) {
                let reason = format!(
                    "{milter} has the usual port of OpenDKIM or OpenDMARC; if it is either, remove \
                     its [[hook]]: DKIM and DMARC are built in"
                );
                plan.note(&list, reason);
            }
            let address = match milter.split_once(':') {
                Some(("inet", address)) => address.to_owned(),
                Some(("unix" | "local", path)) if path.starts_with('/') => format!("unix:{path}"),
                Some(("unix" | "local", path)) => format!("unix:{QUEUE_DIRECTORY}/{path}"),
                _ => milter.to_owned(),
            };
            let applies_to = match name {
                "smtpd_milters" => vec!["inbound", "submission"],
                _ => vec!["submission"],
            };
            let fields = vec![
                ("kind", "milter".into()),
                ("address", address.into()),
                ("applies_to", applies_to.into()),
                ("on_failure", on_failure.into()),
            ];
            plan.append(&list, "hook", fields);
        }
    }
}

fn restrictions(list: &Setting, plan: &mut Plan) {
    let (mut items, mut unknown) = (list.items(), Vec::new());
    let mut is_built_in = true;
    while let Some(item) = items.next() {
        if BUILT_IN_RESTRICTIONS.contains(&item) {
            continue;
        }
        is_built_in = false;
        // The restriction that follows only logs, so it must not become one that rejects.
        if item == "warn_if_reject" {
            unknown.extend([item].into_iter().chain(items.next()));
            continue;
        }
        // A zone with `=` selects return codes, which needs a decision about their scores.
        let zone = (item == "reject_rbl_client").then(|| items.next());
        match zone.flatten() {
            Some(zone) if !zone.contains('=') => {
                let fields =
                    vec![("zone", zone.into()), ("points", 5.0.into()), ("refuse", true.into())];
                plan.append(list, "filter.list", fields);
            }
            zone => unknown.extend([item].into_iter().chain(zone)),
        }
    }
    if is_built_in {
        plan.not_needed(list);
    } else if !unknown.is_empty() {
        let is_access_table = |item: &&str| item.starts_with("check_") && item.ends_with("_access");
        let advice = match unknown.iter().any(is_access_table) {
            true => "; replace access tables with `mailrook rule add`",
            false => "",
        };
        let unknown = unknown.join(" ");
        plan.note(list, format!("did not translate {unknown}{advice}"));
    }
}
