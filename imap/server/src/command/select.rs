//! SELECT and EXAMINE (RFC 9051 §6.3.2, §6.3.3; RFC 7162 §3.1.2, §3.2.5).

use std::sync::Arc;

use mailrook_imap_proto::{
    command::{QresyncParameters, SelectCommand},
    response::{ImapResponseCode, ListAttributes, ListResponse, ObjectId, ResponseStatus},
};
use mailrook_store_api::{Mailstore, shard::MailboxStatus};
use mailrook_types::{AccountId, BatchSize, Flags, MailboxName, ModSeq, Rights, Uid, UidSet};

use crate::{
    changed_pages::ChangedMessagePages,
    command_result::{CommandError, CommandResult, TaggedResponse},
    notify::{all_system_flags, later_uids},
    recent::RecentMessages,
    session::{EnabledExtensions, ImapSession, SelectedMailbox},
    shared_mailboxes::{MailboxTarget, no_such_mailbox, permitted_system_flags},
};

/// Any of these rights makes the mailbox read-write (RFC 4314 §5.2). `\Seen` counts too, because it
/// is shared between users.
const MODIFYING_RIGHTS: Rights = Rights::INSERT
    .union(Rights::EXPUNGE)
    .union(Rights::SEEN)
    .union(Rights::WRITE)
    .union(Rights::DELETE_MESSAGES);

/// Number of index entries to read at a time.
pub(super) const INDEX_PAGE: BatchSize = BatchSize::new(4096);

pub(crate) async fn run(session: &mut ImapSession, select: &SelectCommand) -> CommandResult {
    session.account()?;
    if select.qresync.is_some() && !session.enabled.qresync {
        // RFC 7162 §3.2.5
        return Err(TaggedResponse::bad("ENABLE QRESYNC first").into());
    }
    let previous = session.set_selected(None);
    if select.condstore || select.qresync.is_some() {
        session.enable_condstore();
    }
    if previous.is_some() {
        session.send_untagged(
            ResponseStatus::Ok,
            Some(ImapResponseCode::Closed),
            "previous mailbox closed",
        );
    }
    MailboxName::parse(&select.mailbox).map_err(|_| no_such_mailbox())?;
    let target = session.resolve_target(&select.mailbox).await?;
    let account = target.owner;
    let store = Arc::clone(&session.context.store);
    let recent = session.look_up_recent(account);
    // Open the watch before reading the UIDs, so that no change is missed.
    let watch = store.watch_account(account).await?;
    let found = session.find_mailbox_in(account, &target.name).await?;
    let (name, status) = found.ok_or_else(no_such_mailbox)?;
    let target = MailboxTarget { name, ..target };
    let rights = target.require_rights(&*store, Rights::READ).await?;
    let maps = &session.context.sequence_maps;
    let sequence_map = match previous {
        Some(previous) if is_unchanged(&previous, account, &status) => Some(previous.sequence_map),
        _ => maps.read(&*store, account, &status).await?,
    };
    let mut sequence_map = sequence_map.ok_or_else(no_such_mailbox)?;
    sequence_map.remove(&sequence_map.intersection(&later_uids(&status)));
    let mut selected = SelectedMailbox {
        account,
        id: status.id,
        name: target.internal_name()?,
        uid_validity: status.uid_validity,
        read_only: select.read_only || !rights.has_any(MODIFYING_RIGHTS),
        rights,
        guest: target.guest,
        directory: Arc::clone(&session.context.directory),
        uid_next: status.uid_next,
        sequence_map,
        unreported_expunges: UidSet::new(),
        mod_seq_before_expunges: None,
        known_mod_seq: status.highest_modseq,
        own_changes: Vec::new(),
        mod_seq_before_muted_flags: None,
        sent_mod_seq: ModSeq::ZERO,
        seen_write: None,
        has_unreported_changes: false,
        announced: None,
        recent: RecentMessages::default(),
        known_keywords: status.keywords.clone(),
        saved_search: UidSet::new(),
        fetch_pipeline: None,
        watch: Some(watch),
    };
    if let Some(recent) = recent {
        selected.open_recent(&*store, recent, &status).await?;
    }
    send_mailbox_state(session, &selected, &status, select.qresync.is_some());
    if let Some(known) = &select.qresync {
        let result = resynchronise(session, &*store, account, &selected, &status, known).await;
        // Last, because the connection may break, and the responses may have later MODSEQs.
        session.send_highest_mod_seq(match result.is_ok() {
            true => status.highest_modseq,
            false => status.highest_modseq.min(known.mod_seq),
        });
        result?;
    }
    let code = match selected.read_only {
        true => ImapResponseCode::ReadOnly,
        false => ImapResponseCode::ReadWrite,
    };
    session.set_selected(Some(Box::new(selected)));
    let name = ["SELECT", "EXAMINE"][usize::from(select.read_only)];
    Ok(TaggedResponse::ok(format!("{name} completed")).with_code(code))
}

/// True if `previous` is the mailbox with this status, and its sequence map is up to date.
fn is_unchanged(previous: &SelectedMailbox, account: AccountId, status: &MailboxStatus) -> bool {
    (previous.account, previous.id) == (account, status.id)
        && previous.uid_validity == status.uid_validity
        && previous.known_mod_seq == status.highest_modseq
        && previous.unreported_expunges.is_empty()
}

