//! STORE (RFC 9051 §6.4.6, RFC 7162 §3.1.3).
//!
//! A large STORE runs in steps, each with its own MODSEQ and responses. If one fails, the earlier
//! ones stay in effect.

use std::sync::Arc;

use mailrook_bayes::{UserMailAction, is_junk_keyword};
use mailrook_imap_proto::{
    command::{SequenceBound, SequenceSet, StoreCommand},
    response::ImapResponseCode,
    writer::ImapResponseWriter,
};
use mailrook_store_api::shard::{StoreFlagsResult, account_operation};
use mailrook_types::{Feature, FlagUpdate, Flags, Rights, SystemFlags, UidSet};

use super::{expunge::read_only_reply, select::INDEX_PAGE};
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    notify::{ExpungeReporting, all_system_flags},
    session::{EnabledExtensions, ImapSession},
    shared_mailboxes::{no_permission, permitted_flags},
    uid_pages::{STEP_MESSAGES, uid_pages},
};

/// Rights that are needed to set and clear all flags.
const ALL_FLAGS_RIGHTS: Rights = Rights::SEEN
    .union(Rights::WRITE)
    .union(Rights::DELETE_MESSAGES);

/// Combined result of the completed steps.
#[derive(Default)]
struct StoreOutcome {
    changed: UidSet,
    modified: UidSet,
}

pub(crate) async fn run(session: &mut ImapSession, store: &StoreCommand) -> CommandResult {
    if store.unchanged_since.is_some() {
        session.enable_condstore();
    }
    if session.selected()?.read_only {
        return Err(read_only_reply().into());
    }
    let (reported, junk) = match store.update {
        FlagUpdate::Replace => Box::pin(reported_messages(session, store)).await?,
        FlagUpdate::Add | FlagUpdate::Remove => (UidSet::new(), Flags::default()),
    };
    let mut stored = StoreOutcome::default();
    let result = store_in_steps(session, store, &mut stored).await;
    let context = Arc::clone(&session.context);
    if let Some(trainer) = context.trainer() {
        let user = session.account()?.id;
        let selected = session.selected()?;
        let (owner, mailbox) = (selected.account, selected.id);
        let (update, flags) = (store.update, &store.flags);
        let action = UserMailAction::Flagged { update, flags };
        if flags.keywords.iter().any(is_junk_keyword) {
            // A keyword that merely stays is no new report.
            trainer.record_action(
                owner,
                mailbox,
                &stored.changed.difference(&reported),
                action,
            );
        } else {
            // `FLAGS (\Deleted)` follows a COPY to Junk, and undoes nothing.
            if !reported.is_empty() && !flags.system.contains(SystemFlags::DELETED) {
                let removal = UserMailAction::Flagged {
                    update: FlagUpdate::Remove,
                    flags: &junk,
                };
                trainer.record_action(
                    owner,
                    mailbox,
                    &stored.changed.intersection(&reported),
                    removal,
                );
            }
            trainer.record_action(owner, mailbox, &stored.changed, action);
        }
        if user == owner && opens_one_message(store) {
            trainer.record_action(owner, mailbox, &stored.changed, UserMailAction::Read);
        }
    }
    result?;
    let done = TaggedResponse::ok("STORE completed");
    if stored.modified.is_empty() {
        return Ok(done);
    }
    let modified = match store.by_uid {
        true => stored.modified,
        false => session
            .selected()?
            .sequence_map
            .sequence_numbers(&stored.modified),
    };
    Ok(
        TaggedResponse::ok("conditional STORE failed for some messages")
            .with_code(ImapResponseCode::Modified(modified)),
    )
}

/// Returns the command's messages that have a keyword such as `$Junk`, and those keywords. Reads
/// nothing in a mailbox without them.
async fn reported_messages(
    session: &mut ImapSession,
    store: &StoreCommand,
) -> Result<(UidSet, Flags), CommandError> {
    let mailstore = Arc::clone(&session.context.store);
    let selected = session.selected()?;
    let mut junk = Flags {
        system: SystemFlags::NONE,
        keywords: selected.known_keywords.clone(),
    };
    junk.keywords.retain(is_junk_keyword);
    let mut reported = UidSet::new();
    if junk.keywords.is_empty() || !selected.rights.contains(Rights::WRITE) {
        return Ok((reported, junk));
    }
    let (account, mailbox) = (selected.account, selected.id);
    let uids = selected.resolve_existing(&store.set, store.by_uid);
    for page in uid_pages(&uids, INDEX_PAGE) {
        let entries = mailstore.index(account, mailbox, page, INDEX_PAGE).await?;
        for entry in entries.unwrap_or_default() {
            if entry.flags.keywords.iter().any(is_junk_keyword) {
                reported.insert(entry.uid);
            }
        }
    }
    Ok((reported, junk))
}

