//! Report of an import: the parsed values and the outcome of each row.

use mailrook_admin_api::{
    ImportResult::{self, Added, Failed, Skipped, Unchanged, Updated},
    ImportedAccount, ImportedSecret,
};
use mailrook_foreign_hashes::ForeignHash;
use mailrook_types::Address;
use serde_json::{Map, Value, json};

use super::{AccountFile, Entry, NO_LINE, Row};
use crate::{Context, human_bytes, table};

const RESULTS: [(ImportResult, &str); 5] = [
    (Added, "added"),
    (Updated, "updated"),
    (Unchanged, "unchanged"),
    (Skipped, "skipped"),
    (Failed, "failed"),
];

pub(super) fn print(file: &AccountFile, dry_run: bool, context: &Context) {
    let count = |wanted| file.rows.iter().filter(|row| result(row) == wanted).count();
    let counts = RESULTS.map(|(result, name)| (name, count(result)));
    let value = json!({
        "dry_run": dry_run,
        "counts": counts.iter().map(|(name, count)| ((*name).to_owned(), json!(count))).collect::<Map<_, _>>(),
        "items": file.rows.iter().map(to_json).collect::<Vec<_>>(),
        "ignored_fields": file.ignored,
    });
    context.output.print(&value, || {
        let first = usize::from(file.rows.iter().all(|row| row.line == NO_LINE));
        let rows = Vec::from_iter(file.rows.iter().map(|row| to_cells(row).split_off(first)));
        let mut text = table(&["LINE", "ADDRESS", "RESULT", "DETAILS"][first..], &rows, "") + "\n";
        if !file.ignored.is_empty() {
            let names: Vec<&str> = file.ignored.iter().map(String::as_str).collect();
            text += &format!("Ignored fields: {}.\n", names.join(", "));
        }
        let counts = counts.map(|(name, count)| format!("{count} {name}"));
        let lead = if dry_run { "Dry run, nothing was changed" } else { "Imported" };
        format!("{text}{lead}: {}.", counts.join(", "))
    });
}

/// Result of a row. A row that the import did not reach counts as failed.
pub(super) fn result(row: &Row) -> ImportResult {
    row.outcome.as_ref().map_or(Failed, |outcome| outcome.result)
}

/// Describes the parsed values of a row.
pub(super) fn describe(entry: &Entry) -> Vec<String> {
    let account = match entry {
        Entry::Account(account) => account,
        Entry::Alias { targets, .. } => {
            let targets: Vec<String> = targets.iter().map(Address::to_string).collect();
            return vec![format!("to {}", targets.join(", "))];
        }
        Entry::CatchAll { target, .. } => return vec![format!("to {target}")],
        Entry::Domain { alias_of, .. } => {
            return vec![match alias_of {
                Some(primary) => format!("alias domain of {primary}"),
                None => "domain".to_owned(),
            }];
        }
        Entry::Vacation { .. } => return vec!["vacation reply".to_owned()],
        Entry::SendAs { address, grantee } => {
            return vec![match grantee == address {
                true => "send-as for its members".to_owned(),
                false => format!("send-as for {grantee}"),
            }];
        }
        Entry::Other(_) => return Vec::new(),
    };
    let limit = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
    let password = match (scheme(account), &account.backend) {
        (Some(scheme), _) => format!("password {scheme}"),
        (None, Some(_)) => "password at the back end".to_owned(),
        (None, None) => "no password".to_owned(),
    };
    let parts = [
        account.name.as_ref().map(|name| format!("name {name}")),
        Some(password),
        limit(account.quota_bytes).map(|bytes| format!("quota {}", human_bytes(bytes))),
        limit(account.quota_messages).map(|count| format!("{count} messages")),
        account.disabled.then(|| "disabled".to_owned()),
        account.backend.as_ref().map(|name| format!("back end {name}")),
        account.backend_login.as_ref().map(|name| format!("login {name}")),
    ];
    parts.into_iter().flatten().collect()
}

fn notes(row: &Row) -> Vec<String> {
    match &row.outcome {
        Some(outcome) => outcome.notes.clone(),
        None => vec!["the import stopped before this row had a result".to_owned()],
    }
}

fn scheme(account: &ImportedAccount) -> Option<&'static str> {
    match account.password.as_ref()? {
        ImportedSecret::Plaintext(_) => Some("PLAIN"),
        ImportedSecret::Hash(hash) => Some(ForeignHash::parse(hash.reveal()).ok()?.scheme()),
    }
}

fn to_cells(row: &Row) -> Vec<String> {
    let (_, result) = (RESULTS.into_iter())
        .find(|(known, _)| *known == result(row))
        .unwrap_or((Failed, "failed"));
    vec![
        row.line.to_string(),
        row.entry.name().unwrap_or_else(|| "-".to_owned()),
        result.to_owned(),
        [describe(&row.entry), notes(row)].concat().join("; "),
    ]
}

fn to_json(row: &Row) -> Value {
    let mut value = match &row.entry {
        Entry::Account(account) => json!({
            "kind": "account",
            "name": account.name,
            "password_scheme": scheme(account),
            "quota_bytes": account.quota_bytes,
            "quota_messages": account.quota_messages,
            "disabled": account.disabled,
            "backend": account.backend,
            "backend_login": account.backend_login,
        }),
        Entry::Alias { targets, .. } => json!({"kind": "alias", "targets": targets}),
        Entry::CatchAll { target, .. } => json!({"kind": "catch-all", "targets": [target]}),
        Entry::Domain { alias_of, .. } => json!({"kind": "domain", "alias_of": alias_of}),
        Entry::SendAs { grantee, .. } => json!({"kind": "send-as", "grantee": grantee}),
        Entry::Vacation { .. } => json!({"kind": "vacation"}),
        Entry::Other(_) => json!({"kind": null}),
    };
    value["line"] = json!((row.line != NO_LINE).then_some(row.line));
    value["address"] = json!(row.entry.name());
    value["result"] = json!(result(row));
    value["notes"] = json!(notes(row));
    value
}
