//! Finds the accounts affected by damage in a backup, for `mailrook backup verify`.
//!
//! Addresses are encrypted, and files do not record whose mail they hold, so each account is read
//! the same way as in a restore.

use std::collections::BTreeMap;

use mailrook_admin_cli::{CliError, Context};
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::Timestamp;

use super::{SourceArguments, progress::Progress};
use crate::{
    account_state::{AccountState, DirectoryState},
    error::RestoreError,
    losses::Losses,
    repository::RepositorySource,
    source::GroupSource,
};

/// Lists, by account, the mail that a restore to time `at` would lose. Returns `None` if no key was
/// given.
pub fn find(
    arguments: &SourceArguments,
    at: Option<Timestamp>,
    context: &Context,
) -> Result<Option<BTreeMap<String, Vec<String>>>, CliError> {
    if arguments.key.is_none() {
        return Ok(None);
    }
    // Bypass the local index cache, which would not be available in a disaster recovery either.
    let source = RepositorySource::open(&arguments.target(context)?, &arguments.identity()?, at)?;
    source.limit_rate(context);
    let mut losses = Losses::default();
    let accounts = DirectoryState::salvage(&source, |directory| {
        directory.report(&mut losses)?;
        directory.accounts()
    })?;
    let progress = Progress::new(context);
    for (done, record) in accounts.iter().enumerate() {
        progress.show(&format!("{done} of {} accounts read", accounts.len()));
        match read_account(&source, record, &mut losses) {
            Err(RestoreError::Damaged(why)) => {
                losses.add(&record.address, format!("all mail: {why}"))
            }
            read => read?,
        }
    }
    Ok(Some(losses.into_map()))
}

fn read_account(
    source: &dyn GroupSource,
    record: &AccountRecord,
    losses: &mut Losses,
) -> Result<(), RestoreError> {
    AccountState::salvage(source, (record.shard, record.id), None, |state| {
        losses.add_all(&record.address, &state.replay.problems);
        for mailbox in state.contents()?.into_iter().chain(state.kept()?) {
            let messages = Vec::from_iter(&mailbox.messages);
            let lost = state.visit_stored(&mailbox.info, &messages, |_, _| Ok(()))?;
            losses.add_all(&record.address, &lost);
        }
        Ok(())
    })
}
