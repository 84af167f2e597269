//! Tables of metrics, from a scrape of a running node, and of alerts, from the rules file.

use std::{fs, net::TcpListener};

use mailrook_test_wait::wait_until;

use super::{assert_current, read};
use crate::{
    by_hand::{Machines, TIMEOUT},
    harness::{failing_dns, http},
};

/// Headings, each with the prefixes of its metrics.
const SECTIONS: &[(&str, &str)] = &[
    ("Health", "problems ready draining degraded background_ certificate_ cluster_ quota_"),
    ("Process", "build_ uptime_ consecutive_ resident_ memory_ open_ stderr_"),
    ("Incoming mail", "smtp_ filter_ spam_ hook_"),
    ("Sieve", "sieve_"),
    ("Logins and sessions", "connections login_ mail_ imap_ session commands_"),
    ("Queue and outgoing mail", "queue_ outgoing_"),
    ("Trace and audit log", "trace_ audit_"),
    ("Store and cluster", "disk_ log_ store_ peer_ catch_ scrub_ shard_ gc_ leader_ clock_ move"),
    ("Caches", "cache_"),
    ("Word index", "word_index_"),
    ("Migration", "migration backend_"),
    ("Web Push", "web_push_"),
    ("LDAP", "ldap_"),
    ("Backup", "backup_"),
    ("Cold tier", "cold_"),
];

/// Labels that a scrape may not show, because a new, idle node has no samples of the metric. The
/// first matching prefix applies.
const UNSAMPLED_LABELS: &[(&str, &[&str])] = &[
    ("backend_logins_", &["backend", "service", "result"]),
    ("backend_up", &["backend", "service"]),
    ("backup_", &[]),
    ("certificate_", &["certificate"]),
    ("clock_offset_", &[]),
    ("commands_replayed_", &["protocol"]),
    ("disk_days_", &[]),
    ("hook_", &["hook"]),
    ("imap_bad_", &["client"]),
    ("ldap_server_up", &["server"]),
    ("leader_changes_", &["shard"]),
    ("peer_", &["node"]),
    ("queue_destination_jobs", &["destination"]),
    ("sessions", &["protocol"]),
    ("shard_", &["shard"]),
];

/// Prefixes and files of the `counters!` declarations, whose exported help only repeats the name.
const COUNTERS: &[(&str, &str)] = &[
    ("smtp_", "smtp/server/src/metrics.rs"),
    ("filter_", "filter/inbound/src/metrics.rs"),
    ("sieve_", "filter/sieve-delivery/src/metrics.rs"),
];

#[test]
fn tables_of_metrics_and_alerts_are_current() {
    let mut machines = Machines::new(1);
    let password = machines.data("password");
    fs::write(&password, "secret").unwrap();
    let backups = machines.data("backups");
    let cold = machines.data("cold");
    let key = machines.data("backup.key");
    let node = &mut machines.nodes[0];
    let printed = node.done(&["backup", "key", key.to_str().unwrap()]);
    let recipient = printed.split_whitespace().find(|word| word.starts_with("age1")).unwrap();

    // Optional subsystems export their metrics once they are configured, even if they fail.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = silent.local_addr().unwrap();
    node.configure(&failing_dns());
    node.configure(&format!(
        "[acme]\naccept_terms = true\ndirectory = \"https://{peer}/\"\n\
         [backup]\nto = \"{}\"\nrecipients = [\"{recipient}\"]\n\
         [cold]\nto = \"{}\"\n\
         [ldap]\nurls = [\"ldap://{peer}\"]\npreset = \"openldap\"\nbase_dn = \"dc=test\"\n\
         bind_dn = \"cn=mail,dc=test\"\nbind_password_file = \"{}\"\n",
        backups.display(),
        cold.display(),
        password.display(),
    ));
    // The ACME listener takes POP3's port instead of port 80.
    let config = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), config.replace("pop3 = ", "pop3 = []\nacme = ")).unwrap();
    node.done(&["cluster", "init"]);
    node.serve();
    node.until_ready();

    let mut metrics = String::new();
    wait_until(TIMEOUT, "a complete scrape", || {
        metrics = metric_tables(&http(node.port("http"), "/metrics").1)?;
        Ok(())
    })
    .unwrap();
    assert_current(
        "docs/reference/metrics.md",
        &[("mailrook.rules.yml: alerts", alert_table()), ("/metrics: metrics", metrics)],
    );
}

