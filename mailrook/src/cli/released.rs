//! Checks that the commands, options and settings of released versions are still accepted.
//!
//! `tests/released` lists them: each released command with its options, and a configuration with
//! all keys that can be used together.

use std::path::Path;

use clap::{Command, CommandFactory};
use mailrook_config::Config;

use super::Cli;

const COMMANDS: &str = include_str!("../../tests/released/commands.txt");
const CONFIGURATION: &str = include_str!("../../tests/released/configuration.toml");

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
    assert!(options > 300, "only {options} options were checked");
}

#[test]
fn settings_are_still_understood() {
    let config = Config::parse(CONFIGURATION, Path::new("/etc/mailrook/mailrook.toml"));
    if let Err(problems) = config {
        panic!("{problems}");
    }
}
