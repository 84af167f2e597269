//! Mapping of another server's folder names to ours, and back.
//!
//! Clients cache by folder name, so a name changes only if it is invalid in Mailrook. The result
//! depends only on the set of folders, not on their order, so every pass of a migration produces
//! the same mapping.

use std::{collections::HashSet, fmt};

use mailrook_imap_proto::utf7;
use mailrook_namespaces::{NamespaceLayout, NewNameError, check_new_name};
use mailrook_types::{MailboxName, SpecialUse};
use unicode_normalization::UnicodeNormalization;

/// Room that a shortened name leaves for the suffix that makes it unique.
const SUFFIX_LEN_MAX: usize = 24;

/// First level of the IMAP namespace for shared folders.
const RESERVED: &str = "Other Users";

/// Encoding of a source's folder names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameEncoding {
    /// Modified UTF-7 (RFC 3501 §5.1.3): IMAP4rev1, and most Maildirs.
    ModifiedUtf7,
    /// UTF-8: IMAP4rev2, Courier 5's Maildirs, and file names.
    Utf8,
}

/// Folder of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignFolder {
    /// Levels of the name, still encoded; see [`split_name`].
    pub levels: Vec<Vec<u8>>,
    /// Special use that the source states.
    pub special_use: Option<SpecialUse>,
}

/// Local name and special use of a source folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappedFolder {
    /// Local name, unique among the mapped folders.
    pub name: MailboxName,
    /// Special use, stated or guessed from the name, unique among the mapped folders.
    pub special_use: Option<SpecialUse>,
    /// Reason why the name differs by more than prefix and delimiter. The caller should report it.
    pub renamed: Option<RenameReason>,
}

/// Reason for renaming a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameReason {
    /// The name is not valid in its encoding, and was read as UTF-8 or Latin-1.
    Encoding,
    /// The name was not in Unicode normalization form C (RFC 9051 §5.1).
    Normalization,
    /// A level is empty, or contains `/` or a control character.
    Character,
    /// A level is `.` or `..`.
    DotLevel,
    /// The name is too long or has too many levels.
    Length,
    /// The first level is the name of the namespace for other users' folders.
    Reserved,
    /// Another folder maps to the same name.
    Collision,
    /// IMAP clients could not use the name with the account's namespaces.
    Namespaces,
}

impl fmt::Display for RenameReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RenameReason::Encoding => "the name is not correctly encoded",
            RenameReason::Normalization => "the name is not in Unicode normalization form C",
            RenameReason::Character => "a level is empty, or contains '/' or a control character",
            RenameReason::DotLevel => "a level is \".\" or \"..\"",
            RenameReason::Length => "the name is too long",
            RenameReason::Namespaces => "IMAP clients could not use the name with these namespaces",
            RenameReason::Reserved => "the name is reserved for other users' folders",
            RenameReason::Collision => "another folder maps to the same local name",
        })
    }
}

/// Splits a name as LIST gives it into levels, without the personal namespace's `prefix`, such as
/// `INBOX.` (RFC 2342). `INBOX.INBOX` stays below INBOX.
pub fn split_name(name: &[u8], prefix: &[u8], delimiter: Option<u8>) -> Vec<Vec<u8>> {
    let split = |name: &[u8]| -> Vec<Vec<u8>> {
        let levels = name.split(|byte| Some(*byte) == delimiter);
        levels.map(<[u8]>::to_vec).collect()
    };
    match name.strip_prefix(prefix) {
        Some(rest) if !rest.is_empty() && !rest.eq_ignore_ascii_case(b"INBOX") => split(rest),
        _ => split(name),
    }
}

