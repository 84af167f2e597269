//! Parses a file of accounts for the console, with the reader of the command line.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{AccountFileRow, AdminReply, ImportOutcome, ImportResult, Secret};
use mailrook_migrate_config::account_file::{self, Defaults, Entry, Row};

use super::request_handler::{AdminError, AdminResult};

/// Maximum number of rows. The console must stay open during an import, and hashing this many
/// passwords takes minutes.
const ROWS_MAX: usize = 10_000;

pub(super) async fn read(file: Secret, encoding: Option<String>, plaintext: bool) -> AdminResult {
    let parse = move || parse(&file, encoding.as_deref(), plaintext);
    let parsed = tokio::task::spawn_blocking(parse).await;
    parsed.map_err(|error| AdminError::Internal(error.to_string()))?.map_err(AdminError::Invalid)
}

fn parse(file: &Secret, encoding: Option<&str>, plaintext: bool) -> Result<AdminReply, String> {
    let bytes = STANDARD.decode(file.reveal()).map_err(|_| "the file is not in Base64")?;
    let mut defaults =
        Defaults { scheme: plaintext.then(|| "PLAIN".to_owned()), ..Defaults::default() };
    defaults.format.encoding = encoding.map(account_file::parse_encoding).transpose()?;
    let file = account_file::parse(&bytes, &defaults)?;
    if file.rows.len() > ROWS_MAX {
        return Err(format!(
            "the file has more than {ROWS_MAX} rows; use `mailrook account import`"
        ));
    }
    let describe = |Row { line, entry, outcome }: Row| {
        let address = entry.name();
        let (account, outcome) = match (entry, outcome) {
            (_, Some(outcome)) => (None, Some(outcome)),
            (Entry::Account(account), None) => (Some(account), None),
            (_, None) => {
                let note = "not an account; import it with `mailrook account import`";
                (None, Some(ImportOutcome::noted(ImportResult::Skipped, note)))
            }
        };
        let restricted = file.restricted.contains(&line);
        AccountFileRow { line: line as u64, address, account, outcome, restricted }
    };
    let file_rows = file.rows.into_iter().map(describe).collect();
    Ok(AdminReply::AccountFile { file_rows, ignored_columns: Vec::from_iter(file.ignored) })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn reply(bytes: &[u8], encoding: Option<&str>) -> Result<Value, String> {
        let reply = parse(&Secret::new(STANDARD.encode(bytes)), encoding, true)?;
        Ok(serde_json::to_value(reply).unwrap())
    }

    #[test]
    fn each_row_has_an_account_or_an_outcome() {
        let file = b"Staff\nE-Mail;Passwort;Aliases;Room\na@a.test;gr\xfcn;info;4\nhunter2;b;;5\n";
        assert!(reply(file, None).unwrap_err().starts_with("line 3: the text is not UTF-8"));
        let reply = reply(file, Some("windows-1252")).unwrap();
        let rows = reply["file_rows"].as_array().unwrap();
        let results = Value::from_iter(rows.iter().map(|row| row["outcome"]["result"].clone()));
        assert_eq!(results, json!([null, "skipped", "failed"]));
        assert_eq!(rows[0]["account"]["password"], json!({"plaintext": "grün"}));
        assert_eq!(reply["ignored_columns"], json!(["Room"]));
        assert!(!reply.to_string().contains("hunter2"));
    }

    #[test]
    fn long_file_is_left_to_the_command_line() {
        let error = reply("a@a.test\n".repeat(ROWS_MAX + 1).as_bytes(), None).unwrap_err();
        assert!(error.contains("more than 10000 rows"), "{error}");
    }
}
