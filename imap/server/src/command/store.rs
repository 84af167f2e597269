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
use mailrook_store_api::shard::account_operation;
use mailrook_types::{FlagUpdate, Flags, ModSeq, Rights, SystemFlags, UidSet};

use super::{expunge::read_only_reply, select::INDEX_PAGE};
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    notify::{ExpungeReporting, FlagResponseItems, FlagWrite, all_system_flags, send_flags},
    session::{ImapSession, SelectedMailbox},
    shared_mailboxes::{no_permission, permitted_flags},
    uid_pages::{STEP_MESSAGES, uid_pages},
};

/// Rights that are needed to set and clear all flags.
const ALL_FLAGS_RIGHTS: Rights = Rights::SEEN.union(Rights::WRITE).union(Rights::DELETE_MESSAGES);

/// Combined result of the completed steps.
#[derive(Default)]
struct StoreOutcome {
    changed: UidSet,
    modified: UidSet,
}

/// Combined result of the writes of one step.
struct StoreStep {
    /// The last write.
    write: FlagWrite,
    outcome: StoreOutcome,
    /// MODSEQs that the writes assigned, ascending.
    mod_seqs: Vec<ModSeq>,
    /// Messages whose flags the client cannot work out after `.SILENT`.
    contended: UidSet,
}

impl StoreStep {
    fn followed_by(self, next: StoreStep) -> StoreStep {
        StoreStep {
            write: next.write,
            outcome: StoreOutcome {
                changed: self.outcome.changed.union(&next.outcome.changed),
                modified: self.outcome.modified.union(&next.outcome.modified),
            },
            mod_seqs: [self.mod_seqs, next.mod_seqs].concat(),
            contended: self.contended.union(&next.contended),
        }
    }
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
            trainer.record_action(owner, mailbox, &stored.changed.difference(&reported), action);
        } else {
            // `FLAGS (\Deleted)` follows a COPY to Junk, and undoes nothing.
            if !reported.is_empty() && !flags.system.contains(SystemFlags::DELETED) {
                let removal = UserMailAction::Flagged { update: FlagUpdate::Remove, flags: &junk };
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
        false => session.selected()?.sequence_map.sequence_numbers(&stored.modified),
    };
    Ok(TaggedResponse::ok("conditional STORE failed for some messages")
        .with_code(ImapResponseCode::Modified(modified)))
}

