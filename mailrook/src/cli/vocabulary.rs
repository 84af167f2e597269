//! Tests of the whole command tree: its vocabulary, help, suggestions and reference.

use std::{env, ffi::OsString, fs};

use clap::{CommandFactory, error::ErrorKind};
use mailrook_admin_cli::syntax::{self, visible_commands};

use super::{Cli, usage};

/// Option names that no command may show.
const RETIRED_OPTIONS: [&str; 6] =
    ["user", "before", "folder", "into-folder", "original-to", "output"];

/// Commands in which `--from` and `--to` name a place, not a sender or recipient.
const COMMANDS_WITH_PLACES: [&str; 6] =
    ["backup", "restore", "recover", "import", "export", "cluster"];

/// Command lines in a former spelling, each with its current spelling.
const RESPELLINGS: &[&str] = &[
    "dkim add x.test --selector s => domain dkim create x.test --selector s",
    "--json dkim --config c list x.test => domain dkim list x.test --json --config c",
    "report mailbox add a@x.test => domain report mailbox add a@x.test",
    "rebalance --plan => cluster rebalance --dry-run",
    "mailbox move a@x.test --to node2 => cluster move a@x.test --to node2",
    "--config c mailboxes move ls --all => --config c cluster move list --all",
    "vip config ucarp 192.0.2.10 --output f => cluster vip config ucarp 192.0.2.10 --out f",
    "erase-deleted --no-wait => cluster erase-deleted --no-wait",
    "account quota a@x.test 5GB => quota set --account a@x.test 5GB",
    "user quota --messages 10 a@x.test => quota set --account a@x.test --messages 10",
    "quota default => quota show",
    "quota default --domain x.test => quota show --domain x.test",
    "quota default 5GB => quota set --site 5GB",
    "quota default --messages=10 => quota set --site --messages 10",
    "quota default --domain x.test default => quota set --domain x.test default",
    "account share a@x.test b@x.test full => share add a@x.test b@x.test full",
    "account unshare a@x.test b@x.test => share remove a@x.test b@x.test",
    "account shares => share list",
    "account shares a@x.test => share list --account a@x.test",
    "mailbox share a@x.test INBOX anyone lrs => share add a@x.test anyone lrs --mailbox INBOX",
    "mailbox share -- a@x.test -old b@x.test read => share add a@x.test b@x.test read --mailbox=-old",
    "mailbox unshare a@x.test --config c INBOX b@x.test => share remove a@x.test b@x.test --mailbox INBOX --config c",
    "mailbox shares a@x.test => share list --account a@x.test --mailboxes",
    "mailbox shares a@x.test INBOX => share list --account a@x.test --mailbox INBOX",
    "account app-password add --name phone a@x.test --scope imap => account password add a@x.test phone --app --scope imap",
    "account app-password ls a@x.test => account password list a@x.test --app",
    "account app-password remove a@x.test --name=-old => account password remove --app -- a@x.test -old",
    "sending hold --reason spam <a@x.test> => queue hold --account a@x.test --ongoing --reason spam",
    "sending release a@x.test --delete --yes => queue release --account a@x.test --ongoing --delete --yes",
    "sending holds => queue holds",
    "sending limits --messages 5 a@x.test => sending limits --account a@x.test --messages 5",
    "sending limits @x.test => sending limits --domain x.test",
    "sending limits site => sending limits --site",
    "sending relay set a@x.test h.test --user u => sending relay set a@x.test h.test --login u",
    "sieve list site => sieve list --site",
    "sieve get x.test before => sieve get --domain x.test before",
    "sieve put a@x.test site - --activate => sieve put --account a@x.test site - --activate",
    "sieve rm a@x.test rules => sieve remove --account a@x.test rules",
    "sieve activate a@x.test rules => sieve activate --account a@x.test rules",
    "sieve deactivate a@x.test => sieve deactivate --account a@x.test",
    "sieve test s m --from <> --to a@x.test --original-to b@x.test => sieve test s m --sender <> --account a@x.test --recipient b@x.test",
    "bayes stats a@x.test => bayes stats --account a@x.test",
    "bayes forget a@x.test => bayes forget --account a@x.test",
    "bayes score m --user a@x.test => bayes score m --account a@x.test",
    "queue list --from <> --to b@x.test --user a@x.test => queue list --sender <> --recipient b@x.test --account a@x.test",
    "session kill --user a@x.test => session kill --account a@x.test",
    "backend check old --user a@x.test => backend check old --account a@x.test",
    "rule test --sender a@x.test --recipient b@x.test --login a@x.test => rule test --sender a@x.test --recipient b@x.test --account a@x.test",
    "message search --from f --to t --before 2020-01-01 => message search --sender f --recipient t --until 2020-01-01",
    "account vacation set a@x.test --text t --from friday => account vacation set a@x.test --text t --since friday",
    "restore account a@x.test --key k --folder F --into-folder G => restore account a@x.test --key k --mailbox F --into-mailbox G",
    "import a@x.test --from mbox:f --into F => import a@x.test --from mbox:f --into-mailbox F",
    "setup --user mail => setup --system-user mail",
];