/// Maps all folders of an account. The result is in the order of `folders`. Names are made to pass
/// [`check_new_name`] under the account's `layout`, except those of `existing` folders.
pub fn map_folders(
    folders: &[ForeignFolder],
    encoding: NameEncoding,
    layout: Option<&NamespaceLayout>,
    existing: &[MailboxName],
) -> Vec<MappedFolder> {
    let map = |folder: &ForeignFolder| map_name(&folder.levels, encoding);
    let mut mapped: Vec<MappedFolder> = folders.iter().map(map).collect();
    for folder in &mut mapped {
        if check_new_name(&folder.name, None) == Err(NewNameError::DotLevel)
            && !existing.contains(&folder.name)
        {
            folder.name = without_dot_levels(&folder.name);
            folder.renamed = Some(RenameReason::DotLevel);
        }
        if let Some(layout) = layout
            && layout.check_new_name(&folder.name).is_err()
            && !existing.contains(&folder.name)
        {
            folder.name = layout.usable_name(&folder.name);
            folder.renamed = Some(RenameReason::Namespaces);
        }
    }
    // A folder that needs no renaming wins a collision.
    let mut order: Vec<usize> = (0..folders.len()).collect();
    order.sort_by_key(|at| (mapped[*at].renamed.is_some(), &folders[*at].levels));
    let mut taken = HashSet::new();
    let is_loser = |at: &usize| !taken.insert(mapped[*at].name.clone());
    let losers: Vec<usize> = order.iter().copied().filter(is_loser).collect();
    for at in losers {
        let suffixed = |attempt| with_suffix(&mapped[at].name, &folders[at], attempt);
        let free = (0..=u16::MAX).filter_map(suffixed).find(|name| taken.insert(name.clone()));
        if let Some(name) = free {
            mapped[at].name = name;
            mapped[at].renamed = Some(RenameReason::Collision);
        }
    }
    for (special_use, usual_names) in SpecialUse::USUAL_NAMES {
        // A special use that the source declares beats one guessed from the name.
        let ranked = order.iter().filter_map(|at| match folders[*at].special_use {
            Some(stated) if stated == special_use && !mapped[*at].name.is_inbox() => {
                Some((None, *at))
            }
            Some(_) => None,
            None => Some((Some(rank(&mapped[*at].name, usual_names)?), *at)),
        });
        if let Some((_, at)) = ranked.min_by_key(|(rank, _)| *rank) {
            mapped[at].special_use = Some(special_use);
        }
    }
    mapped
}

/// Returns the name that a local folder gets on another server: the inverse of [`split_name`] and
/// [`map_folders`]. The other server's delimiter within a level becomes `_`.
pub fn foreign_name(
    name: &MailboxName,
    prefix: &[u8],
    delimiter: Option<u8>,
    encoding: NameEncoding,
) -> Vec<u8> {
    let mut foreign = if name.is_inbox() { Vec::new() } else { prefix.to_vec() };
    let delimiter = delimiter.map_or(MailboxName::SEPARATOR, char::from);
    let swap = |c: char| match c {
        MailboxName::SEPARATOR => delimiter,
        c if c == delimiter => '_',
        c => c,
    };
    let text: String = name.as_str().chars().map(swap).collect();
    match encoding {
        NameEncoding::ModifiedUtf7 => utf7::encode(&text, &mut foreign),
        NameEncoding::Utf8 => foreign.extend_from_slice(text.as_bytes()),
    }
    foreign
}

fn map_name(levels: &[Vec<u8>], encoding: NameEncoding) -> MappedFolder {
    let mut renamed = None;
    let mut text = String::new();
    for (depth, level) in levels.iter().enumerate() {
        if depth >= MailboxName::DEPTH_MAX {
            renamed = Some(RenameReason::Length);
            text.push('_');
        } else if depth > 0 {
            text.push(MailboxName::SEPARATOR);
        }
        let level = map_level(level, encoding, &mut renamed);
        text.push_str(&level);
        if depth == 0 && level == RESERVED {
            renamed = Some(RenameReason::Reserved);
            text.push('_');
        }
    }
    if text.len() > MailboxName::LEN_MAX {
        renamed = Some(RenameReason::Length);
        text = shorten(&text).to_owned();
    }
    MappedFolder {
        // Only a folder without any level has no valid name now. That is the root of a Maildir.
        name: MailboxName::parse(&text).unwrap_or_else(|_| MailboxName::inbox()),
        special_use: None,
        renamed,
    }
}

