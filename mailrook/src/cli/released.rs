//! Checks that the commands, options and settings of released versions are still accepted.
//!
//! `tests/released` lists them: each released command with its options, and configurations with
//! keys that can be used together. The global options for remote administration are listed once.

use std::path::Path;

use clap::{Command, CommandFactory};
use mailrook_config::Config;

use super::Cli;

const COMMANDS: &str = include_str!("../../tests/released/commands.txt");

/// A key and its former name exclude each other, so one file cannot have both.
const CONFIGURATIONS: [&str; 2] = [
    include_str!("../../tests/released/configuration.toml"),
    include_str!("../../tests/released/configuration-0.2.0.toml"),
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

#[test]
fn commands_and_options_are_still_taken() {
    let mut cli = Cli::command();
    cli.build();
    let mut options = 0;
    for line in COMMANDS.lines() {
        let mut command = &cli;
        for word in line.split(' ') {
            match word.strip_prefix("--") {
                None => {
                    command = below(command, word)
                        .unwrap_or_else(|| panic!("{line}: there is no command {word}"));
                }
                Some(option) => {
                    assert!(takes(command, option), "{line}: --{option} is not accepted");
                    options += 1;
                }
            }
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