/// Tries a silent STORE of one message without reading other sessions' changes first, on the
/// condition that the client knows the message's flags. Returns `None` if it has had no effect.
///
/// With several messages, the condition could fail for only some.
async fn try_silent_store(
    session: &mut ImapSession,
    store: &StoreCommand,
) -> Result<Option<(UidSet, StoreFlagsResult)>, CommandError> {
    let selected = session.selected()?;
    if !store.silent
        || store.unchanged_since.is_some()
        || !is_single_number(&store.set)
        || !selected.rights.contains(ALL_FLAGS_RIGHTS)
    {
        return Ok(None);
    }
    let uids = selected.resolve_existing(&store.set, store.by_uid);
    if uids.is_empty() {
        return Ok(None);
    }
    let conditional = StoreCommand {
        unchanged_since: Some(selected.known_mod_seq),
        ..store.clone()
    };
    let stored = change(session, &uids, &conditional).await?;
    Ok(stored.modified.is_empty().then_some((uids, stored)))
}

/// Clients prefetch bodies with `BODY.PEEK`, so only this flag shows that a message was opened.
/// Setting it on several messages is "mark all read".
fn opens_one_message(store: &StoreCommand) -> bool {
    store.update != FlagUpdate::Remove
        && store.flags.system.contains(SystemFlags::SEEN)
        && !store.flags.system.contains(SystemFlags::DELETED)
        && names_one_message(&store.set)
}

/// True for a single number, or `*`.
pub(super) fn names_one_message(set: &SequenceSet) -> bool {
    matches!(set, SequenceSet::Ranges(ranges) if matches!(ranges[..], [one] if one.start == one.end))
}

fn is_single_number(set: &SequenceSet) -> bool {
    let SequenceSet::Ranges(ranges) = set else {
        return false;
    };
    matches!(ranges[..], [one] if one.start == one.end && one.end != SequenceBound::Largest)
}

async fn store_in_steps(
    session: &mut ImapSession,
    store: &StoreCommand,
    outcome: &mut StoreOutcome,
) -> Result<(), CommandError> {
    if let Some((uids, stored)) = try_silent_store(session, store).await? {
        return finish_step(session, store, &uids, &stored, outcome).await;
    }
    if store.silent {
        // Send other sessions' changes first, so that they are not mistaken for this command's,
        // which returns no flags. Each step does the same for the next.
        session.send_changes(ExpungeReporting::Deferred).await?;
    }
    let all = session.selected()?.resolve(&store.set, store.by_uid)?;
    // The rights are checked even if there are no messages.
    let empty_step = all.is_empty().then(UidSet::new);
    for uids in uid_pages(&all, STEP_MESSAGES).chain(empty_step) {
        let stored = match session.selected()?.rights.contains(ALL_FLAGS_RIGHTS) {
            true => change(session, &uids, store).await?,
            false => Box::pin(change_permitted(session, &uids, store)).await?,
        };
        finish_step(session, store, &uids, &stored, outcome).await?;
    }
    Ok(())
}

/// Adds a step's result to `outcome`, and sends its responses.
async fn finish_step(
    session: &mut ImapSession,
    store: &StoreCommand,
    uids: &UidSet,
    stored: &StoreFlagsResult,
    outcome: &mut StoreOutcome,
) -> Result<(), CommandError> {
    outcome.changed.extend(stored.changed.iter());
    outcome.modified.extend(stored.modified.iter());
    if !stored.changed.is_empty() {
        session.selected()?.own_changes.push(stored.modseq);
    }
    // A committed change is answered with OK, even if the new flags cannot be sent now.
    match send_changes(session, store, uids, stored).await {
        Err(CommandError::Store(error)) => {
            tracing::warn!(%error, "flags were stored, but cannot be read back for the response");
            if !stored.changed.is_empty() {
                session.selected()?.repeat_changes_from(stored.modseq);
            }
            Ok(())
        }
        result => result,
    }
}

async fn change(
    session: &mut ImapSession,
    uids: &UidSet,
    store: &StoreCommand,
) -> Result<StoreFlagsResult, CommandError> {
    let (mailbox, uids, flags) = (session.selected()?.id, uids.clone(), store.flags.clone());
    let (unchanged_since, update) = (store.unchanged_since, store.update);
    let names_deleted = flags.system.contains(SystemFlags::DELETED);
    let may_undelete = match update {
        FlagUpdate::Add => false,
        FlagUpdate::Remove => names_deleted,
        FlagUpdate::Replace => !names_deleted,
    };
    let mailstore = Arc::clone(&session.context.store);
    // STORE must not block on the meta group to learn the feature level.
    let tracks_undelete = may_undelete
        && mailstore
            .has_known_feature(Feature::Undelete)
            .await
            .unwrap_or(false);
    let change = match tracks_undelete {
        true => account_operation::store_flags_with_undelete(
            mailbox,
            uids,
            unchanged_since,
            update,
            flags,
        ),
        false => account_operation::store_flags(mailbox, uids, unchanged_since, update, flags),
    };
    session.apply_to_selected(change).await
}