/// Returns the command's messages that have a keyword such as `$Junk`, and those keywords. Reads
/// nothing in a mailbox without them.
async fn reported_messages(
    session: &mut ImapSession,
    store: &StoreCommand,
) -> Result<(UidSet, Flags), CommandError> {
    let mailstore = Arc::clone(&session.context.store);
    let selected = session.selected()?;
    let mut junk = Flags { system: SystemFlags::NONE, keywords: selected.known_keywords.clone() };
    junk.keywords.retain(is_junk_keyword);
    let mut reported = UidSet::new();
    if junk.keywords.is_empty() || !selected.rights.contains(Rights::WRITE) {
        return Ok((reported, junk));
    }
    let (account, mailbox) = (selected.account, selected.id);
    let uids = selected.resolve_existing(&store.set, store.by_uid);
    for page in uid_pages(&uids, INDEX_PAGE.get_u32()) {
        let entries = mailstore.index(account, mailbox, page, INDEX_PAGE.get_u32()).await?;
        for entry in entries.unwrap_or_default() {
            if entry.flags.keywords.iter().any(is_junk_keyword) {
                reported.insert(entry.uid);
            }
        }
    }
    Ok((reported, junk))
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

/// True if the set has a number beyond the announced messages, or matches none of them.
fn names_unknown_messages(selected: &SelectedMailbox, store: &StoreCommand) -> bool {
    let is_new = |bound: SequenceBound| match bound {
        SequenceBound::Number(uid) => store.by_uid && uid.get() >= selected.uid_next.get(),
        SequenceBound::Largest => false,
    };
    if let SequenceSet::Ranges(ranges) = &store.set
        && ranges.iter().any(|range| is_new(range.start) || is_new(range.end))
    {
        return true;
    }
    let uids = selected.resolve(&store.set, store.by_uid);
    uids.unwrap_or_default().is_empty()
}

async fn store_in_steps(
    session: &mut ImapSession,
    store: &StoreCommand,
    outcome: &mut StoreOutcome,
) -> Result<(), CommandError> {
    // The client may know a new message from another connection, and would not notice that a silent
    // STORE has left it out.
    if store.silent && names_unknown_messages(session.selected()?, store) {
        session.send_changes(ExpungeReporting::Deferred).await?;
    }
    let selected = session.selected()?;
    let all = selected.resolve(&store.set, store.by_uid)?;
    // Fixed for all steps: flags that an earlier step reports lack the change of a later one.
    let known = selected.known_mod_seq;
    // The rights are checked even if there are no messages.
    let empty_step = all.is_empty().then(UidSet::new);
    for uids in uid_pages(&all, STEP_MESSAGES.get_u32()).chain(empty_step) {
        let mut step = match session.selected()?.rights.contains(ALL_FLAGS_RIGHTS) {
            true => change(session, &uids, store, known).await?,
            false => Box::pin(change_permitted(session, &uids, store, known)).await?,
        };
        outcome.changed.extend(step.outcome.changed.iter());
        outcome.modified.extend(step.outcome.modified.iter());
        session.selected()?.own_changes.extend(&step.mod_seqs);
        // A committed change is answered with OK, even if the new flags cannot be sent now.
        match send_changes(session, store, &uids, &mut step).await {
            Err(CommandError::Store(error)) => {
                tracing::warn!(%error, "flags were stored, but cannot be read back for the response");
                if let Some(first) = step.mod_seqs.first() {
                    session.selected()?.repeat_changes_from(*first);
                }
            }
            result => result?,
        }
    }
    Ok(())
}

/// Changes flags. `.SILENT` must not hide another session's change (RFC 9051 §6.4.6), so it applies
/// only to messages that are unchanged since `known`. A second write changes the others.
async fn change(
    session: &mut ImapSession,
    uids: &UidSet,
    store: &StoreCommand,
    known: ModSeq,
) -> Result<StoreStep, CommandError> {
    let returned = match store.silent && !session.enabled.condstore {
        true => UidSet::new(),
        false => uids.clone(),
    };
    let requested = store.unchanged_since;
    let is_guarded = store.silent && requested.is_none_or(|since| since > known);
    let since = if is_guarded { Some(known) } else { requested };
    let mut first = write(session, uids.clone(), store, since, returned).await?;
    if !is_guarded || first.outcome.modified.is_empty() {
        return Ok(first);
    }
    let rest = std::mem::take(&mut first.outcome.modified);
    let mut second = write(session, rest, store, requested, uids.clone()).await?;
    second.contended.clone_from(&second.outcome.changed);
    Ok(first.followed_by(second))
}

/// Makes one store call, which may return the index entries of the messages in `returned`.
async fn write(
    session: &mut ImapSession,
    uids: UidSet,
    store: &StoreCommand,
    unchanged_since: Option<ModSeq>,
    returned: UidSet,
) -> Result<StoreStep, CommandError> {
    let (Some(user), Some(selected)) = (&mut session.account, session.selected.as_deref_mut())
    else {
        return Err(TaggedResponse::bad("select a mailbox first").into());
    };
    let (mailbox, update, flags) = (selected.id, store.update, store.flags.clone());
    let names_deleted = flags.system.contains(SystemFlags::DELETED);
    let may_undelete = match update {
        FlagUpdate::Add => false,
        FlagUpdate::Remove => names_deleted,
        FlagUpdate::Replace => !names_deleted,
    };
    let mailstore = Arc::clone(&session.context.store);
    let change = match may_undelete {
        true => account_operation::store_flags_with_undelete(
            mailbox,
            uids,
            unchanged_since,
            update,
            flags,
        ),
        false => account_operation::store_flags(mailbox, uids, unchanged_since, update, flags),
    };
    let write = selected.write_flags(&*mailstore, user, change, returned).await?;
    let result = write.result.clone();
    Ok(StoreStep {
        write,
        mod_seqs: Vec::from_iter((!result.changed.is_empty()).then_some(result.modseq)),
        outcome: StoreOutcome { changed: result.changed, modified: result.modified },
        contended: UidSet::new(),
    })
}

/// In another user's mailbox, changes the flags that the user's rights allow and leaves the rest
/// unchanged. Fails only if no flag may be changed (RFC 4314 §4).
async fn change_permitted(
    session: &mut ImapSession,
    uids: &UidSet,
    store: &StoreCommand,
    known: ModSeq,
) -> Result<StoreStep, CommandError> {
    let selected = session.selected()?;
    let rights = selected.rights;
    let flags = permitted_flags(rights, &store.flags);
    let names_others = flags == Flags::default() && store.flags != flags;
    if !rights.has_any(ALL_FLAGS_RIGHTS) || names_others {
        return Err(no_permission().into());
    }
    let mut permitted = StoreCommand { flags, ..store.clone() };
    if store.update != FlagUpdate::Replace {
        return change(session, uids, &permitted, known).await;
    }
    let mut cleared = permitted_flags(
        rights,
        &Flags { system: all_system_flags(), keywords: selected.known_keywords.clone() },
    );
    cleared.system = cleared.system - permitted.flags.system;
    cleared.keywords.retain(|keyword| !permitted.flags.keywords.contains(keyword));
    let clearing = StoreCommand { update: FlagUpdate::Remove, flags: cleared, ..store.clone() };
    let first = change(session, uids, &clearing, known).await?;
    permitted.update = FlagUpdate::Add;
    // Messages that failed UNCHANGEDSINCE are already excluded, and the first step has modified the
    // rest.
    permitted.unchanged_since = None;
    let rest = uids.difference(&first.outcome.modified);
    Ok(first.followed_by(change(session, &rest, &permitted, known).await?))
}

async fn send_changes(
    session: &mut ImapSession,
    store: &StoreCommand,
    uids: &UidSet,
    step: &mut StoreStep,
) -> Result<(), CommandError> {
    let stored = &step.write.result;
    // New keywords are sent before the messages that have them.
    let is_current = store.flags.keywords.is_empty()
        && session.skip_to_own_operation(stored.modseq, !stored.changed.is_empty());
    if !is_current {
        // If allowed, expunges precede the higher MODSEQs, in case the connection breaks.
        let expunges = match store.by_uid && session.enabled.qresync {
            true => ExpungeReporting::Immediate,
            false => ExpungeReporting::Deferred,
        };
        session.send_changes_after(&mut step.write, expunges).await?;
    }
    send_fetch_responses(session, store, uids, step).await
}

/// Sends FETCH responses with the new flags. With `.SILENT`, a message that no other session has
/// changed gets only its new MODSEQ, and only if CONDSTORE is enabled.
async fn send_fetch_responses(
    session: &mut ImapSession,
    store: &StoreCommand,
    uids: &UidSet,
    step: &mut StoreStep,
) -> Result<(), CommandError> {
    let enabled = session.enabled;
    let reported = match store.silent {
        false => uids.difference(&step.outcome.modified),
        true if enabled.condstore => step.outcome.changed.clone(),
        true => step.contended.clone(),
    };
    let Some(selected) = session.selected.as_deref_mut().filter(|_| !reported.is_empty()) else {
        return Ok(());
    };
    let entries = match step.write.entries.take() {
        Some(entries) => entries,
        None => {
            let (mailstore, limit) = (&session.context.store, STEP_MESSAGES.get_u32());
            let index = mailstore.index(selected.account, selected.id, reported.clone(), limit);
            index.await?.unwrap_or_default()
        }
    };
    for entry in entries.iter().filter(|entry| reported.contains(entry.uid)) {
        let items = FlagResponseItems {
            // RFC 7162 §3.2.4
            uid: store.by_uid || enabled.condstore,
            flags: !store.silent
                || step.contended.contains(entry.uid)
                || !step.mod_seqs.contains(&entry.modseq),
        };
        let mut writer = ImapResponseWriter::new(session.stream.output(), enabled.uses_utf8());
        send_flags(&mut writer, selected, entry, items, enabled);
    }
    Ok(session.stream.flush_if_large().await?)
}