fn words(line: &str) -> Vec<OsString> {
    let words = ["mailrook"].into_iter().chain(line.split_whitespace());
    words.map(OsString::from).collect()
}

fn parsed(line: &str) -> String {
    let cli = usage::read(words(line)).unwrap_or_else(|error| panic!("{line}: {error}"));
    format!("{cli:?}")
}

#[test]
fn no_option_has_a_retired_name() {
    let root = Cli::command();
    for (path, command) in visible_commands(&root) {
        for name in command.get_arguments().filter_map(clap::Arg::get_long) {
            let is_party =
                matches!(name, "from" | "to") && !COMMANDS_WITH_PLACES.contains(&path[0]);
            assert!(!is_party && !RETIRED_OPTIONS.contains(&name), "{path:?} --{name}");
        }
    }
}

#[test]
fn former_spellings_parse_like_the_current_ones() {
    let root = Cli::command();
    for respelling in RESPELLINGS {
        let (former, current) = respelling.split_once(" => ").unwrap();
        assert_eq!(parsed(former), parsed(current), "{former}");
        assert_eq!(syntax::translate(&root, words(current)), words(current));
    }
}

#[test]
fn every_former_command_has_help() {
    for (former, current) in syntax::former_commands() {
        let name = current.split(' ').next().unwrap();
        for line in [format!("{former} --help"), format!("help {former}")] {
            let help = usage::read(words(&line)).unwrap_err();
            assert_eq!(help.kind(), ErrorKind::DisplayHelp, "{line}: {help}");
            let usage = format!("Usage: mailrook {name}");
            assert!(help.to_string().contains(&usage), "{line}: {help}");
        }
    }
}

#[test]
fn help_subcommand_of_a_former_command_takes_a_name() {
    let help = usage::read(words("account app-password help add")).unwrap_err();
    let usage = "Usage: mailrook account password add";
    assert!(help.to_string().contains(usage), "{help}");
}

#[test]
fn examples_use_current_spellings() {
    let root = Cli::command();
    for (path, command) in visible_commands(&root) {
        let notes = command.get_after_help().map(ToString::to_string);
        let notes = notes.unwrap_or_default();
        for example in notes.lines().filter_map(|line| line.strip_prefix("  mailrook ")) {
            // Two spaces introduce a comment.
            let line = words(example.split("  ").next().unwrap());
            assert_eq!(syntax::translate(&root, line.clone()), line);
            let aliases = command.get_arguments().filter_map(clap::Arg::get_all_aliases);
            for alias in aliases.flatten() {
                let option = OsString::from(format!("--{alias}"));
                assert!(!line.contains(&option), "{path:?}: {example}");
            }
        }
    }
}

#[test]
fn completions_omit_former_spellings() {
    let mut script = Vec::new();
    let shell = clap_complete::Shell::Bash;
    clap_complete::generate(shell, &mut Cli::command(), "mailrook", &mut script);
    let script = String::from_utf8(script).unwrap();
    assert!(script.contains("--account"));
    for former in ["--user", "--before", "app-password", "unshare"] {
        assert!(!script.contains(former), "{former}");
    }
}

#[test]
fn help_fits_a_screen_and_names_every_global_option() {
    let help = usage::read(words("--help")).unwrap_err().to_string();
    assert!(help.lines().count() <= 40, "{help}");
    assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
    let root = Cli::command();
    for name in root.get_arguments().filter_map(clap::Arg::get_long) {
        assert!(help.contains(&format!("--{name} ")), "--{name}");
    }
}

