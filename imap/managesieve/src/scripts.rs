//! Commands on the user's scripts (RFC 5804 §2.5 to §2.12).

use mailrook_sieve_store::{Diagnostic, ScriptRef, SieveError, SieveStore};
use mailrook_store_api::StoreError;

use crate::{
    command::ScriptCommand,
    response::{QUOTED_BYTES_MAX, Response, TRY_LATER, write_literal, write_string},
    session::Owner,
};

/// Executes a command. Writes the data that precedes the response to `output`.
pub(crate) async fn execute(
    command: ScriptCommand,
    store: &SieveStore,
    owner: &mut Owner,
    output: &mut Vec<u8>,
) -> Result<Response, SieveError> {
    let account = owner.account;
    Ok(match command {
        ScriptCommand::HaveSpace(name, size) => {
            store.have_space(account, &name, size as u64).await?;
            Response::ok("the script would fit")
        }
        ScriptCommand::Put(name, text) => {
            let saved = match owner.deleted.take_if(|deleted| *deleted == name) {
                Some(_) => store.put_after_delete(account, &name, &text).await?,
                None => store.put(account, &name, &text, None).await?,
            };
            accepted("script stored", &saved.warnings)
        }
        ScriptCommand::Check(text) => {
            accepted("script is valid", &store.check(account, &text).await?)
        }
        ScriptCommand::List => {
            let sieve = store.list(account).await?;
            for script in &sieve.scripts {
                write_string(output, script.name.as_bytes());
                if sieve.active == Some(script.id) {
                    output.extend_from_slice(b" ACTIVE");
                }
                output.extend_from_slice(b"\r\n");
            }
            Response::ok("scripts listed")
        }
        ScriptCommand::Get(name) => {
            let script = store.get(account, ScriptRef::Name(name)).await?;
            // Always a literal, because clients expect one.
            write_literal(output, &script.text);
            output.extend_from_slice(b"\r\n");
            Response::ok("script sent")
        }
        ScriptCommand::SetActive(name) => {
            let text = match name {
                Some(_) => "script activated",
                None => "no script is active",
            };
            store.activate(account, name.map(ScriptRef::Name), None).await?;
            Response::ok(text)
        }
        ScriptCommand::Delete(name) => {
            owner.deleted = Some(name.clone());
            store.delete(account, ScriptRef::Name(name), None).await?;
            Response::ok("script deleted")
        }
        ScriptCommand::Rename(old, new) => {
            store.rename(account, ScriptRef::Name(old), &new, None).await?;
            Response::ok("script renamed")
        }
    })
}

/// Maps an error to a response. An unavailable store is never reported as a missing script.
pub(crate) fn refusal(error: &SieveError) -> Response {
    match error {
        SieveError::InvalidScript(errors) | SieveError::RefusedRedirect(errors, _) => {
            let lines: Vec<String> = errors.0.iter().map(describe).collect();
            Response::no(lines.join("\r\n"))
        }
        SieveError::Store(error) => {
            tracing::warn!(%error, "the store could not execute a command");
            match error {
                StoreError::Unavailable(_) => {
                    Response::no("the mail store is temporarily unavailable, try again later")
                        .with_code(TRY_LATER)
                }
                StoreError::Full(_) => {
                    Response::no("the mail store is out of space, try again later")
                        .with_code(TRY_LATER)
                }
                _ => Response::no("internal error, see the server log"),
            }
        }
        _ => match error.response_code() {
            Some(code) => Response::no(error.to_string()).with_code(code),
            None => Response::no(error.to_string()),
        },
    }
}

/// Response to a valid script. The warnings fit a quoted string even if every byte is escaped,
/// because not all clients read a literal after `OK`.
fn accepted(text: &'static str, warnings: &[Diagnostic]) -> Response {
    if warnings.is_empty() {
        return Response::ok(text);
    }
    let warnings: Vec<String> = warnings.iter().map(describe).collect();
    let mut text = warnings.join("; ");
    text.truncate(text.floor_char_boundary(QUOTED_BYTES_MAX / 2));
    Response::ok(text).with_code("WARNINGS")
}

/// Starts with `line N:`, as in the examples of RFC 5804 §2.6, so that editors can mark the line.
fn describe(diagnostic: &Diagnostic) -> String {
    let (line, column) = (diagnostic.line, diagnostic.column);
    format!("line {line}: {} (column {column})", diagnostic.message)
}
