//! UIDs and POP3 UIDLs as Dovecot and Courier store them.
//!
//! | file | first line | other lines |
//! |---|---|---|
//! | `dovecot-uidlist` | `3 V<validity> N<next> …` | `<uid> [P<uidl>] [O<order>] … :<name>` |
//! | `courierimapuiddb`, and Dovecot's version 1 | `1 <validity> <next>` | `<uid> <name>` |
//! | `courierpop3dsizelist` | `/3 <next> <validity>` | `<name> <size> <number>:<validity>…` |

use std::path::Path;

use mailrook_types::{Uid, UidValidity};
use serde::{Deserialize, Serialize};

use super::file_name;
use crate::{Problem, SpillMap, files};

pub(super) const DOVECOT_FILE: &str = "dovecot-uidlist";

/// UIDVALIDITY, UIDNEXT and message UIDs of a folder.
#[derive(Debug, Default)]
pub(super) struct UidList {
    pub(super) validity: Option<UidValidity>,
    pub(super) next: Option<Uid>,
    /// True if the list is from Dovecot, which derives unlisted UIDLs from UID and UIDVALIDITY.
    pub(super) is_dovecot: bool,
    /// Messages by their unique name.
    pub(super) messages: SpillMap<Numbers>,
}

/// UID and POP3 metadata of a message.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Numbers {
    pub(super) uid: Option<Uid>,
    pub(super) uidl: Option<String>,
    pub(super) pop3_order: Option<u32>,
}

impl UidList {
    /// Reads a folder's UID lists. Dovecot's takes precedence, because Dovecot reads Courier's only
    /// until it has written its own.
    pub(super) fn read(folder: &Path, warnings: &mut Vec<Problem>) -> Result<UidList, Problem> {
        let mut list = UidList::default();
        for file in [DOVECOT_FILE, "courierimapuiddb"] {
            let path = folder.join(file);
            if let Some(lines) = files::read_lines(&path)? {
                list.is_dovecot = file == DOVECOT_FILE;
                if let Some(reason) = list.parse(lines)? {
                    warnings.push(Problem::at(&path, reason));
                }
                break;
            }
        }
        // After a move to Dovecot, clients have the UIDLs that Dovecot served.
        if !list.is_dovecot
            && let Some(lines) = files::read_lines(&folder.join("courierpop3dsizelist"))?
        {
            list.add_courier_uidls(lines)?;
        }
        Ok(list)
    }

    /// Loads all valid lines, and reports the first invalid one.
    fn parse(
        &mut self,
        lines: impl Iterator<Item = Result<String, Problem>>,
    ) -> Result<Option<String>, Problem> {
        let is_blank = |line: &String| line.trim().is_empty();
        let mut lines = (1..).zip(lines).filter(|(_, line)| !line.as_ref().is_ok_and(is_blank));
        let header = lines.next().map(|(_, line)| line).transpose()?;
        let Some((validity, next)) = header.as_deref().and_then(parse_header) else {
            let reason = "the first line is invalid, so all messages get new UIDs";
            return Ok(Some(reason.to_owned()));
        };
        let (mut last, mut invalid) = (None, None);
        for (number, line) in lines {
            let is_valid = |(_, of): &(&str, Numbers)| of.uid > last && of.uid < Some(Uid::MAX);
            if let Some((unique, numbers)) = parse_line(line?.trim()).filter(is_valid) {
                last = numbers.uid;
                self.messages.insert(unique.as_bytes(), numbers)?;
            } else {
                invalid.get_or_insert(number);
            }
        }
        self.validity = Some(validity);
        // Dovecot appends lines without updating the header.
        self.next = next.max(last.and_then(Uid::next));
        Ok(invalid.map(|number| format!("line {number} is invalid, so its message gets a new UID")))
    }

    fn add_courier_uidls(
        &mut self,
        lines: impl Iterator<Item = Result<String, Problem>>,
    ) -> Result<(), Problem> {
        for (index, line) in lines.enumerate() {
            let line = line?;
            if index == 0 {
                continue;
            }
            let mut words = line.split_whitespace();
            let (Some(name), Some(numbers)) = (words.next(), words.nth(1)) else {
                continue;
            };
            let unique = file_name::split(name).0;
            let mut numbers = numbers.split(':');
            let uidl = match (numbers.next(), numbers.next()) {
                (Some("0") | None, _) => unique.to_owned(),
                (Some(number), Some("0") | None) => format!("UID{number}"),
                (Some(number), Some(validity)) => format!("UID{number}-{validity}"),
            };
            let mut numbers = self.messages.get(unique.as_bytes())?.unwrap_or_default();
            numbers.uidl = Some(uidl);
            self.messages.insert(unique.as_bytes(), numbers)?;
        }
        Ok(())
    }
}

fn parse_header(line: &str) -> Option<(UidValidity, Option<Uid>)> {
    // A file with CR-only line endings is read as one line.
    if line.contains('\r') {
        return None;
    }
    let words: Vec<&str> = line.split_whitespace().collect();
    let field = |key: char| words.iter().find_map(|word| word.strip_prefix(key));
    let (validity, next) = match words[..] {
        ["1", validity, next, ..] => (validity, Some(next)),
        ["3", ..] => (field('V')?, field('N')),
        _ => return None,
    };
    let next = next.and_then(|next| Uid::new(next.parse().ok()?));
    Some((UidValidity::new(validity.parse().ok()?)?, next))
}

fn parse_line(line: &str) -> Option<(&str, Numbers)> {
    let (fields, name) = line.split_once(" :").or_else(|| line.split_once(' '))?;
    let mut fields = fields.split(' ');
    let uid = Uid::new(fields.next()?.parse().ok()?)?;
    let field = |key: char| fields.clone().find_map(|field| field.strip_prefix(key));
    let unique = file_name::split(name).0;
    let numbers = Numbers {
        uid: Some(uid),
        // Dovecot leaves the field empty if the UIDL is the unique name.
        uidl: field('P').map(|uidl| if uidl.is_empty() { unique } else { uidl }.to_owned()),
        pop3_order: field('O').and_then(|order| order.parse().ok()),
    };
    Some((unique, numbers))
}
