//! Notes about many accounts, without repetition.

use std::collections::BTreeMap;

use mailrook_types::Address;

/// Formats each distinct note on one line, with the first account that has it.
pub(super) fn grouped<'a>(
    accounts: impl Iterator<Item = (&'a Address, &'a Vec<String>)>,
) -> String {
    let mut users: BTreeMap<&String, Vec<&Address>> = BTreeMap::new();
    let mut order = Vec::new();
    for (user, notes) in accounts {
        for note in notes {
            let affected = users.entry(note).or_default();
            if affected.is_empty() {
                order.push(note);
            }
            affected.push(user);
        }
    }
    let mut text = String::new();
    for note in order {
        let (first, more) = (users[&note][0], users[&note].len() - 1);
        text += &match more {
            0 => format!("{first}: note: {note}\n"),
            _ => format!("{first} and {more} more: note: {note}\n"),
        };
    }
    text
}
