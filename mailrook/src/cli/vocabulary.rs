//! Tests of the whole command tree: its vocabulary, help, suggestions and reference.

use std::{env, ffi::OsString, fs};

use clap::CommandFactory;
use mailrook_admin_cli::syntax::{self, visible_commands};

use super::{Cli, usage};

/// Option names that no command may show.
const RETIRED_OPTIONS: [&str; 6] =
    ["user", "before", "folder", "into-folder", "original-to", "output"];

/// Commands in which `--from` and `--to` name a place, not a sender or recipient.
const COMMANDS_WITH_PLACES: [&str; 6] =
    ["backup", "restore", "recover", "import", "export", "cluster"];

fn words(line: &str) -> Vec<OsString> {
    let words = ["mailrook"].into_iter().chain(line.split_whitespace());
    words.map(OsString::from).collect()
}

#[test]
fn no_option_has_a_second_name() {
    for (path, command) in visible_commands(&Cli::command()) {
        for option in command.get_arguments() {
            assert_eq!(option.get_all_aliases(), None, "{path:?} {}", option.get_id());
        }
    }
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
        ("dkim list x.test", "'mailrook domain dkim list'"),
        ("rebalance", "'mailrook cluster rebalance'"),
        ("vip config keepalived 192.0.2.10", "'mailrook cluster vip config'"),
        ("bayes forget a@x.test", "use '--account ADDRESS'"),
        ("queue list --to b@x.test", "did you mean '--recipient'?"),
        ("bayes train --junk x", "did you mean '--spam'?"),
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
    for line in ["queue hold --ongoing", "queue release --ongoing", "queue release --delete"] {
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
