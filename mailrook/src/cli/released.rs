//! Checks that the commands, options and settings of released versions are still accepted.
//!
//! `tests/released` lists them: each released command with its options, and configurations with
//! keys that can be used together. The global options for remote administration are listed once.

use std::{ffi::OsString, path::Path};

use clap::{Command, CommandFactory};
use mailrook_admin_cli::syntax;
use mailrook_config::Config;

use super::Cli;

const COMMANDS: &str = include_str!("../../tests/released/commands.txt");

/// A key and its former name exclude each other, so one file cannot have both.
const CONFIGURATIONS: [&str; 4] = [
    include_str!("../../tests/released/configuration.toml"),
    include_str!("../../tests/released/configuration-0.2.0.toml"),
    include_str!("../../tests/released/configuration-0.3.0.toml"),
    include_str!("../../tests/released/configuration-0.4.0.toml"),
];

/// Finds a subcommand by its name or alias.
fn below<'c>(command: &'c Command, name: &str) -> Option<&'c Command> {
    let mut all = command.get_subcommands();
    all.find(|one| one.get_name() == name || one.get_all_aliases().any(|alias| alias == name))
}

fn takes(command: &Command, option: &str) -> bool {
    command.get_arguments().any(|argument| {
        let aliases = argument.get_all_aliases().unwrap_or_default();
        argument.get_long() == Some(option) || aliases.contains(&option)
    })
}

/// Asserts that the command in `words` exists and takes `option`, once translated to the current
/// spelling.
fn assert_accepted(cli: &Command, words: &[&str], option: Option<&str>) {
    let mut line = vec![OsString::from("mailrook")];
    line.extend(words.iter().map(OsString::from));
    line.extend(option.map(|option| OsString::from(format!("{option}=value"))));
    let mut command = cli;
    for word in &syntax::translate(cli, line)[1..] {
        let word = word.to_str().unwrap();
        match word.strip_prefix("--") {
            // The value of an option that is an operand in the current spelling.
            None if word == "value" => assert!(command.get_positionals().count() > 1, "{words:?}"),
            None => {
                command = below(command, word)
                    .unwrap_or_else(|| panic!("{words:?}: there is no command {word}"));
            }
            Some(option) => {
                let name = option.trim_end_matches("=value");
                assert!(takes(command, name), "{words:?}: --{name} is not accepted");
            }
        }
    }
}

#[test]
fn commands_and_options_are_still_taken() {
    let mut cli = Cli::command();
    cli.build();
    let mut options = 0;
    for line in COMMANDS.lines() {
        let (given, words): (Vec<&str>, Vec<&str>) =
            line.split(' ').partition(|word| word.starts_with("--"));
        assert_accepted(&cli, &words, None);
        for option in given {
            assert_accepted(&cli, &words, Some(option));
            options += 1;
        }
    }
    assert!(options > 800, "only {options} options were checked");
}

#[test]
fn settings_are_still_understood() {
    for text in CONFIGURATIONS {
        if let Err(problems) = Config::parse(text, Path::new("/etc/mailrook/mailrook.toml")) {
            panic!("{problems}");
        }
    }
}
