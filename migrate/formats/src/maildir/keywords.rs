//! Keywords as Dovecot and Courier store them.

use std::{collections::HashMap, path::Path};

use crate::{Problem, SpillMap, files};

/// File in which Dovecot maps the flag letters `a` to `z` to keywords, with a line `0 name` for
/// each.
pub(super) const DOVECOT_FILE: &str = "dovecot-keywords";

/// Reads Dovecot's mapping from flag letters to keywords.
pub(super) fn read_dovecot(folder: &Path) -> Result<HashMap<char, String>, Problem> {
    let text = files::read_text(&folder.join(DOVECOT_FILE))?.unwrap_or_default();
    let parse = |line: &str| {
        let (index, name) = line.trim().split_once(' ')?;
        Some((('a'..='z').nth(index.parse().ok()?)?, name.to_owned()))
    };
    Ok(text.lines().filter_map(parse).collect())
}

/// Reads the keywords of each message, by its unique name (Courier's README.imapkeywords).
///
/// The file `:list` has the keywords, an empty line, and a line `name:0 1` for each message. Other
/// files hold one message's later keywords: `.N.name`, where the highest N is the latest, and
/// `name`, which is later still.
pub(super) fn read_courier(folder: &Path) -> Result<SpillMap<Vec<String>>, Problem> {
    let directory = folder.join("courierimapkeywords");
    // The updates come first: Courier merges them into the list, and then deletes them.
    let mut updates = SpillMap::default();
    files::visit(&directory, |file, _| {
        let name = file.to_string_lossy().into_owned();
        let (age, unique) = match name.strip_prefix('.').and_then(|rest| rest.split_once('.')) {
            Some((number, unique)) => (number.parse().unwrap_or(0), unique),
            None => (u64::MAX, name.as_str()),
        };
        if unique == ":list" {
            return Ok(());
        }
        let key = [&age.to_be_bytes(), name.as_bytes()].concat();
        updates.insert(&key, (unique.to_owned(), file))
    })?;

    let mut keywords = SpillMap::default();
    let mut lines = files::read_lines(&directory.join(":list"))?.into_iter().flatten();
    let is_name = |line: &Result<String, Problem>| !line.as_ref().is_ok_and(String::is_empty);
    let names = lines.by_ref().take_while(is_name);
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let name = |index: &str| names.get(index.parse::<usize>().ok()?).cloned();
    for line in lines {
        if let Some((unique, indexes)) = line?.rsplit_once(':') {
            let listed = indexes.split(' ').filter_map(name).collect();
            keywords.insert(unique.as_bytes(), listed)?;
        }
    }
    while let Some((_, (unique, file))) = updates.pop_first()? {
        if let Some(text) = files::read_text(&directory.join(file))? {
            let latest = text.split_whitespace().map(str::to_owned).collect();
            keywords.insert(unique.as_bytes(), latest)?;
        }
    }
    Ok(keywords)
}
