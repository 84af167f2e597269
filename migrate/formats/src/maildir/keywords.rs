//! Keywords as Dovecot and Courier store them.

use std::{collections::HashMap, path::Path};

use crate::{Problem, files};

/// Dovecot's names of the letters `a` to `z`: a line `0 name` for each.
pub(super) const DOVECOT_FILE: &str = "dovecot-keywords";

/// Reads the keyword of each letter.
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
pub(super) fn read_courier(folder: &Path) -> Result<HashMap<String, Vec<String>>, Problem> {
    let directory = folder.join("courierimapkeywords");
    let mut updates = Vec::new();
    for (file, _) in files::list(&directory)? {
        let name = file.to_string_lossy().into_owned();
        let (age, unique) = match name.strip_prefix('.').and_then(|rest| rest.split_once('.')) {
            Some((number, unique)) => (number.parse().unwrap_or(0), unique),
            None => (u64::MAX, name.as_str()),
        };
        if unique != ":list" {
            updates.push((age, unique.to_owned(), file));
        }
    }
    updates.sort_unstable();

    let list = files::read_text(&directory.join(":list"))?.unwrap_or_default();
    let mut lines = list.lines();
    let names: Vec<&str> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    let name = |index: &str| Some((*names.get(index.parse::<usize>().ok()?)?).to_owned());
    let mut keywords: HashMap<String, Vec<String>> = HashMap::new();
    for (unique, indexes) in lines.filter_map(|line| line.rsplit_once(':')) {
        keywords.insert(
            unique.to_owned(),
            indexes.split(' ').filter_map(name).collect(),
        );
    }
    for (_, unique, file) in updates {
        if let Some(text) = files::read_text(&directory.join(file))? {
            keywords.insert(unique, text.split_whitespace().map(str::to_owned).collect());
        }
    }
    Ok(keywords)
}
