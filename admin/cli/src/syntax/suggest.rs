//! Suggestions for an unknown command or option, from the whole command tree and from the
//! vocabulary of Postfix and Dovecot.

use std::{cmp::Reverse, ffi::OsString};

use clap::{
    Command,
    error::{ContextKind, ContextValue, ErrorKind},
};

use super::{
    descend, familiar::is_name_of, find_option, leading_words, mistakes, visible_commands,
};

/// Maximum number of commands suggested.
const SUGGESTIONS_MAX: usize = 4;

/// Minimum Jaro similarity of a typo. clap's 0.7 suits a few siblings; among all commands, it
/// matches unrelated words.
const TYPO_SIMILARITY_MIN: f64 = 0.85;

/// Score of a foreign command's counterpart, above any [`likeness`].
const FOREIGN_SCORE: u32 = 4;

/// Commands of other programs, with their counterparts.
const FOREIGN_COMMANDS: &[(&[&str], &[&str])] = &[
    (&["mailq"], &["queue list"]),
    (&["postqueue"], &["queue list", "queue flush"]),
    (&["postsuper"], &["queue delete", "queue hold", "queue release"]),
    (&["postcat"], &["queue show"]),
    (&["qshape"], &["queue summary"]),
    (&["postconf", "doveconf"], &["config show"]),
    (&["postalias", "postmap", "newaliases", "virtual"], &["alias add"]),
    (&["transport", "relayhost"], &["sending relay set"]),
    (&["who"], &["session list"]),
    (&["kick"], &["session kill"]),
    (&["pw"], &["account password set"]),
    (&["acl"], &["share add", "share list"]),
    (&["expunge"], &["message remove"]),
    (&["purge"], &["cluster erase-deleted"]),
    (&["dsync", "imapsync"], &["migrate start"]),
    (&["adduser", "useradd"], &["account add"]),
    (&["deluser", "userdel"], &["account remove"]),
    (&["log", "logs"], &["trace", "audit"]),
    (&["start", "run"], &["serve"]),
];

/// Command names with words of a similar meaning, which are suggested but not accepted.
const SIMILAR_COMMANDS: &[(&str, &[&str])] = &[
    ("show", &["get", "info", "view", "describe"]),
    ("get", &["show", "cat"]),
    ("set", &["change", "edit", "modify", "update", "reset"]),
    ("disable", &["block", "lock", "suspend"]),
    ("enable", &["unblock", "unlock"]),
    ("release", &["unhold"]),
    ("retry", &["requeue"]),
    ("flush", &["run"]),
    ("summary", &["stats", "status", "count"]),
    ("kill", &["close", "disconnect", "kick"]),
    ("mailbox", &["folder", "folders"]),
    ("certificate", &["cert", "ssl"]),
];

/// Option names with the names that other programs give them.
const SIMILAR_OPTIONS: &[(&str, &[&str])] = &[
    ("account", ACCOUNT_OPTIONS),
    ("domain", &["d"]),
    ("sender", &["from", "f"]),
    ("recipient", &["to", "rcpt"]),
    ("since", &["after", "from", "start", "newer-than"]),
    ("until", &["before", "to", "end", "older-than"]),
    ("older-than", &["until", "before", "age"]),
    ("mailbox", &["folder", "m"]),
    ("site", &["global"]),
    ("spam", &["junk"]),
    ("ham", &["good", "not-spam"]),
    ("out", &["output", "o"]),
    ("yes", &["y", "force", "f"]),
    ("dry-run", &["n", "check"]),
    ("password-stdin", &["password", "p"]),
    ("config", &["c"]),
    ("json", &["j", "format"]),
];

const ACCOUNT_OPTIONS: &[&str] = &["account", "user", "username", "u", "address", "email"];

