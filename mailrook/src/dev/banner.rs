//! Banner printed when a throwaway server is ready: its ports, accounts and example commands.

use std::path::{Path, PathBuf};

use super::{DevArgs, ReadyLine};

/// Services whose ports are shown for each node of a cluster.
const CLUSTER_SERVICES: [&str; 8] =
    ["smtp", "submission", "imaps", "pop3s", "managesieve", "http", "https", "console"];

/// Command for invoking this program: its name if it is on the `PATH`, otherwise its full path.
pub fn program() -> PathBuf {
    let name = PathBuf::from("mailrook");
    let Ok(here) = std::env::current_exe() else {
        return name;
    };
    let found = std::env::var_os("PATH").is_some_and(|path| {
        std::env::split_paths(&path)
            .map(|folder| folder.join(&name))
            .find(|file| file.is_file())
            .is_some_and(|file| file.canonicalize().is_ok_and(|file| file == here))
    });
    if found { name } else { here }
}

/// Banner for a single server. `program` is the command that runs this program.
pub fn text(ready: &ReadyLine, program: &Path, arguments: &DevArgs, temporary: bool) -> String {
    let Some(node) = ready.nodes.first() else {
        return String::new();
    };
    let port = |service: &str| node.ports.get(service).copied().filter(|port| *port != 0);
    let mut text = format!(
        "Mailrook {} is ready: a throwaway server for the domain {}, reachable only from this machine.\n\n",
        env!("CARGO_PKG_VERSION"),
        ready.domain
    );
    for (service, what) in [
        ("smtp", "mail from remote hosts, filtered"),
        ("submission", "mail from users, STARTTLS"),
        ("submissions", "mail from users, TLS"),
        ("lmtp", "mail from a local MTA"),
        ("imap", "mail clients, STARTTLS"),
        ("imaps", "mail clients, TLS"),
        ("pop3", "mail clients, STLS"),
        ("pop3s", "mail clients, TLS"),
        ("managesieve", "Sieve editors, STARTTLS"),
        ("http", "/livez, /readyz, /metrics"),
        ("https", "webmail, JMAP, mail client autoconfiguration"),
        ("console", "admin console and API"),
    ] {
        if let Some(port) = port(service) {
            text += &format!("  {service:<12} localhost:{port:<6} {what}\n");
        }
    }
    text += &manners(arguments);
    text += "\nAccounts and passwords:\n";
    for account in ready.accounts.iter().take(10) {
        text += &format!("  {:<24} {}\n", account.user, account.password);
    }
    if let Some(more) = ready.accounts.len().checked_sub(10).filter(|more| *more > 0) {
        text += &format!("  and {more} more; --json lists them all\n");
    }
    text += "\nTry, in another terminal:\n";
    text += &commands(ready, program, &port);
    text += &webmail(ready);
    text += &console(ready);
    text += if temporary {
        "\nCtrl-C stops the server and removes all its data.\n"
    } else {
        "\nCtrl-C stops the server. Its data is kept.\n"
    };
    text
}

/// Banner for a cluster: its nodes, and how to test a failover.
pub fn cluster_text(
    ready: &ReadyLine,
    program: &Path,
    arguments: &DevArgs,
    temporary: bool,
) -> String {
    let count = ready.nodes.len();
    let mut text = format!(
        "Mailrook {} is ready: a throwaway cluster of {count} nodes for the domain {}, reachable \
         only from this machine.\n\n",
        env!("CARGO_PKG_VERSION"),
        ready.domain
    );
    text += &format!("  {:<8} {:>9}", "", "process");
    for service in CLUSTER_SERVICES {
        text += &format!(" {service:>11}");
    }
    text += "\n";
    for node in &ready.nodes {
        text += &format!("  node{:<4} {:>9}", node.id, node.pid);
        for service in CLUSTER_SERVICES {
            let port = node.ports.get(service).copied().unwrap_or(0);
            text += &format!(" {port:>11}");
        }
        text += "\n";
    }
    text += &manners(arguments);
    text += "\nAny node serves every account. Accounts and passwords:\n";
    for account in ready.accounts.iter().take(10) {
        text += &format!("  {:<24} {}\n", account.user, account.password);
    }
    text += "\nTry, in another terminal, with the first node:\n";
    if let Some(node) = ready.nodes.first() {
        let port = |service: &str| node.ports.get(service).copied().filter(|port| *port != 0);
        let mut first = ready.config.clone();
        first.truncate(1);
        text += &commands_of(ready, &first, program, &port);
    }
    let program = quoted(&program.display().to_string());
    if let (Some(config), Some(last)) = (ready.config.first(), ready.nodes.last()) {
        let config = quoted(&config.display().to_string());
        text += &format!("  {program} --config {config} status --watch\n");
        text += &webmail(ready);
        text += &console(ready);
        text += &format!(
            "\nTo test failover, kill a node while sending and reading mail on the others. Their \
             clients should not notice;\nclients of the killed node must reconnect to another \
             node:\n  kill -9 {}\n",
            last.pid
        );
    }
    text += if temporary {
        "\nCtrl-C stops all nodes and removes all their data.\n"
    } else {
        "\nCtrl-C stops all nodes. Their data is kept.\n"
    };
    text
}

/// Describes how the throwaway server differs from a production server.
fn manners(arguments: &DevArgs) -> String {
    let mut text = match arguments.relay {
        None => "\nMail for remote recipients stays in the queue; use --relay ADDRESS:PORT to send it to \
         a relay host.\n".to_owned(),
        Some(relay) => format!("\nAll mail for remote recipients is sent to {relay}.\n"),
    };
    if arguments.plaintext {
        text += "Passwords are also accepted without TLS.\n";
    }
    text
}