fn map_level(level: &[u8], encoding: NameEncoding, renamed: &mut Option<RenameReason>) -> String {
    let utf8 = || String::from_utf8(level.to_vec()).ok();
    let decoded = match encoding {
        NameEncoding::ModifiedUtf7 => utf7::decode(level),
        NameEncoding::Utf8 => utf8(),
    };
    let decoded = decoded.unwrap_or_else(|| {
        *renamed = Some(RenameReason::Encoding);
        utf8().unwrap_or_else(|| level.iter().copied().map(char::from).collect())
    });
    let normalized: String = decoded.nfc().collect();
    if normalized != decoded {
        *renamed = Some(RenameReason::Normalization);
    }
    let is_invalid = |c: char| MailboxName::parse(c.encode_utf8(&mut [0; 4])).is_err();
    if normalized.is_empty() || normalized.contains(is_invalid) {
        *renamed = Some(RenameReason::Character);
    }
    match normalized.is_empty() {
        true => "_".to_owned(),
        false => normalized.replace(is_invalid, "_"),
    }
}

fn without_dot_levels(name: &MailboxName) -> MailboxName {
    let levels = name.as_str().split(MailboxName::SEPARATOR).map(|level| match level {
        "." => "_",
        ".." => "__",
        other => other,
    });
    MailboxName::parse(&Vec::from_iter(levels).join("/"))
        .expect("'_' is valid wherever '.' is, and as long")
}

/// Cuts a name so that a suffix fits.
fn shorten(name: &str) -> &str {
    let end = name.floor_char_boundary(MailboxName::LEN_MAX - SUFFIX_LEN_MAX);
    name[..end].trim_end_matches(MailboxName::SEPARATOR)
}

/// Appends a suffix that depends only on the source's name, so that it is the same in every pass.
fn with_suffix(name: &MailboxName, folder: &ForeignFolder, attempt: u16) -> Option<MailboxName> {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&folder.levels.join(&0u8));
    let digest = hasher.update(&attempt.to_le_bytes()).finalize().to_hex();
    MailboxName::parse(&format!("{} ({})", shorten(name.as_str()), &digest[..4])).ok()
}

