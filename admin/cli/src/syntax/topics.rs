//! Top-level help, which groups the commands by topic to fit one screen.

/// Related top-level commands, and their summary.
type Row = (&'static str, &'static str);

/// Heading and rows of each topic.
const TOPICS: &[(&str, &[Row])] = &[
    (
        "Domains and accounts",
        &[
            ("domain, alias, apply", "Domains, DNS, DKIM; aliases; a whole site from a file"),
            ("account, session", "Accounts, passwords, forwarding; client sessions"),
            ("mailbox, share", "Mailboxes; access to them for other users"),
            ("quota, autoexpunge", "Storage limits; age limits, keeping deleted mail"),
        ],
    ),
    (
        "Mail flow",
        &[
            ("queue, sending, trace", "Outbound queue, holds; limits, relays; follow a delivery"),
            ("rule, sieve, bayes", "Access rules; Sieve scripts; spam filter training"),
            ("message, legal-hold", "Search or remove stored mail; preserve deleted mail"),
            ("journal, sendmail", "Copy all mail to an archive; send a message"),
        ],
    ),
    (
        "Backup and migration",
        &[
            ("backup, restore, cold", "Back up; restore; old attachments in object storage"),
            ("import, export", "Copy an account's mail from or to Maildir and mbox"),
            ("migrate, backend", "Move accounts from, or proxy to, other servers"),
            ("namespace", "Keep another server's folder names"),
        ],
    ),
    (
        "Server and cluster",
        &[
            ("setup, doctor", "Set up this machine; check DNS, ports and health"),
            ("serve, reload, stop", "Run the server; reload its settings; stop it"),
            ("status, recover", "Show server status; recover from a disaster"),
            ("config, certificate", "Show and change settings; renew ACME certificates"),
            ("cluster, node, vip", "Settings, moves; membership; virtual IP health check"),
            ("admin, audit", "Administrators and API tokens; the audit log"),
            ("dev, man, completion", "Run a throwaway server; man pages; shell completion"),
        ],
    ),
];

/// Short form of the global options. The help of every command describes them in full.
const FOOTER: &str = "\
Options:
  --config <FILE>       Configuration file [env: MAILROOK_CONFIG]
  --json                Print the output as JSON
  --admin-url <URL>     Manage a remote server, with --admin-token-file <FILE>
                        and optionally --admin-ca-file <FILE>
  -h, --help            Print help; after a command, its options and examples
  -V, --version         Print version

Exit status: 0 success, 1 refused, 2 usage error, 3 server unreachable.";

/// Returns the clap template of `mailrook --help`.
pub fn help_template() -> String {
    let mut text = "{about}\n\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, rows) in TOPICS {
        text += &format!("{heading}:\n");
        for (commands, summary) in *rows {
            text += &format!("  {commands:<22}{summary}\n");
        }
        text.push('\n');
    }
    text + FOOTER
}

/// Lists each topic's heading with its top-level commands.
pub fn commands_by_topic() -> Vec<(&'static str, Vec<&'static str>)> {
    let commands = |rows: &[Row]| rows.iter().flat_map(|row| row.0.split(", ")).collect();
    let topics = TOPICS.iter();
    topics.map(|(heading, rows)| (*heading, commands(rows))).collect()
}
