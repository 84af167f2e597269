//! `mailrook backup verify --restore`: tests the restore of a random sample of accounts.

use mailrook_admin_cli::{CliError, Context, counted, human_bytes};
use serde_json::json;

use super::{SourceArguments, backup::refused, progress::Progress};
use crate::{
    account_state::DirectoryState,
    error::RestoreError,
    trial_restore::{Compared, compare},
};

/// Restores up to `count` random accounts into memory. `staleness` is the error to report if the
/// backup is too old, or no longer follows the server.
pub fn run(
    source: &SourceArguments,
    count: usize,
    staleness: Option<String>,
    context: &Context,
) -> Result<(), CliError> {
    let source = source.open(context)?;
    source.limit_rate(context);
    let mut accounts = DirectoryState::with(&source, |directory| directory.accounts())?;
    for at in 0..accounts.len().min(count) {
        let random = getrandom::u64().map_err(|error| {
            refused(format!("the system random number generator failed: {error}"))
        })?;
        let other = at + (random % (accounts.len() - at) as u64) as usize;
        accounts.swap(at, other);
    }
    accounts.truncate(count);
    source.warn_if_short(context);
    let progress = Progress::new(context);
    let mut compared = Compared::default();
    compared.problems.extend(staleness.clone());
    // Check all logs, because the sample may contain no account from a shard whose log has a gap.
    let gap = source.check_recoverable().err();
    compared.problems.extend(gap.map(|gap| gap.to_string()));
    for (done, record) in accounts.iter().enumerate() {
        progress.show(&format!("{done} of {} accounts: {}", accounts.len(), record.address));
        match compare(&source, record, &mut compared) {
            Err(RestoreError::Damaged(why)) => {
                let name = format!("{}: ", record.address);
                let why = why.strip_prefix(&name).unwrap_or(&why);
                compared.problems.push(format!("{name}{why}"));
            }
            result => result?,
        }
    }
    drop(progress);
    source.warn_of_damage(context);
    let reply = json!({
        "accounts": compared.accounts,
        "messages": compared.messages,
        "bytes": compared.bytes,
        "problems": compared.problems,
    });
    context
        .output
        .print(&reply, || match compared.problems.is_empty() {
            true => format!(
                "{}: {} with {} ({}) restored into memory, as the mail was {}, and matched the \
                 digests that the servers recorded.",
                match source.has_damage() {
                    true => "Some backup files are damaged or missing (run `mailrook backup verify`), but the sample is intact",
                    false => "Restore test passed",
                },
                counted(compared.accounts as u64, "account", "accounts"),
                counted(compared.messages as u64, "message", "messages"),
                human_bytes(compared.bytes),
                source.target_time_text(),
            ),
            false => compared.problems.join("\n"),
        });
    match (compared.problems.len(), staleness) {
        (0, _) => Ok(()),
        (1, Some(staleness)) => Err(CliError::Refused(staleness)),
        (count, _) => Err(CliError::Refused(format!(
            "this backup cannot restore all mail (problems: {count}). `mailrook backup verify` \
             finds damaged files, and marks them for repair by the next backup"
        ))),
    }
}