/// Adds suggestions to the error for an unknown command or option.
pub(super) fn add_tips(mut error: clap::Error, root: &Command, line: &[OsString]) -> clap::Error {
    let words = leading_words(root, line);
    let (path, command) = descend(root, &words);
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    let (unknown, typo_of) = (text(ContextKind::InvalidArg), text(ContextKind::SuggestedArg));
    let unknown = unknown.split('=').next().unwrap_or_default();
    let name = unknown.trim_start_matches('-');
    let typo_of = typo_of.trim_start_matches('-');
    let is_typo = typo_of.starts_with(name) || strsim::jaro(name, typo_of) >= TYPO_SIMILARITY_MIN;
    if !typo_of.is_empty() && !is_typo {
        error.remove(ContextKind::SuggestedArg);
        // clap puts its suggestion into the usage line too.
        error.remove(ContextKind::Usage);
    }
    let rest = &words[path.len()..];
    let mistaken = match error.kind() {
        ErrorKind::UnknownArgument if unknown.starts_with('-') => Some(unknown),
        ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand | ErrorKind::ValueValidation => {
            rest.first().copied()
        }
        _ => None,
    };
    let known_tip = mistaken.and_then(|word| mistakes::tip_for(&path, word));
    let tips = match (known_tip, error.kind()) {
        (Some(tip), _) => vec![tip.to_owned()],
        (None, ErrorKind::InvalidSubcommand) => command_tips(root, &path, rest),
        (None, ErrorKind::UnknownArgument) if unknown.starts_with('-') => {
            let typo_of = find_option(command, typo_of).filter(|_| is_typo);
            let option = similar_option(command, name).or(typo_of.and_then(clap::Arg::get_long));
            let option = option.or_else(|| misspelt_similar_option(command, name));
            match operand_tip(&path, command, name).filter(|_| option != Some("account")) {
                Some(tip) => vec![tip],
                None => match option {
                    Some(option) => vec![format!("did you mean '--{option}'?")],
                    None => other_command_tips(root, &path, line, name),
                },
            }
        }
        _ => Vec::new(),
    };
    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        let tips = tips.into_iter().map(Into::into).collect();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

/// Suggests the commands that best match the typed words, in any order. `path` is the part that
/// names a command, and `rest` begins with the unknown word.
fn command_tips(root: &Command, path: &[&str], rest: &[&str]) -> Vec<String> {
    let Some(unknown) = rest.first() else {
        return Vec::new();
    };
    let foreign = FOREIGN_COMMANDS.iter().find(|(names, _)| names.contains(unknown));
    let foreign: &[&str] = foreign.map_or(&[], |(_, commands)| *commands);
    let mut ranked = Vec::new();
    for (candidate, _) in visible_commands(root) {
        let name = candidate.join(" ");
        let score = |word: &&str| {
            let scores = candidate.iter().map(|name| likeness(word, name));
            scores.max().unwrap_or(0)
        };
        let is_related = path.first().is_none_or(|first| *first == candidate[0]);
        let own_score = match is_related && foreign.contains(&name.as_str()) {
            true => FOREIGN_SCORE,
            false => score(unknown),
        };
        if own_score > 0 {
            let others: u32 = path.iter().chain(&rest[1..]).map(score).sum();
            let depth = if own_score == FOREIGN_SCORE { 0 } else { candidate.len() };
            ranked.push(((own_score + others, Reverse(depth)), name));
        }
    }
    let best = ranked.iter().map(|(rank, _)| *rank).max();
    let best = ranked.iter().filter(|(rank, _)| Some(*rank) == best);
    let tips = best.map(|(_, name)| format!("did you mean 'mailrook {name}'?"));
    tips.take(SUGGESTIONS_MAX).collect()
}

/// Rates how well `word` matches a command name, from 0 to 3.
fn likeness(word: &str, name: &str) -> u32 {
    let word = word.to_lowercase();
    let is_similar = |(of, words): &(&str, &[&str])| *of == name && words.contains(&word.as_str());
    if is_name_of(&word, name) {
        3
    } else if SIMILAR_COMMANDS.iter().any(is_similar) {
        2
    } else {
        u32::from(strsim::jaro(&word, name) >= TYPO_SIMILARITY_MIN)
    }
}

fn similar_option(command: &Command, name: &str) -> Option<&'static str> {
    let similar = SIMILAR_OPTIONS.iter().filter(|(_, names)| names.contains(&name));
    (similar.map(|(option, _)| *option))
        .find(|option| (command.get_arguments()).any(|known| known.get_long() == Some(*option)))
}

/// Finds the option for a typo of the name that other programs give it, such as `--usr`.
fn misspelt_similar_option(command: &Command, name: &str) -> Option<&'static str> {
    let names = SIMILAR_OPTIONS.iter().flat_map(|(_, names)| *names);
    let mut close = names.filter(|similar| strsim::jaro(name, similar) >= TYPO_SIMILARITY_MIN);
    close.find_map(|similar| similar_option(command, similar))
}

/// Explains that the command takes an operand in place of the option `name`.
fn operand_tip(path: &[&str], command: &Command, name: &str) -> Option<String> {
    let is_account = |id: &str| ["address", "account", "owner", "users"].contains(&id);
    let operand = command.get_positionals().find(|operand| {
        let id = operand.get_id().as_str();
        id == name || (is_account(id) && ACCOUNT_OPTIONS.contains(&name))
    })?;
    Some(format!(
        "'mailrook {}' takes {operand} as an argument, without an option name",
        path.join(" ")
    ))
}

/// Names the related commands that have the option `name`: the one that the line goes on to name,
/// or else the command's siblings.
fn other_command_tips(root: &Command, path: &[&str], line: &[OsString], name: &str) -> Vec<String> {
    let mut owners = visible_commands(root);
    owners.retain(|(_, command)| find_option(command, name).is_some());
    let is_typed =
        |candidate: &[&str]| (candidate.iter()).all(|name| line.iter().any(|word| word == name));
    if let Some((typed, _)) = owners.iter().find(|(candidate, _)| is_typed(candidate)) {
        return vec![format!("put '--{name}' after '{}'", typed.join(" "))];
    }
    owners.retain(|(candidate, _)| candidate.first() == path.first());
    let tips = (owners.iter())
        .map(|(owner, _)| format!("'--{name}' is an option of 'mailrook {}'", owner.join(" ")));
    tips.take(SUGGESTIONS_MAX).collect()
}
