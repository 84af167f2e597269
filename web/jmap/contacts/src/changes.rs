//! `ContactCard/changes` (RFC 9610 §3.2).
//!
//! An intermediate state ends with `+` and the version at which the client began. A card that was
//! created since then counts as created, even if its last change is on a later page than its creation.

use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, ChangesResponse, MethodError, MethodErrorType,
};
use mailrook_store_api::shard::{ContactsPage, ContactsQuery, ContactsState};
use mailrook_types::AccountId;

use crate::{
    ContactMethods, found,
    ids::{card_id, parse_state, state_string},
};

/// Runs `ContactCard/changes`.
pub(crate) async fn changes(
    methods: &ContactMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<ChangesResponse, MethodError> {
    let asked = ChangesArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = context.account(&asked.account_id)?;
    let known = parse_known(&asked.since_state);
    let (since, origin) = known.ok_or(MethodErrorType::CannotCalculateChanges)?;
    let page = read_changes(methods, account, since, asked.max_changes).await?;
    let ids = page.cards.iter().map(|card| card.id);
    let (created, updated): (Vec<_>, Vec<_>) = ids.partition(|id| id.created > origin);
    let destroyed = page.destroyed.into_iter();
    let destroyed = destroyed.filter(|id| id.created <= since.version);
    let new_state = match page.next {
        Some(version) => {
            let reached = state_string(ContactsState { version, ..since });
            format!("{reached}+{origin}")
        }
        None => state_string(page.state),
    };
    Ok(ChangesResponse {
        account_id: asked.account_id,
        old_state: asked.since_state,
        new_state,
        has_more_changes: page.next.is_some(),
        created: created.into_iter().map(card_id).collect(),
        updated: updated.into_iter().map(card_id).collect(),
        destroyed: destroyed.map(card_id).collect(),
    })
}

/// Reads the first page of changes since a state, without contents. Fails if the change history is
/// incomplete.
pub(crate) async fn read_changes(
    methods: &ContactMethods,
    account: AccountId,
    since: ContactsState,
    limit: Option<u64>,
) -> Result<ContactsPage, MethodError> {
    let limit = limit.and_then(|limit| u32::try_from(limit).ok());
    let query = ContactsQuery::Changes {
        since: since.version,
        limit: limit.unwrap_or(u32::MAX),
        with_content: false,
    };
    let page = found(methods.store.contacts(account, query).await)?;
    let history = page.floor..=page.state.version;
    match since.epoch == page.state.epoch && history.contains(&since.version) {
        true => Ok(page),
        false => Err(MethodErrorType::CannotCalculateChanges.into()),
    }
}

/// Parses a final or intermediate state, and returns it with the version at which the client began.
fn parse_known(text: &str) -> Option<(ContactsState, u64)> {
    match text.split_once('+') {
        Some((state, origin)) => Some((parse_state(state)?, origin.parse().ok()?)),
        None => parse_state(text).map(|state| (state, state.version)),
    }
}
