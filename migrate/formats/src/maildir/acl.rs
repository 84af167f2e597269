//! ACL files of Dovecot and Courier: an identifier and its rights on each line.

use std::{collections::BTreeMap, path::Path};

use super::DETAILS_FILE;
use crate::{AclEntry, Problem, files};

pub(super) const DOVECOT_FILE: &str = "dovecot-acl";

/// Reads a folder's ACL. Entries that have no equivalent are added to `warnings`.
pub(super) fn read(folder: &Path, warnings: &mut Vec<Problem>) -> Result<Vec<AclEntry>, Problem> {
    let mut acl: Vec<AclEntry> = Vec::new();
    for file in [DOVECOT_FILE, "courierimapacl"] {
        let path = folder.join(file);
        let text = files::read_text(&path)?.unwrap_or_default();
        let mut entries = Vec::new();
        let lines = text.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (identifier, rights) = line.split_once([' ', '\t']).unwrap_or((line, ""));
            entries.push((identifier, rights.trim()));
            let grantee = match (identifier, identifier.strip_prefix("user=")) {
                ("owner" | "administrators", _) => continue,
                ("anyone" | "anonymous" | "authenticated", _) => "anyone",
                (_, Some(user)) => user,
                // The other entries alone would grant more than was meant.
                _ if identifier.starts_with('-') => {
                    let reason = format!(
                        "negative rights ({line}) are not supported, so the folder is not shared"
                    );
                    return Err(Problem::at(&path, reason));
                }
                _ => {
                    let reason =
                        format!("skipped `{line}`: only users and `anyone` can have rights");
                    warnings.push(Problem::at(&path, reason));
                    continue;
                }
            };
            acl.push(AclEntry { grantee: grantee.to_owned(), rights: rights.trim().to_owned() });
        }
        if file == DOVECOT_FILE
            && !folder.join(DETAILS_FILE).exists()
            && let Some((specific, general)) = restriction(&entries)
        {
            let reason = format!(
                "`{specific}` has fewer rights than `{general}`, which is not supported, so the \
                 folder is not shared"
            );
            return Err(Problem::at(&path, reason));
        }
        if !text.is_empty() {
            break;
        }
    }
    Ok(acl)
}

/// Finds an entry that takes rights away from an imported one, and returns both identifiers. In
/// Dovecot, an entry replaces those of lower precedence, whereas Mailrook grants their union.
fn restriction<'a>(entries: &[(&'a str, &str)]) -> Option<(&'a str, &'a str)> {
    const PRECEDENCE: [&str; 6] =
        ["anonymous", "anyone", "authenticated", "group=", "user=", "group-override="];
    // The first entry of each kind that grants each right bounds the cost for long files.
    let mut grants = BTreeMap::new();
    let rank = |identifier: &str| PRECEDENCE.iter().position(|kind| identifier.starts_with(kind));
    for &(identifier, rights) in entries {
        if let Some(rank) = rank(identifier).filter(|_| !identifier.starts_with("group")) {
            for right in rights.chars().filter(char::is_ascii_alphabetic) {
                grants.entry((rank, right)).or_insert(identifier);
            }
        }
    }
    entries.iter().find_map(|&(specific, rights)| {
        let own = rank(specific)?;
        let (_, general) =
            (grants.iter()).find(|((rank, right), _)| *rank < own && !rights.contains(*right))?;
        Some((specific, *general))
    })
}

/// Formats an ACL for Dovecot.
pub(super) fn format(acl: &[AclEntry]) -> String {
    let line = |AclEntry { grantee, rights }: &AclEntry| match grantee.as_str() {
        "anyone" => format!("anyone {rights}\n"),
        user => format!("user={user} {rights}\n"),
    };
    acl.iter().map(line).collect()
}
