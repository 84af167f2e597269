//! Restore test: accounts are restored into memory, and compared with digests.
//!
//! Each shard maintains a digest of every account, and updates it with each record change. The
//! backup therefore contains the digests that the servers had at that time, and the restored data
//! must match them. Bodies are checked against their content hashes.

use mailrook_admin_cli::{CliError, Context, counted, human_bytes};
use mailrook_store_api::meta::AccountRecord;
use serde_json::json;

use super::{
    SourceArguments,
    account_state::{AccountState, DirectoryState, PastMessage},
    progress::Progress,
    source::GroupSource,
};

/// Totals of a restore test.
#[derive(Default)]
pub(super) struct Compared {
    pub(super) accounts: usize,
    pub(super) messages: usize,
    pub(super) bytes: u64,
    /// Descriptions of the differences found.
    pub(super) problems: Vec<String>,
}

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
        let other = at + random_below(accounts.len() - at)?;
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
        progress.show(&format!(
            "{done} of {} accounts: {}",
            accounts.len(),
            record.address
        ));
        match compare(&source, record, &mut compared) {
            Err(CliError::Refused(why)) => {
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

/// Restores an account into memory, and verifies all its data.
pub(super) fn compare(
    source: &dyn GroupSource,
    record: &AccountRecord,
    compared: &mut Compared,
) -> Result<(), CliError> {
    AccountState::with(source, record, |state| {
        let differences = state.check()?.into_iter();
        let of_account = |text| format!("{}: {text}", record.address);
        compared.problems.extend(differences.map(of_account));
        for info in state.mailboxes()?.mailboxes {
            let messages = state.messages(&info)?;
            let messages: Vec<&PastMessage> = messages.iter().collect();
            let mut rest = &messages[..];
            while !rest.is_empty() {
                let (now, later) = rest.split_at(state.read_ahead(rest)?);
                for message in now {
                    let body = state.body(message)?;
                    compared.bytes += body.len() as u64;
                    if *blake3::hash(&body).as_bytes() != message.detail.hash.0 {
                        compared.problems.push(format!(
                            "{}: the message with UID {} in {} does not match its digest",
                            record.address, message.entry.uid, info.name
                        ));
                    }
                }
                rest = later;
            }
            compared.messages += messages.len();
        }
        compared.accounts += 1;
        Ok(())
    })
}

/// Random number below `end`, which must not be zero.
fn random_below(end: usize) -> Result<usize, CliError> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|error| {
        CliError::Refused(format!(
            "the system random number generator failed: {error}"
        ))
    })?;
    let number = u64::from_be_bytes(bytes) % (end as u64).max(1);
    usize::try_from(number).map_err(|error| CliError::Refused(error.to_string()))
}
