//! ACL files of Dovecot and Courier: an identifier and its rights on each line.

use std::path::Path;

use super::DETAILS_FILE;
use crate::{AclEntry, Problem, files};

pub(super) const DOVECOT_FILE: &str = "dovecot-acl";

/// Reads a folder's ACL. Entries that have no equivalent are added to `warnings`.
pub(super) fn read(folder: &Path, warnings: &mut Vec<Problem>) -> Result<Vec<AclEntry>, Problem> {
    let mut acl: Vec<AclEntry> = Vec::new();
    for file in [DOVECOT_FILE, "courierimapacl"] {
        let path = folder.join(file);
        let text = files::read_text(&path)?.unwrap_or_default();
        let lines = text.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (identifier, rights) = line.split_once([' ', '\t']).unwrap_or((line, ""));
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
            acl.push(AclEntry {
                grantee: grantee.to_owned(),
                rights: rights.trim().to_owned(),
            });
        }
        // In Dovecot, a user's entry replaces that of `anyone`. Mailrook grants the union of both.
        if let Some(anyone) = acl.iter().find(|entry| entry.grantee == "anyone")
            && file == DOVECOT_FILE
            && !folder.join(DETAILS_FILE).exists()
            && let Some(user) = acl.iter().find(|user| {
                anyone
                    .rights
                    .contains(|right: char| !user.rights.contains(right))
            })
        {
            let reason = format!(
                "{} has fewer rights than the `anyone` entry, which is not supported, so the \
                 folder is not shared",
                user.grantee
            );
            return Err(Problem::at(&path, reason));
        }
        if !text.is_empty() {
            break;
        }
    }
    Ok(acl)
}

/// Formats an ACL for Dovecot.
pub(super) fn format(acl: &[AclEntry]) -> String {
    let line = |AclEntry { grantee, rights }: &AclEntry| match grantee.as_str() {
        "anyone" => format!("anyone {rights}\n"),
        user => format!("user={user} {rights}\n"),
    };
    acl.iter().map(line).collect()
}