/// Fails while the scrape lacks a metric or its samples.
fn metric_tables(scrape: &str) -> Result<String, String> {
    // These depend on a background job, or on a query that can time out.
    for late in [
        "quota_accounts",
        "cluster_node_up",
        "ldap_sync_stale",
        "scrub_pending_replicas",
        "backup_errors",
    ] {
        if !scrape.contains(&format!("# TYPE mailrook_{late} ")) {
            return Err(format!("{late} is missing"));
        }
    }
    let mut families: Vec<&str> = scrape.split("# HELP mailrook_").skip(1).collect();
    families.sort_unstable();
    let mut text = String::new();
    for (heading, prefixes) in SECTIONS {
        text +=
            &format!("\n## {heading}\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n");
        for prefix in prefixes.split(' ') {
            for family in families.iter().filter(|family| family.starts_with(prefix)) {
                text += &metric_row(family)?;
            }
            families.retain(|family| !family.starts_with(prefix));
        }
    }
    assert!(families.is_empty(), "add to SECTIONS: {families:?}");
    Ok(text)
}

fn metric_row(family: &str) -> Result<String, String> {
    let mut lines = family.lines();
    let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
    let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
    let unsampled = UNSAMPLED_LABELS.iter().find(|(prefix, _)| name.starts_with(prefix));
    let labels: Vec<&str> = match (lines.next(), unsampled) {
        (Some(sample), _) => (sample.split(['{', ',']))
            .filter_map(|pair| pair.split_once('=').map(|(label, _)| label))
            .filter(|label| *label != "le")
            .collect(),
        (None, Some((_, labels))) => labels.to_vec(),
        (None, None) => return Err(format!("{name} has no sample; add it to UNSAMPLED_LABELS")),
    };
    let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
    let help = counter_doc(name).unwrap_or_else(|| help.to_owned());
    Ok(format!("| `mailrook_{name}` | {kind} | {} | {help} |\n", labels.join(", ")))
}

/// Returns the doc comment of a metric that `counters!` declares.
fn counter_doc(name: &str) -> Option<String> {
    let (prefix, file) = COUNTERS.iter().find(|(prefix, _)| name.starts_with(prefix))?;
    let field =
        name.strip_prefix(prefix)?.strip_suffix("_total")?.replace("_seconds", "_microseconds");
    let source = read(file);
    let (above, _) = source.split_once(&format!("  {field},\n"))?;
    let mut doc: Vec<&str> = (above.trim_end().lines().rev())
        .map_while(|line| line.trim().strip_prefix("/// "))
        .collect();
    doc.reverse();
    Some(doc.join(" "))
}

fn alert_table() -> String {
    let mut text = "| alert | severity | fires after | summary |\n|---|---|---|---|\n".to_owned();
    for rule in read("mailrook/dist/prometheus/mailrook.rules.yml").split("- alert: ").skip(1) {
        let field = |key: &str| rule.lines().find_map(|line| line.trim().strip_prefix(key));
        let summary = field("summary: ").unwrap().trim_matches('"');
        text += &format!(
            "| `{}` | {} | {} | {} |\n",
            rule.lines().next().unwrap(),
            field("severity: ").unwrap_or("from the metric"),
            field("for: ").unwrap_or("0m"),
            summary.replace("$labels.", "$").replace("{{ $", "*").replace(" }}", "*"),
        );
    }
    text
}
