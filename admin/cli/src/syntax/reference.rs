//! Generator of the command reference, `docs/reference/commands.md`.

use clap::{Arg, Command};

use super::{commands_by_topic, visible_commands};

const INTRODUCTION: &str = "\
# Command reference

This page is generated from the command definitions, as are `--help` and the man pages. Do not edit it.

Options have the same name in every command: `--account` for an account, `--sender` and `--recipient` for the parties of a message,
`--since` and `--until` for a time range, and `--account`, `--domain` or `--site` for the scope of a setting.

Exit status: 0 success, 1 refused, 2 usage error, 3 server unreachable.
";

/// Renders the reference of all visible commands as Markdown.
pub fn reference(root: Command) -> String {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let all = visible_commands(&root);
    let mut text = INTRODUCTION.to_owned() + "\n| Topic | Commands |\n|---|---|\n";
    for (heading, names) in commands_by_topic() {
        let links = names.iter().map(|name| format!("[`{name}`](#mailrook-{name})"));
        text += &format!("| {heading} | {} |\n", Vec::from_iter(links).join(", "));
    }
    text += "\n## Global options\n";
    text += &argument_table(root.get_arguments().filter(|one| one.is_global_set()));
    for (heading, names) in commands_by_topic() {
        text += &format!("\n## {heading}\n");
        for name in names {
            for (path, command) in all.iter().filter(|(path, _)| path[0] == name) {
                text += &section(path, command);
            }
        }
    }
    text
}

fn section(path: &[&str], command: &Command) -> String {
    let level = if path.len() == 1 { "###" } else { "####" };
    let about = command.get_about().map(ToString::to_string);
    let mut text = format!(
        "\n{level} mailrook {}\n\n{}.\n",
        path.join(" "),
        escaped(&about.unwrap_or_default())
    );
    let is_own = |one: &&Arg| !one.is_global_set() && one.get_id() != "help";
    let arguments = argument_table(command.get_arguments().filter(is_own));
    if !command.has_subcommands() || !arguments.is_empty() {
        let usage = command.clone().render_usage().to_string();
        text += &format!("\n```text\n{}\n```\n{arguments}", usage.trim_end());
    }
    if let Some(notes) = command.get_after_help() {
        text += &format!("\n```text\n{notes}\n```\n");
    }
    text
}

/// Renders the visible arguments; empty if there are none.
fn argument_table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let visible = arguments.filter(|argument| !argument.is_hide_set());
    let rows: String = visible.map(argument_row).collect();
    match rows.is_empty() {
        true => rows,
        false => format!("\n| Argument | Description |\n|---|---|\n{rows}"),
    }
}

fn argument_row(argument: &Arg) -> String {
    let help = argument.get_help().map(ToString::to_string);
    let mut help = help.unwrap_or_default();
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let visible = values.iter().filter(|value| !value.is_hide_set());
        let names = Vec::from_iter(visible.map(|value| value.get_name()));
        if !names.is_empty() {
            help += &format!(" (one of: {})", names.join(", "));
        }
        for default in argument.get_default_values() {
            help += &format!(" (default: {})", default.to_string_lossy());
        }
    }
    let cells = [format!("`{argument}`"), escaped(&help)];
    let [name, help] = cells.map(|cell| cell.replace('|', "\\|"));
    format!("| {name} | {help} |\n")
}

/// Escapes the characters that Markdown would interpret, except in code spans.
fn escaped(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('<', "\\<").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    Vec::from_iter(text.split('`').enumerate().map(escape)).join("`")
}
