//! Legal holds that were set after the target time of a cluster's restore, which must not lift them.

use mailrook_store_api::meta::{
    AccountRecord, MetaCommand, PolicyChange, PolicyKind, PolicySelection, PolicySubject,
    meta_list, meta_query,
};

use super::{account_state::DirectoryState, error::RestoreError, source::GroupSource};

/// Returns the commands that give a directory with these `accounts` the legal holds of the latest
/// recovery point. The directory refuses those that it has, and those of a domain that it lacks.
/// Also returns the cause if the later backups cannot be read in full.
pub(super) fn later_legal_holds(
    source: &dyn GroupSource,
    accounts: &[AccountRecord],
) -> Result<(Vec<MetaCommand>, Option<String>), RestoreError> {
    let read = |latest: &DirectoryState<'_>| {
        let mut commands = Vec::new();
        for hold in
            latest.list(meta_list::policies(PolicySelection::Kind(PolicyKind::LEGAL_HOLD)))?
        {
            // After a rollback, the ID alone may name another person.
            if let PolicySubject::Account(id) = hold.key.owner {
                let created = latest.read(meta_query::account_by_id(id))?.map(|of| of.created);
                if !accounts.iter().any(|of| of.id == id && Some(of.created) == created) {
                    continue;
                }
            }
            let (key, value) = (hold.key, Some(hold.value));
            let change = PolicyChange { key, version_before: Some(0), value };
            commands.push(MetaCommand::ChangePolicies(vec![change]));
        }
        Ok((commands, latest.gap.as_ref().map(|gap| gap.cause.clone())))
    };
    let commands = source.latest().and_then(|latest| {
        latest.map_or(Ok((Vec::new(), None)), |latest| DirectoryState::salvage(&*latest, read))
    });
    match commands {
        // The earlier time may have been chosen because the later backups cannot be read.
        Err(RestoreError::Damaged(why) | RestoreError::Failed(why)) => Ok((Vec::new(), Some(why))),
        commands => commands,
    }
}
