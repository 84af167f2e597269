//! Tests of the command line's arguments.

use clap::{CommandFactory, error::ErrorKind};

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    read(line.split(' '))
}

#[test]
fn is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn current_and_former_command_lines_are_accepted() {
    for line in [
        "mailrook setup",
        "mailrook setup --host-name mail.example.org --domain example.org --account alice --generate --dry-run",
        "mailrook setup --host-name mail.example.org --account a@example.org --password-file - --listen pop3=none",
        "mailrook setup --cluster --node-address 10.0.0.1",
        "mailrook setup --join - --json",
        "mailrook serve",
        "mailrook --config x.toml serve",
        "mailrook serve --config x.toml",
        "mailrook dev --nodes 1 --base-port 10000 --data d --accounts 5 --plaintext --json",
        "mailrook config check x.toml",
        "mailrook config example",
        "mailrook config show --json",
        "mailrook backend add old --imap old.example.org --lmtp old.example.org:24 --verify-recipients no",
        "mailrook backend set old --unset pop3,tls-name --master-user admin --password-stdin",
        "mailrook backend set old --microsoft-tenant example.org --client-id 1 --password-stdin",
        "mailrook backend assign old a@example.org --login a",
        "mailrook backend unassign example.org",
        "mailrook domain add example.org",
        "mailrook domain list --json",
        "mailrook domain show example.org",
        "mailrook alias show t@example.org",
        "mailrook queue flush",
        "mailrook quota show --account a@example.org",
        "mailrook rule add --site --sender spam.example --action reject",
        "mailrook domain catch-all example.org a@example.org",
        "mailrook domain catch-all example.org --none",
        "mailrook domain dns example.org --json",
        "mailrook domain dkim create example.org",
        "mailrook domain dkim create example.org --algorithm ed25519 --selector spring",
        "mailrook domain dkim list example.org",
        "mailrook domain dkim rotate example.org --every 180d --now",
        "mailrook domain dkim rotate example.org --off",
        "mailrook domain report dmarc example.org --since 7d --limit 20",
        "mailrook domain report import a.xml.gz b.eml",
        "mailrook domain report mailbox add dmarc@example.org",
        "mailrook domain dkim show example.org rsa-20260131",
        "mailrook domain dkim activate example.org rsa-20260131",
        "mailrook domain dkim retire example.org rsa-20260131",
        "mailrook domain dkim remove example.org rsa-20260131",
        "mailrook account add a@example.org --generate --quota 5GB --quota-messages 10",
        "mailrook account add a@example.org --password-stdin",
        "mailrook account add a@example.org --quota none --quota-messages none",
        "mailrook account list --domain example.org",
        "mailrook account show a@example.org",
        "mailrook account remove a@example.org --yes",
        "mailrook account rename a@example.org b@example.org",
        "mailrook account disable a@example.org",
        "mailrook account lockout a@example.org --yes",
        "mailrook account sync --dry-run --force --adopt --json",
        "mailrook account sync --adopt a@example.org b@example.org",
        "mailrook account sync --status",
        "mailrook account sync --explain alice --password-stdin",
        "mailrook account unlink a@example.org",
        "mailrook account unlink --all --dry-run",
        "mailrook quota set --account a@example.org none",
        "mailrook account list --fullest",
        "mailrook quota set --domain example.org 5G --messages none",
        "mailrook autoexpunge set --account a@example.org --trash 30d --junk never --yes",
        "mailrook account password add a@example.org phone --scope imap --scope pop3 --generate",
        "mailrook account password add a@example.org phone --scope imap,smtp --generate",
        "mailrook account password set a@example.org --password-stdin",
        "mailrook account password list a@example.org",
        "mailrook account password remove a@example.org phone",
        "mailrook alias add t@example.org a@example.org b@else.org",
        "mailrook alias remove t@example.org",
        "mailrook alias add @example.org a@example.org",
        "mailrook domain remove example.org --yes",
        "mailrook backup key backup.key",
        "mailrook backup create",
        "mailrook backup create --to /mnt/backup --recipient backup.key --json",
        "mailrook backup list --from /mnt/backup",
        "mailrook backup verify",
        "mailrook mailbox list a@example.org",
        "mailrook mailbox where a@example.org --json",
        "mailrook share add info@example.org bob@example.org write --mailbox INBOX",
        "mailrook share add info@example.org anyone lrs --mailbox Projects/2026",
        "mailrook share remove info@example.org bob@example.org --mailbox INBOX",
        "mailrook share list --account info@example.org --mailbox INBOX --json",
        "mailrook mailbox special-use info@example.org Papierkorb trash",
        "mailrook cluster move a@example.org b@example.org --to shard:3 --rate 20MB --json",
        "mailrook cluster move --domain example.org --to node2 --dry-run",
        "mailrook cluster move --file users.txt --to node2 --no-wait",
        "mailrook cluster move list --all",
        "mailrook cluster move show 17",
        "mailrook cluster move pause",
        "mailrook cluster move resume 17 18",
        "mailrook cluster move cancel 17",
        "mailrook cluster move rate 20MB",
        "mailrook cluster move rate none",
        "mailrook import a@example.org --from mbox:old.mbox.gz --into-mailbox Archive/2015 --dry-run",
        "mailrook export a@example.org --to imaps://a@example.net@imap.example.net --password-stdin",
        "mailrook bayes train --spam spam.mbox a@example.org/Junk",
        "mailrook bayes train --ham --account a@example.org folder",
        "mailrook bayes untrain message.eml",
        "mailrook bayes stats --account a@example.org --json",
        "mailrook bayes score message.eml --account a@example.org",
        "mailrook bayes forget --yes",
        "mailrook sieve test s m --sender <> --account a@example.org --recipient b@example.org --mailbox A --mailbox B --scripts d --now 2026-12-24 --out o --json",
        "mailrook migrate start --domain example.org --rate 20MB/s --dry-run",
        "mailrook migrate start a@example.org --login a --password-stdin --no-wait",
        "mailrook migrate status --json",
        "mailrook migrate cutover --file users.csv --rollback-period 14d --force",
        "mailrook migrate rollback a@example.org b@example.org",
        "mailrook migrate cancel a@example.org",
        "mailrook migrate finish --domain example.org",
        "mailrook migrate rate none",
        "mailrook cluster rebalance --dry-run",
        "mailrook cluster rebalance --rate 20MB --no-wait",
        "mailrook cluster rebalance --stop",
        "mailrook node drain node3 --keep-replicas --end-sessions-after 10m",
        "mailrook node undrain node3",
        "mailrook node replace node3 --force --yes",
        "mailrook node remove node3 --yes",
        "mailrook cluster set --shards 16 --yes",
        "mailrook cluster rotate-ca",
        "mailrook cluster rewind-time",
        "mailrook cluster upgrade",
        "mailrook recover --lost mail2,mail3 --accept-damage",
        "mailrook trace a@example.org --since 2d --until yesterday --limit 5 --json",
        "mailrook trace retention 2w",
        "mailrook audit a@example.org --since 2020-12-22",
        "mailrook status --json",
        "mailrook status --ready",
        "mailrook session list",
        "mailrook session list --account a@example.org --node mail1 --protocol imap --json",
        "mailrook session list --domain example.org",
        "mailrook session show mail1-5kx0c2m9rt --json",
        "mailrook session kill mail1-5kx0c2m9rt",
        "mailrook session kill --account a@example.org --reason password",
        "mailrook queue list",
        "mailrook queue list --recipient gmail.com --older-than 1h --sort next --limit 20",
        "mailrook queue list --sender <> --account a@example.org --state held --json",
        "mailrook queue show 3-1f4a --headers",
        "mailrook queue show 3-1f4a.0 --body",
        "mailrook queue retry 3-1f4a 4-1.0",
        "mailrook queue retry --all",
        "mailrook queue hold --account a@example.org",
        "mailrook queue release --state held",
        "mailrook queue release --reason restore",
        "mailrook queue hold --reason undeliverable",
        "mailrook queue delete --reason sending-limit --account a@example.org",
        "mailrook queue delete --sender <> --recipient example.com --yes",
        "mailrook queue delete 3-1f4a --bounce",
        "mailrook queue export 3-1f4a 5-20 --out d",
        "mailrook queue summary --json",
        "mailrook sending limits --site --hold-recipients 500 --hold-bounces none --messages inherit",
        "mailrook queue hold --ongoing --account a@example.org --reason phishing",
        "mailrook queue release --ongoing --account a@example.org --delete --yes",
        "mailrook sending relay set --account a@example.org [smtp.example.net]:587 --login a --password-stdin",
        "mailrook cluster vip config keepalived 192.0.2.10",
        "mailrook cluster vip config keepalived 192.0.2.10/24 2001:db8::10 --router-id 7 --return-after 1m --out d",
        "mailrook cluster vip config ucarp 192.0.2.10 --node 192.0.2.1 --peer 192.0.2.2 --peer 192.0.2.3 --interface eth1",
        "mailrook vip check --ready --json",
        "mailrook cluster vip check --ready",
        "mailrook doctor",
        "mailrook doctor example.org --test-outbound mx.example.net --json",
        "mailrook reload",
        "mailrook cluster erase-deleted --json",
        "mailrook stop",
        "mailrook completion bash",
        "mailrook man folder",
    ] {
        if let Err(error) = parse(line) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn refuses_what_makes_no_sense() {
    for (line, kind) in [
        ("mailrook domain add not..a..domain", ErrorKind::ValueValidation),
        ("mailrook cluster move a@example.org --to shard:x", ErrorKind::ValueValidation),
        ("mailrook cluster move a@example.org", ErrorKind::MissingRequiredArgument),
        ("mailrook cluster move --to shard:2", ErrorKind::MissingRequiredArgument),
        (
            "mailrook cluster move a@example.org --domain example.org --to shard:2",
            ErrorKind::ArgumentConflict,
        ),
        ("mailrook cluster rebalance --dry-run --stop", ErrorKind::ArgumentConflict),
        ("mailrook account add nobody", ErrorKind::ValueValidation),
        (
            "mailrook account add a@example.org --generate --password-stdin",
            ErrorKind::ArgumentConflict,
        ),
        ("mailrook account add a@example.org --quota much", ErrorKind::ValueValidation),
        ("mailrook account add a@example.org --password secret", ErrorKind::UnknownArgument),
        ("mailrook alias add t@example.org", ErrorKind::MissingRequiredArgument),
        ("mailrook domain catch-all example.org", ErrorKind::MissingRequiredArgument),
        ("mailrook account sync --password", ErrorKind::MissingRequiredArgument),
        ("mailrook account sync --explain a --force", ErrorKind::ArgumentConflict),
        ("mailrook account unlink", ErrorKind::MissingRequiredArgument),
        ("mailrook session kill", ErrorKind::MissingRequiredArgument),
        ("mailrook cluster set --yes", ErrorKind::MissingRequiredArgument),
        ("mailrook session kill x --account a@example.org", ErrorKind::ArgumentConflict),
        ("mailrook session list --account a@b.org --domain b.org", ErrorKind::ArgumentConflict),
        ("mailrook session list --protocol gopher", ErrorKind::InvalidValue),
        ("mailrook queue show 17", ErrorKind::ValueValidation),
        ("mailrook queue list --recipient <>", ErrorKind::ValueValidation),
        ("mailrook queue list --state sent", ErrorKind::InvalidValue),
        ("mailrook queue list --limit 0", ErrorKind::ValueValidation),
        ("mailrook queue delete --yes", ErrorKind::MissingRequiredArgument),
        ("mailrook queue hold 3-1f4a --sender example.com", ErrorKind::ArgumentConflict),
        ("mailrook queue delete --all --recipient example.com", ErrorKind::ArgumentConflict),
        ("mailrook cluster vip config keepalived 127.0.0.1", ErrorKind::ValueValidation),
        (
            "mailrook cluster vip config keepalived 192.0.2.10 --node 192.0.2.1",
            ErrorKind::MissingRequiredArgument,
        ),
        ("mailrook quota set 5GB", ErrorKind::MissingRequiredArgument),
        ("mailrook quota set --site --domain example.org 5GB", ErrorKind::ArgumentConflict),
        ("mailrook sieve list", ErrorKind::MissingRequiredArgument),
        ("mailrook sending limits --messages 5", ErrorKind::MissingRequiredArgument),
        ("mailrook share list --mailboxes", ErrorKind::MissingRequiredArgument),
        ("mailrook queue list --reason spam", ErrorKind::InvalidValue),
        (
            "mailrook queue release --account a@example.org --ongoing --reason rule",
            ErrorKind::ArgumentConflict,
        ),
        ("mailrook queue hold --all --ongoing", ErrorKind::ArgumentConflict),
        ("mailrook queue release 3-1f4a --delete", ErrorKind::ArgumentConflict),
        (
            "mailrook queue release --account a@example.org --delete",
            ErrorKind::MissingRequiredArgument,
        ),
        (
            "mailrook account password add a@example.org phone --app --password-stdin",
            ErrorKind::ArgumentConflict,
        ),
        ("mailrook acount list", ErrorKind::InvalidSubcommand),
        ("mailrook dev --base-port 65530", ErrorKind::ValueValidation),
    ] {
        let error = parse(line).err().unwrap_or_else(|| panic!("{line} was taken"));
        assert_eq!(error.kind(), kind, "{line}");
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}

/// Every command that does something has an example in its help.
#[test]
fn every_command_has_help_with_an_example() {
    fn check(command: &clap::Command, path: &str) {
        let path = format!("{path} {}", command.get_name());
        assert!(command.get_about().is_some(), "{path} does not say what it does");
        let mut leaf = true;
        for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
            leaf = false;
            check(below, &path);
        }
        let example = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(!leaf || example.contains("mailrook"), "{path} has no example");
    }
    check(&Cli::command(), "");
}

#[test]
fn completes_in_every_shell() {
    for shell in [clap_complete::Shell::Bash, clap_complete::Shell::Zsh, clap_complete::Shell::Fish]
    {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut Cli::command(), "mailrook", &mut script);
        let script = String::from_utf8(script).unwrap();
        assert!(script.contains("catch-all") && script.contains("kill"), "{shell}");
    }
}
