//! Parsing and documentation of the whole command tree: suggestions, the top-level help and the
//! command reference.
//!
//! The tree uses one spelling for each concept. An account is `--account`, the parties of a message
//! are `--sender` and `--recipient`, a time range is `--since` and `--until`, and a scope is
//! `--account`, `--domain` or `--site`. `--from` and `--to` name only places, such as a repository.

mod familiar;
mod mistakes;
mod reference;
mod suggest;
mod topics;

use std::ffi::OsString;

use clap::{ArgMatches, Command};

pub use familiar::with_familiar_names;
pub use reference::reference;
pub use topics::{commands_by_topic, help_template};

/// Parses a command line, which begins with the program's name.
///
/// # Errors
/// Returns the parser's error, with suggestions for an unknown command or option.
pub fn parse(root: &mut Command, line: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let matches = root.try_get_matches_from_mut(line);
    matches.map_err(|error| suggest::add_tips(error, root, line))
}

/// Lists the visible commands below `root` with their paths, parents first.
pub fn visible_commands(root: &Command) -> Vec<(Vec<&str>, &Command)> {
    let mut all = Vec::new();
    for command in root.get_subcommands() {
        let name = command.get_name();
        if command.is_hide_set() || name == "help" {
            continue;
        }
        all.push((vec![name], command));
        for (mut path, below) in visible_commands(command) {
            path.insert(0, name);
            all.push((path, below));
        }
    }
    all
}

/// Finds an option of `command` by its name.
fn find_option<'c>(command: &'c Command, name: &str) -> Option<&'c clap::Arg> {
    command.get_arguments().find(|option| option.get_long() == Some(name))
}

/// Returns the words that may name a command. Global options are skipped; any other option ends the
/// search.
fn leading_words<'l>(root: &Command, line: &'l [OsString]) -> Vec<&'l str> {
    let mut words = Vec::new();
    let mut rest = line.iter().skip(1);
    while let Some(word) = rest.next() {
        let text = word.to_string_lossy();
        if let Some(option) = text.strip_prefix("--") {
            let name = option.split('=').next().unwrap_or(option);
            let Some(global) = find_option(root, name).filter(|found| found.is_global_set()) else {
                break;
            };
            if name == option && global.get_action().takes_values() {
                rest.next();
            }
        } else if let Some(word) = word.to_str().filter(|word| !word.starts_with('-')) {
            words.push(word);
        } else {
            break;
        }
    }
    words
}

/// Follows `words` down the tree as far as they name commands. Returns the path and the command.
fn descend<'c>(root: &'c Command, words: &[&str]) -> (Vec<&'c str>, &'c Command) {
    let (mut path, mut command) = (Vec::new(), root);
    for word in words {
        let Some(below) = command.find_subcommand(word) else {
            break;
        };
        path.push(below.get_name());
        command = below;
    }
    (path, command)
}
