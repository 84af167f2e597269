//! Command names familiar from other programs, accepted as hidden aliases.

use clap::Command;

/// Each command name with its aliases.
const FAMILIAR_NAMES: &[(&str, &[&str])] = &[
    ("admin", &["admins", "administrator"]),
    ("token", &["tokens"]),
    ("account", &["accounts", "user", "users"]),
    ("domain", &["domains"]),
    ("alias", &["aliases"]),
    ("rule", &["rules"]),
    ("mailbox", &["mailboxes"]),
    ("quota", &["quotas"]),
    ("session", &["sessions"]),
    ("node", &["nodes"]),
    ("password", &["passwd", "passwords"]),
    ("add", &["create", "new"]),
    ("create", &["add", "new"]),
    ("remove", &["delete", "del", "rm"]),
    ("delete", &["remove", "del", "rm"]),
    ("list", &["ls"]),
    ("reload", &["refresh"]),
];

/// Adds the aliases to all commands of the tree, except where a sibling has that name.
pub fn with_familiar_names(command: Command) -> Command {
    let siblings = command.get_subcommands();
    let taken: Vec<String> = siblings.map(|one| one.get_name().to_owned()).collect();
    command.mut_subcommands(|below| {
        let aliases = aliases_of(below.get_name()).iter().copied();
        let free = aliases.filter(|alias| !taken.iter().any(|name| name == alias));
        with_familiar_names(below.aliases(free))
    })
}

/// True if `word` is the command name `name`, or one of its aliases.
pub(super) fn is_name_of(word: &str, name: &str) -> bool {
    word == name || aliases_of(name).contains(&word)
}

fn aliases_of(name: &str) -> &'static [&'static str] {
    let entry = FAMILIAR_NAMES.iter().find(|(known, _)| *known == name);
    entry.map_or(&[], |(_, aliases)| *aliases)
}