/// Ranks a folder at the top level or directly below INBOX by how usual its name is.
fn rank(name: &MailboxName, usual_names: &[&str]) -> Option<(usize, bool)> {
    let below_inbox = name.as_str().strip_prefix("INBOX/");
    let lower = below_inbox.unwrap_or(name.as_str()).to_lowercase();
    let position = usual_names.iter().position(|usual| *usual == lower)?;
    Some((position, below_inbox.is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(name: &[u8]) -> ForeignFolder {
        ForeignFolder { levels: split_name(name, b"INBOX.", Some(b'.')), special_use: None }
    }

    fn map(folders: &[ForeignFolder]) -> Vec<MappedFolder> {
        map_folders(folders, NameEncoding::ModifiedUtf7, None, &[])
    }

    #[test]
    fn names_change_only_if_invalid_and_say_why() {
        use RenameReason::*;
        let cases: [(&[u8], &str, Option<RenameReason>); 13] = [
            (b"INBOX", "INBOX", None),
            (b"INBOX.INBOX", "INBOX/INBOX", None),
            (b"INBOX.a. B ", "a/ B ", None),
            (b"INBOX.Entw&APw-rfe", "Entwürfe", None),
            (b"INBOX.100%", "100%", None),
            (b"INBOX.Other Users.a", "Other Users_/a", Some(Reserved)),
            (b"INBOX.a/b", "a_b", Some(Character)),
            (b"INBOX.a..b", "a/_/b", Some(Character)),
            (b"INBOX.a&AAk-b", "a_b", Some(Character)),
            (b"INBOX.R&D", "R&D", Some(Encoding)),
            (b"INBOX.M\xfcll", "Müll", Some(Encoding)),
            (b"INBOX.M\xc3\xbcll", "Müll", Some(Encoding)),
            (b"INBOX.e&AwE-", "é", Some(Normalization)),
        ];
        for (foreign, name, renamed) in cases {
            let mapped = &map(&[folder(foreign)])[0];
            assert_eq!((mapped.name.as_str(), mapped.renamed), (name, renamed));
            if renamed.is_none() {
                let encoding = NameEncoding::ModifiedUtf7;
                let back = foreign_name(&mapped.name, b"INBOX.", Some(b'.'), encoding);
                assert_eq!(map(&[folder(&back)])[0].name, mapped.name);
            }
        }
    }

    #[test]
    fn colliding_and_overlong_names_stay_distinct_in_any_order() {
        let (long, deep) = ("ü.".repeat(50) + &"x".repeat(1000), "d.".repeat(150) + "d");
        let longer = format!("{long}y");
        let names = ["e&AwE-", "&AOk-", "a/b", "a_b", &long, &longer, &deep];
        let mut folders = names.map(|name| folder(name.as_bytes()));
        let mapped = map(&folders);
        let distinct: HashSet<_> = mapped.iter().map(|of| &of.name).collect();
        assert_eq!(distinct.len(), names.len());
        assert!(mapped.iter().all(|of| !of.name.is_inbox()));
        let kept: Vec<_> = mapped.iter().filter(|of| of.renamed.is_none()).collect();
        assert_eq!(kept, [&mapped[1], &mapped[3]]);
        folders.reverse();
        assert!(map(&folders).iter().rev().eq(&mapped));
    }

    #[test]
    fn new_names_fit_the_namespaces_and_say_so() {
        let layout = NamespaceLayout {
            separator: '.',
            personal: "INBOX.".to_owned(),
            other_users: "Shared.".to_owned(),
            short_owners: true,
            explicit_inbox: false,
            public: None,
        };
        let dotted = |name: &str| ForeignFolder { levels: vec![name.into()], special_use: None };
        let folders = [folder(b"INBOX.Inbox"), dotted("v1.2"), dotted("v1.1")];
        let existing = [MailboxName::parse("v1.1").unwrap()];
        let mapped = map_folders(&folders, NameEncoding::Utf8, Some(&layout), &existing);
        let names: Vec<_> =
            mapped.iter().map(|of| (of.name.as_str(), of.renamed.is_some())).collect();
        assert_eq!(names, [("Inbox_", true), ("v1_2", true), ("v1.1", false)]);
    }

    #[test]
    fn dot_levels_are_replaced_unless_the_folder_exists() {
        let folders = ["a/../b", "./...", "../old", "..", "__"].map(|name| ForeignFolder {
            levels: split_name(name.as_bytes(), b"", Some(b'/')),
            special_use: None,
        });
        let existing = [MailboxName::parse("../old").unwrap()];
        let mapped = map_folders(&folders, NameEncoding::Utf8, None, &existing);
        let names = Vec::from_iter(mapped.iter().map(|of| (of.name.as_str(), of.renamed)));
        let dots = Some(RenameReason::DotLevel);
        assert_eq!(names[..3], [("a/__/b", dots), ("_/...", dots), ("../old", None)]);
        assert!(names[3].0.starts_with("__ (") && names[3].1.is_some(), "{names:?}");
        assert_eq!(names[4], ("__", None));
    }

    #[test]
    fn a_stated_special_use_wins_over_a_guess() {
        let names = ["Sent", "Raus", "Papierkorb", "Deleted Items", "a.Drafts", "spam"];
        let mut folders = names.map(|name| folder(name.as_bytes()));
        folders[1].special_use = Some(SpecialUse::Sent);
        let uses: Vec<_> = map(&folders).iter().map(|of| of.special_use).collect();
        let (sent, trash, junk) = (SpecialUse::Sent, SpecialUse::Trash, SpecialUse::Junk);
        assert_eq!(uses, [None, Some(sent), None, Some(trash), None, Some(junk)]);
    }
}