#[test]
fn every_command_is_in_one_topic() {
    let root = Cli::command();
    let mut commands = Vec::from_iter(root.get_subcommands().map(clap::Command::get_name));
    let topics = syntax::commands_by_topic().into_iter();
    let mut listed = Vec::from_iter(topics.flat_map(|(_, names)| names));
    commands.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, commands);
}

#[test]
fn unknown_commands_and_options_get_a_suggestion() {
    for (line, tip) in [
        ("acount list", "'mailrook account list'"),
        ("dkmi list x.test", "'mailrook domain dkim list'"),
        ("add user a@x.test", "'mailrook account add'"),
        ("user info a@x.test", "'mailrook account show'"),
        ("domain lockout a@x.test", "'mailrook account lockout'"),
        ("flush", "'mailrook queue flush'"),
        ("mailq", "'mailrook queue list'"),
        ("postsuper -d ALL", "'mailrook queue delete'"),
        ("kick a@x.test", "'mailrook session kill'"),
        ("session list -u a@x.test", "did you mean '--account'?"),
        ("queue list --usr a@x.test", "did you mean '--account'?"),
        ("rule add --from a@x.test", "did you mean '--sender'?"),
        ("queue list --domain x.test", "'--recipient DOMAIN'"),
        ("queue delete --domain=x.test", "'--sender DOMAIN'"),
        ("queue delete ALL", "did you mean '--all'?"),
        ("queue flush x.test", "queue retry --recipient"),
        ("sieve activate --domain x.test s", "use '--account ADDRESS'"),
        ("trace --sender a@x.test", "without an option name"),
        ("quota list", "'mailrook quota show'"),
        ("quota set a@x.test 5GB", "use '--account ADDRESS'"),
        ("quota show a@x.test", "use '--account ADDRESS'"),
        ("account passwd a@x.test", "account password set"),
        ("restart", "'mailrook reload'"),
        ("version", "'mailrook --version'"),
        ("audit --before 2d", "did you mean '--until'?"),
        ("account show --user a@x.test", "takes <ADDRESS> as an argument"),
        ("--account a@x.test session list", "put '--account' after 'session list'"),
        ("queue summary --state held", "an option of 'mailrook queue list'"),
    ] {
        let error = usage::read(words(line)).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{line}");
        assert!(error.to_string().contains(tip), "{line}: {error}");
    }
}

#[test]
fn unknown_option_gets_no_unrelated_suggestion() {
    for (line, unrelated) in [
        ("queue list --domain x.test", "--admin-url"),
        ("queue summary --domain x.test", "--admin-url"),
        ("trace --sender a@x.test", "--since"),
    ] {
        let error = usage::read(words(line)).unwrap_err().to_string();
        assert!(!error.contains(unrelated), "{line}: {error}");
    }
}

#[test]
fn ongoing_hold_requires_only_the_account() {
    for line in [
        "queue hold --ongoing",
        "queue release --ongoing",
        "queue release --delete",
        "sending hold",
    ] {
        let error = usage::read(words(line)).unwrap_err().to_string();
        assert!(error.contains("--account <ADDRESS>"), "{line}: {error}");
        assert!(!error.contains("<ID>"), "{line}: {error}");
    }
}

#[test]
fn account_option_has_one_placeholder() {
    let root = Cli::command();
    for (path, command) in visible_commands(&root) {
        for option in command.get_arguments() {
            // `setup` also takes a bare user name.
            if option.get_long() == Some("account")
                && option.get_action().takes_values()
                && path[0] != "setup"
            {
                let placeholder = &option.get_value_names().unwrap()[0];
                assert_eq!(placeholder.as_str(), "ADDRESS", "{path:?}");
            }
        }
    }
}

#[test]
fn command_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
    let reference = syntax::reference(Cli::command());
    if env::var_os("MAILROOK_UPDATE_COMMANDS").is_some() {
        fs::write(path, &reference).unwrap();
    }
    assert!(
        fs::read_to_string(path).is_ok_and(|stored| stored == reference),
        "docs/reference/commands.md is out of date: run this test with MAILROOK_UPDATE_COMMANDS=1"
    );
}