/// Sends the untagged responses that RFC 9051 §6.3.2 and RFC 3501 §6.3.1 require.
fn send_mailbox_state(
    session: &mut ImapSession,
    selected: &SelectedMailbox,
    status: &MailboxStatus,
    defers_mod_seq: bool,
) {
    let EnabledExtensions { imap4rev2, uid_only, .. } = session.enabled;
    let mut writer = session.writer();
    let keywords = status.keywords.iter().map(|keyword| keyword.as_str());
    writer.flags(all_system_flags(), keywords);
    writer.exists(selected.sequence_map.len());
    if !imap4rev2 {
        writer.recent(selected.recent_count());
        let unseen = status.first_unseen.and_then(|uid| selected.sequence_map.sequence_number(uid));
        if let Some(sequence) = unseen.filter(|_| !uid_only) {
            writer.untagged(
                ResponseStatus::Ok,
                Some(&ImapResponseCode::Unseen(sequence)),
                "first unseen",
            );
        }
    }
    let may_write = selected.rights.contains(Rights::WRITE);
    let permanent = ImapResponseCode::PermanentFlags {
        flags: match selected.read_only {
            true => Flags::default(),
            false => Flags {
                system: permitted_system_flags(selected.rights),
                keywords: match may_write {
                    true => status.keywords.clone(),
                    false => Vec::new(),
                },
            },
        },
        new_keywords: !selected.read_only && may_write,
    };
    for (code, text) in [
        (permanent, "permanent flags"),
        (ImapResponseCode::UidValidity(status.uid_validity), "UIDs are valid"),
        (ImapResponseCode::UidNext(selected.uid_next.get()), "next UID"),
        // RFC 7162 §7: never zero.
        (ImapResponseCode::HighestModSeq(status.highest_modseq.max(ModSeq(1))), "highest MODSEQ"),
        (
            ImapResponseCode::MailboxId(ObjectId { owner: selected.other_owner(), id: status.id }),
            "mailbox id",
        ),
    ] {
        if !(defers_mod_seq && matches!(code, ImapResponseCode::HighestModSeq(_))) {
            writer.untagged(ResponseStatus::Ok, Some(&code), text);
        }
    }
    if imap4rev2 {
        // RFC 9051 §6.3.2: the stored spelling of the name.
        writer.list(&ListResponse {
            attributes: ListAttributes::NONE,
            name: selected.name.as_str(),
            ..ListResponse::default()
        });
    }
}

/// Sends the changes since the client's cached state (RFC 7162 §3.2.5).
async fn resynchronise(
    session: &mut ImapSession,
    store: &dyn Mailstore,
    account: AccountId,
    selected: &SelectedMailbox,
    status: &MailboxStatus,
    client: &QresyncParameters,
) -> Result<(), CommandError> {
    if client.uid_validity != selected.uid_validity {
        // The client has no valid state of this mailbox.
        return Ok(());
    }
    let Some(last) = Uid::new(status.uid_next.get() - 1) else {
        return Ok(());
    };
    let assigned = UidSet::from_range(Uid::MIN..=last);
    let known = match client.known_uids.as_ref().and_then(|set| set.resolve(0)) {
        Some(uids) => uids.intersection(&assigned),
        None => assigned,
    };
    let uncertain = match agreed_up_to(selected, client) {
        Some(agreed) => known.difference(&UidSet::from_range(Uid::MIN..=agreed)),
        None => known.clone(),
    };
    let vanished = vanished_since(store, account, selected, client.mod_seq, uncertain).await?;
    session.writer().vanished(true, &vanished);
    // Messages that arrived in the meantime are not in the sequence map, and are skipped below.
    let mut pages = ChangedMessagePages::new(account, selected.id, client.mod_seq, Some(known));
    let uid_only = session.enabled.uid_only;
    while let Some(changed) = pages.next(store).await? {
        for entry in &changed {
            if let Some(sequence) = selected.sequence_map.sequence_number(entry.uid) {
                let mut writer = session.writer();
                let mut fetch = writer.fetch_by_number_or_uid(sequence, entry.uid, uid_only);
                if !uid_only {
                    fetch.uid(entry.uid);
                }
                let keywords = entry.flags.keywords.iter().map(|keyword| keyword.as_str());
                fetch.flags(entry.flags.system, selected.is_recent(entry.uid), keywords);
                fetch.mod_seq(entry.modseq);
                fetch.finish();
            }
        }
        session.stream.flush_if_large().await?;
    }
    Ok(())
}

/// Returns the UIDs in `uids` that were expunged after `since`. If the expunge history does not go
/// back that far, returns all that no longer exist. Excludes messages still in the session's
/// sequence map.
pub(super) async fn vanished_since(
    store: &dyn Mailstore,
    account: AccountId,
    selected: &SelectedMailbox,
    since: ModSeq,
    uids: UidSet,
) -> Result<UidSet, CommandError> {
    if uids.is_empty() {
        return Ok(uids);
    }
    let restricted = Some(uids.clone());
    // A limit of zero requests only the expunged messages.
    let changes = store.changes(account, selected.id, since, restricted, (None, 0));
    let vanished = changes.await?.and_then(|changes| changes.vanished);
    Ok(match vanished {
        Some(gone) => gone.difference(&selected.sequence_map.intersection(&gone)),
        None => uids.difference(&selected.sequence_map.uids()),
    })
}

/// Highest UID up to which the client's sequence numbers match ours, which means that it knows all
/// earlier expunges (RFC 7162 §3.2.5.2).
fn agreed_up_to(selected: &SelectedMailbox, client: &QresyncParameters) -> Option<Uid> {
    let (sequences, uids) = client.match_data.as_ref()?;
    let (sequences, uids) = (sequences.resolve(0)?, uids.resolve(0)?);
    // The number of iterations is bounded by the mailbox size, regardless of what the sets contain.
    sequences
        .iter()
        .zip(uids.iter())
        .take(selected.sequence_map.len() as usize)
        .take_while(|(sequence, uid)| {
            selected.sequence_map.sequence_number(*uid) == Some(sequence.get())
        })
        .last()
        .map(|(_, uid)| uid)
}