/// In another user's mailbox, changes the flags that the user's rights allow and leaves the rest
/// unchanged. Fails only if no flag may be changed (RFC 4314 §4).
async fn change_permitted(
    session: &mut ImapSession,
    uids: &UidSet,
    store: &StoreCommand,
) -> Result<StoreFlagsResult, CommandError> {
    let selected = session.selected()?;
    let rights = selected.rights;
    let flags = permitted_flags(rights, &store.flags);
    let names_others = flags == Flags::default() && store.flags != flags;
    if !rights.has_any(ALL_FLAGS_RIGHTS) || names_others {
        return Err(no_permission().into());
    }
    let mut permitted = StoreCommand {
        flags,
        ..store.clone()
    };
    if store.update != FlagUpdate::Replace {
        return change(session, uids, &permitted).await;
    }
    let mut cleared = permitted_flags(
        rights,
        &Flags {
            system: all_system_flags(),
            keywords: selected.known_keywords.clone(),
        },
    );
    cleared.system = cleared.system - permitted.flags.system;
    cleared
        .keywords
        .retain(|keyword| !permitted.flags.keywords.contains(keyword));
    let clearing = StoreCommand {
        update: FlagUpdate::Remove,
        flags: cleared,
        ..store.clone()
    };
    let first = change(session, uids, &clearing).await?;
    permitted.update = FlagUpdate::Add;
    // Messages that failed UNCHANGEDSINCE are already excluded, and the first step has modified the
    // rest.
    permitted.unchanged_since = None;
    let rest = uids.difference(&first.modified);
    let second = change(session, &rest, &permitted).await?;
    if second.changed.is_empty() {
        return Ok(first);
    }
    if !first.changed.is_empty() {
        session.selected()?.own_changes.push(first.modseq);
    }
    Ok(StoreFlagsResult {
        changed: first.changed.union(&second.changed),
        modified: first.modified,
        modseq: second.modseq,
    })
}

async fn send_changes(
    session: &mut ImapSession,
    store: &StoreCommand,
    uids: &UidSet,
    stored: &StoreFlagsResult,
) -> Result<(), CommandError> {
    // New keywords are sent before the messages that have them.
    let is_current = store.flags.keywords.is_empty()
        && session.skip_to_own_operation(stored.modseq, !stored.changed.is_empty());
    if !is_current {
        session.send_changes(ExpungeReporting::Deferred).await?;
    }
    send_fetch_responses(session, store, uids, stored).await
}

/// Sends FETCH responses with the new flags. With `.SILENT`, sends only the new MODSEQ, and only if
/// CONDSTORE is enabled.
async fn send_fetch_responses(
    session: &mut ImapSession,
    store: &StoreCommand,
    uids: &UidSet,
    stored: &StoreFlagsResult,
) -> Result<(), CommandError> {
    let EnabledExtensions {
        condstore,
        uid_only,
        ..
    } = session.enabled;
    let reported = match store.silent {
        false => uids.difference(&stored.modified),
        true if condstore => stored.changed.clone(),
        true => return Ok(()),
    };
    let account = session.selected()?.account;
    let mailstore = Arc::clone(&session.context.store);
    for page in uid_pages(&reported, INDEX_PAGE) {
        let mailbox = session.selected()?.id;
        let entries = mailstore
            .index(account, mailbox, page, INDEX_PAGE)
            .await?
            .unwrap_or_default();
        for entry in &entries {
            let Some(sequence) = session.selected()?.sequence_map.sequence_number(entry.uid) else {
                continue;
            };
            let utf8 = session.enabled.uses_utf8();
            let mut writer = ImapResponseWriter::new(session.stream.output(), utf8);
            if let Some(selected) = session.selected.as_deref_mut().filter(|_| !store.silent) {
                selected.send_new_keywords(&mut writer, &entry.flags.keywords);
            }
            let mut fetch = writer.fetch_by_number_or_uid(sequence, entry.uid, uid_only);
            // RFC 7162 §3.2.4
            if (store.by_uid || condstore) && !uid_only {
                fetch.uid(entry.uid);
            }
            if condstore {
                fetch.mod_seq(entry.modseq);
            }
            if !store.silent {
                let keywords = entry.flags.keywords.iter().map(|keyword| keyword.as_str());
                fetch.flags(entry.flags.system, false, keywords);
            }
            fetch.finish();
        }
        session.stream.flush_if_large().await?;
    }
    Ok(())
}