/// Address of the first node's webmail, if it has one.
fn webmail(ready: &ReadyLine) -> String {
    let port = ready.nodes.first().and_then(|node| node.ports.get("https"));
    port.filter(|port| **port != 0).map_or_else(String::new, |port| {
        format!("\nWebmail: https://localhost:{port}/ (expect a browser warning: this server's CA is not trusted)\n")
    })
}

/// Address of the first node's admin console, and the token to sign in with.
fn console(ready: &ReadyLine) -> String {
    let port = (ready.nodes.first()).and_then(|node| node.ports.get("console"));
    match (port, &ready.administrator) {
        (Some(port), Some(administrator)) => format!(
            "Admin console: https://localhost:{port}/\n  Sign in with this token: {}\n",
            administrator.token.reveal()
        ),
        _ => String::new(),
    }
}

fn commands(ready: &ReadyLine, program: &Path, port: &dyn Fn(&str) -> Option<u16>) -> String {
    commands_of(ready, &ready.config, program, port)
}

fn commands_of(
    ready: &ReadyLine,
    configs: &[PathBuf],
    program: &Path,
    port: &dyn Fn(&str) -> Option<u16>,
) -> String {
    let ca = quoted(&ready.ca.display().to_string());
    let mut text = String::new();
    if let Some(account) = ready.accounts.first() {
        let login = quoted(&format!("{}:{}", account.user, account.password));
        // On the SMTP port, the filter would stop this forged sender.
        if let Some(port) = port("lmtp") {
            text += &format!(
                "  swaks -4 --server localhost:{port} --protocol LMTP --from you@example.org --to {} --header 'Subject: hello'\n",
                account.user
            );
        }
        if let Some(port) = port("submission") {
            text += &format!(
                "  swaks -4 --server localhost:{port} --tls --auth-user {0} --auth-password {1} --from {0} --to {0}\n",
                account.user, account.password
            );
        }
        if let Some(port) = port("imaps") {
            text += &format!(
                "  curl --cacert {ca} --user {login} 'imaps://localhost:{port}/INBOX;MAILINDEX=1'\n"
            );
        }
        if let Some(port) = port("pop3s") {
            text += &format!("  curl --cacert {ca} --user {login} 'pop3s://localhost:{port}/1'\n");
        }
    }
    if let Some(port) = port("imaps").or(port("submissions")) {
        text += &format!(
            "  openssl s_client -crlf -quiet -verify_return_error -CAfile {ca} -connect localhost:{port}\n"
        );
    }
    if let Some(port) = port("http") {
        text += &format!("  curl http://localhost:{port}/metrics\n");
    }
    let program = quoted(&program.display().to_string());
    for config in configs {
        text += &format!(
            "  {program} --config {} account list\n",
            quoted(&config.display().to_string())
        );
    }
    text
}

/// Quotes text for a shell.
fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-:@".contains(c);
    if text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::Secret;

    use super::*;
    use crate::dev::{Administrator, NodeInfo, accounts::Account};

    #[test]
    fn shows_only_what_is_there() {
        let ready = ReadyLine {
            nodes: vec![NodeInfo {
                id: 1,
                pid: 5,
                ports: [
                    ("lmtp", 2525),
                    ("imaps", 0),
                    ("http", 8025),
                    ("https", 8443),
                    ("console", 9443),
                ]
                .into(),
            }],
            domain: "example.test".to_owned(),
            ca: "/tmp/with space/ca.pem".into(),
            config: vec!["/tmp/m.toml".into()],
            accounts: vec![Account {
                user: "user1@example.test".to_owned(),
                password: "p-w".to_owned(),
            }],
            administrator: Some(Administrator {
                token: Secret::new("t-1".to_owned()),
                token_file: "FILE".into(),
            }),
        };
        let shown = text(&ready, Path::new("/opt/mailrook"), &DevArgs::default(), true);
        let of_cluster = cluster_text(&ready, Path::new("mailrook"), &DevArgs::default(), true);
        for text in [&shown, &of_cluster] {
            assert!(text.contains("Webmail: https://localhost:8443/"), "{text}");
            let console = "https://localhost:9443/\n  Sign in with this token: t-1\n";
            assert!(text.contains(console), "{text}");
        }
        assert!(
            shown.contains("swaks -4 --server localhost:2525")
                && shown.contains("user1@example.test       p-w")
        );
        assert!(!shown.contains("imaps") && !shown.contains("openssl"));
        assert!(shown.contains("stays in the queue"));
        assert!(shown.contains("  /opt/mailrook --config /tmp/m.toml account list"));
        assert_eq!(quoted("it's"), "'it'\\''s'");
    }

    #[test]
    fn the_line_of_json_has_its_contract() {
        let ready = ReadyLine {
            nodes: vec![NodeInfo { id: 1, pid: 123, ports: [("smtp", 1), ("http", 9)].into() }],
            domain: "example.test".to_owned(),
            ca: "FILE".into(),
            config: vec!["FILE".into()],
            accounts: vec![Account {
                user: "user1@example.test".to_owned(),
                password: "…".to_owned(),
            }],
            administrator: None,
        };
        assert_eq!(
            serde_json::to_string(&ready).unwrap(),
            "{\"nodes\":[{\"id\":1,\"pid\":123,\"ports\":{\"http\":9,\"smtp\":1}}],\"domain\":\"example.test\",\"ca\":\"FILE\",\
             \"config\":[\"FILE\"],\"accounts\":[{\"user\":\"user1@example.test\",\"password\":\"…\"}]}"
        );
    }
}
