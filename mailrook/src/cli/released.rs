//! Checks that each command, option and metric of the previous release still works, or is in
//! the changelog's table of old and new names.
//!
//! `tests/released` lists them: each command with its options, and each metric with its labels.
//! The global options are listed once.

use clap::{Command, CommandFactory};

use super::Cli;

const COMMANDS: &str = include_str!("../../tests/released/commands.txt");
const METRICS: &str = include_str!("../../tests/released/metrics.txt");
const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");

/// Another test keeps this page equal to the metrics of a running server.
const METRIC_REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");

/// True if the column "old" of the changelog's table has these words, in a row and as code.
fn is_listed_as_old(words: &[&str]) -> bool {
    let (_, section) = CHANGELOG.split_once("| kind | old | new |\n").unwrap();
    let rows = section.lines().skip(1).map_while(|row| row.split(" | ").nth(1));
    rows.flat_map(|old| old.split('`').skip(1).step_by(2)).any(|code| {
        Vec::from_iter(code.split(' ')).windows(words.len()).any(|window| window == words)
    })
}

fn takes(command: &Command, option: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == option.strip_prefix("--"))
}

#[test]
fn commands_and_options_work_or_are_in_the_changelog() {
    let mut cli = Cli::command();
    cli.build();
    let mut missing = Vec::new();
    for line in COMMANDS.lines() {
        let (options, words): (Vec<&str>, Vec<&str>) =
            line.split(' ').partition(|word| word.starts_with("--"));
        match words.iter().try_fold(&cli, |command, word| command.find_subcommand(word)) {
            Some(command) => {
                let is_lost =
                    |option: &&str| !takes(command, option) && !is_listed_as_old(&[*option]);
                let lost = options.into_iter().filter(is_lost);
                missing.extend(lost.map(|option| format!("{} {option}", words.join(" "))));
            }
            None if is_listed_as_old(&words) => {}
            None => missing.push(words.join(" ")),
        }
    }
    assert!(missing.is_empty(), "list in CHANGELOG.md: {missing:?}");
}

#[test]
fn metrics_exist_or_are_in_the_changelog() {
    let is_lost = |metric: &&str| {
        let mut words = metric.split(' ');
        let name = words.next().unwrap();
        let start = format!("| `{name}` |");
        match METRIC_REFERENCE.lines().find(|row| row.starts_with(&start)) {
            Some(row) => !words.all(|label| row.contains(&format!("`{label}`"))),
            None => !is_listed_as_old(&[name]),
        }
    };
    let missing = Vec::from_iter(METRICS.lines().filter(is_lost));
    assert!(missing.is_empty(), "list in CHANGELOG.md: {missing:?}");
}
