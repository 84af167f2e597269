//! State of an account at a point in time, rebuilt offline from a backup.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_backup::timeline_of;
use mailrook_kv::{KvError, ReadView, StateMachine, WriteOverlay};
use mailrook_mailbox::{
    account_keys, body_chunk_keys, check_account_digests, execute_query, single_chunk_key,
    stored_messages::counters,
};
use mailrook_mime::decode_header;
use mailrook_restore_plan::Message;
use mailrook_store_api::{
    ParsedMessageDetail, StoreError, copy_body_range,
    meta::{
        AccountRecord, MetaAnswer, MetaCommand, MetaQuery, MetaQueryCall, MetaStateMachine,
        answer_query, decode_log_command,
        meta_list::{self, Listing},
        meta_query,
    },
    shard::{
        AclEntry, Annotation, BodyChunk, BodySource, ContactsPage, ContactsQuery, KEPT_MAILBOX_ID,
        MailboxInfo, MailboxList, MailboxRef, MessageDetail, MessageIndexEntry, NewMessage,
        NewMessageBody, ScriptSelection, ShardAnswer, ShardQuery, ShardQueryCall, SieveSnapshot,
        StoredUidl, adoption_query, shard_query,
    },
};
use mailrook_types::{
    AccountId, Address, BatchSize, BlobHash, HeaderAddress, MailboxId, MessageId,
    RecipientDelimiters, ShardId, SystemFlags, Timestamp, Uid, UidSet,
};

use super::{
    account_replay::{ReplayOutcome, replay_account},
    error::{RestoreError, damaged},
    log_replay::{LogGap, visit_until_gap},
    losses::Losses,
    mail_writer::BATCH,
    removed_accounts::RemovedAccount,
    removed_mail::LastRecords,
    shard_view::{BackupView, LoadedRecords},
    source::{GroupSource, newest_readable},
};

/// Maximum length of a sender or subject in a report.
const TEXT_CHARS_MAX: usize = 60;

/// Messages per query page.
pub(super) const PAGE: BatchSize = BatchSize::new(1_000);

/// Uncompressed bytes of message bodies to read ahead. The bodies of all accounts in a shard are
/// interleaved in the packs, so a few large reads transfer less than many small ones.
const READ_AHEAD_BYTES: u64 = 64 << 20;

/// Size of a mailbox's first read-ahead, kept small because the server is idle until it completes.
/// Each later read-ahead is four times as large, up to [`READ_AHEAD_BYTES`].
const FIRST_READ_AHEAD_BYTES: u64 = 4 << 20;

/// Account directory of the backed-up cluster as of the restore's point in time.
pub struct DirectoryState<'a> {
    view: &'a dyn ReadView,
    /// Backup to read from; `None` if the directory is already restored.
    pub source: Option<&'a dyn GroupSource>,
    /// Gap in the archived log at which the replay of the directory stopped.
    pub gap: Option<LogGap>,
    /// Accounts that were removed after the snapshot, in order.
    pub(super) removals: Vec<RemovedAccount>,
    /// Accounts in the later backups, which are read once for a whole domain.
    pub(super) last_records: OnceCell<LastRecords>,
}

impl<'a> DirectoryState<'a> {
    /// Wraps a directory that is already restored.
    pub fn of_view(view: &'a dyn ReadView) -> DirectoryState<'a> {
        let last_records = OnceCell::new();
        DirectoryState { view, source: None, gap: None, removals: Vec::new(), last_records }
    }

    /// Rebuilds the account directory from the backup, and passes it to `read`. Fails on any
    /// damage.
    pub fn with<T>(
        source: &dyn GroupSource,
        read: impl FnOnce(&DirectoryState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let records = LoadedRecords::load(source, ShardId::META, &[])?;
        DirectoryState::build(source, records, |directory| match &directory.gap {
            Some(gap) => Err(RestoreError::Damaged(gap.cause.clone())),
            None => read(directory),
        })
    }

    /// Rebuilds the intact part of the account directory. [`DirectoryState::report`] reports the
    /// lost parts.
    pub fn salvage<T>(
        source: &dyn GroupSource,
        read: impl FnOnce(&DirectoryState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let (records, older) =
            newest_readable(source, |source| LoadedRecords::load(source, ShardId::META, &[]))?;
        DirectoryState::build(older.as_deref().unwrap_or(source), records, read)
    }

    fn build<T>(
        source: &dyn GroupSource,
        records: LoadedRecords,
        read: impl FnOnce(&DirectoryState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let base = BackupView::new(source, records);
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        let position = source.position(ShardId::META)?;
        let (mut time_ms, mut removals) = (position.time_ms, Vec::new());
        let gap = visit_until_gap(source, ShardId::META, position, &mut |entry| {
            if !entry.command.is_empty() {
                time_ms = MetaStateMachine.log_time_at(time_ms, entry.time_ms, &entry.command);
                let removed = match decode_log_command(&entry.command) {
                    Ok(
                        MetaCommand::RemoveAccount(address)
                        | MetaCommand::ReplaceAccount { address, .. },
                    ) => DirectoryState::of_view(&view).account(&address)?,
                    _ => None,
                };
                let applied = MetaStateMachine.apply(&mut view, time_ms, &entry.command);
                applied.map_err(|error| base.explain(error))?;
                // The command may have been refused.
                if let Some(record) = removed
                    && DirectoryState::of_view(&view).account(&record.address)?.is_none()
                {
                    removals.push(RemovedAccount {
                        record: *record,
                        removed: Some(Timestamp(time_ms)),
                        last_seen: Timestamp(time_ms - 1),
                    });
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        read(&DirectoryState {
            source: Some(source),
            gap,
            removals,
            ..DirectoryState::of_view(&view)
        })
    }

    /// True if no part of the directory is intact.
    pub(super) fn is_lost(&self) -> bool {
        self.gap.as_ref().is_some_and(LogGap::is_at_start)
    }

    /// Adds the lost parts of the account directory to `losses`. Fails if it is lost entirely.
    pub(super) fn report(&self, losses: &mut Losses) -> Result<(), RestoreError> {
        self.gap.as_ref().map_or(Ok(()), |gap| gap.report_for_directory(losses))
    }

    /// Error for an address without an account, with the time of its removal if that is known.
    pub(super) fn no_account(&self, address: &Address, target_time: &str) -> RestoreError {
        let wanted = address.to_lowercase();
        let removed = match self.removed_accounts(&|other| *other == wanted, 1) {
            Ok(removed) => removed,
            Err(error) => return error,
        };
        let mut advice = match (removed.first(), &self.gap) {
            (Some(account), _) => account.advice(),
            (None, Some(gap)) => format!("the list of accounts is incomplete: {}", gap.cause),
            (None, None) => {
                "`mailrook backup browse` lists the accounts, and --at selects another time"
                    .to_owned()
            }
        };
        let position = self.source.and_then(|of| of.position(ShardId::META).ok());
        let was_recovered = position.is_some_and(|position| timeline_of(position.term) > 0);
        if was_recovered && removed.first().is_none_or(|of| of.removed.is_none()) {
            advice += ". If a recovery lost the account, use the end of the abandoned \
                       timeline instead: see `mailrook backup list`";
        }
        RestoreError::Failed(format!("there was no account {address} {target_time}: {advice}"))
    }

    /// Returns all accounts in the backed-up directory.
    pub fn accounts(&self) -> Result<Vec<AccountRecord>, RestoreError> {
        self.list(meta_list::accounts(None))
    }

    /// Account with this address.
    pub fn account(&self, address: &Address) -> Result<Option<Box<AccountRecord>>, RestoreError> {
        self.read(meta_query::account(address.clone()))
    }

    /// Runs a query against the directory.
    pub fn read<T>(&self, call: MetaQueryCall<T>) -> Result<T, RestoreError> {
        Ok(call.decoder.decode(self.ask(&call.request)?)?)
    }

    /// Reads the characters that start a subaddress.
    pub(super) fn delimiters(&self) -> Result<RecipientDelimiters, RestoreError> {
        let stored = self.read(meta_query::setting(RecipientDelimiters::SETTING.to_owned()))?;
        Ok(RecipientDelimiters::from_stored(stored.as_deref()))
    }

    /// Reads all records of a list.
    pub fn list<T>(&self, listing: Listing<T>) -> Result<Vec<T>, RestoreError> {
        listing.read_all(|query| self.ask(query))
    }

    pub(crate) fn ask(&self, query: &MetaQuery) -> Result<MetaAnswer, RestoreError> {
        answer_query(self.view, i64::MAX, query).map_err(damaged)
    }
}

/// A mailbox as of the restore's point in time, with all or selected messages.
#[derive(Clone)]
pub struct PastMailbox {
    /// Name, special use and counters.
    pub info: MailboxInfo,
    pub(super) subscribed: bool,
    /// Rights that other users had to all of `messages`.
    pub acl: Vec<AclEntry>,
    /// Messages in ascending UID order.
    pub messages: Vec<PastMessage>,
}

/// A message as of the restore's point in time.
#[derive(Clone)]
pub struct PastMessage {
    /// UID, ID, flags and dates.
    pub entry: MessageIndexEntry,
    pub(super) detail: MessageDetail,
}

impl PastMessage {
    /// Describes the message for a plan.
    pub fn copy(&self) -> Message {
        Message {
            id: self.entry.message,
            body: self.detail.hash,
            date: self.entry.internal_date,
            is_marked_deleted: self.entry.flags.system.contains(SystemFlags::DELETED),
        }
    }

    /// Size of the shared message body, without the per-delivery header fields.
    fn body_bytes(&self) -> u64 {
        self.detail.body_size.into()
    }

    /// Sender and subject, formatted for display.
    pub(super) fn sender_and_subject(&self) -> (String, String) {
        let Ok(parsed) = ParsedMessageDetail::decode_copy(&self.detail.prefix, &self.detail.detail)
        else {
            return Default::default();
        };
        let from = parsed.envelope.from.first().map(address_text);
        let subject = parsed.envelope.subject.map(|text| decode_header(&text));
        (from.unwrap_or_default(), subject.unwrap_or_default())
    }

    /// Formats the report line for a message whose body is lost.
    pub(super) fn loss_text(&self, mailbox: &MailboxInfo) -> String {
        let (from, subject) = self.sender_and_subject();
        let place = match mailbox.status.id == KEPT_MAILBOX_ID {
            true => format!("kept message from {}", mailbox.name),
            false => format!("message in {}, UID {}", mailbox.name, self.entry.uid),
        };
        format!(
            "{place}, received {}, from {:?}, subject {:?}",
            self.entry.internal_date.rfc3339(),
            abbreviated(&from),
            abbreviated(&subject)
        )
    }

    /// True if each of these lowercase words occurs in an address or in the subject.
    pub(super) fn has_words(&self, words: &[String]) -> bool {
        if words.is_empty() {
            return true;
        }
        let Ok(parsed) = ParsedMessageDetail::decode_copy(&self.detail.prefix, &self.detail.detail)
        else {
            return false;
        };
        let envelope = parsed.envelope;
        let people = [&envelope.from, &envelope.to, &envelope.cc, &envelope.bcc];
        let mut text: Vec<String> = people.into_iter().flatten().map(address_text).collect();
        text.extend(envelope.subject.map(|text| decode_header(&text)));
        let text = text.join("\n").to_lowercase();
        words.iter().all(|word| text.contains(word))
    }
}

fn abbreviated(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((cut, _)) => format!("{}…", &text[..cut]),
        None => text.to_owned(),
    }
}

fn address_text(address: &HeaderAddress) -> String {
    let part = |text: &Option<Box<[u8]>>| text.as_deref().map(decode_header).unwrap_or_default();
    let (name, mailbox, host) = (part(&address.name), part(&address.mailbox), part(&address.host));
    match name.is_empty() {
        true => format!("{mailbox}@{host}"),
        false => format!("{name} <{mailbox}@{host}>"),
    }
}

/// An account of the backed-up cluster as of the restore's point in time.
pub struct AccountState<'a> {
    view: &'a dyn ReadView,
    /// Backup underlying the view, if any.
    base: Option<&'a BackupView<'a>>,
    pub(crate) account: AccountId,
    /// Problems and deletions that the replay has found.
    pub replay: ReplayOutcome,
}

impl<'a> AccountState<'a> {
    /// Reads an account in a shard's state.
    pub fn of_view(view: &'a dyn ReadView, account: AccountId) -> AccountState<'a> {
        AccountState { view, base: None, account, replay: ReplayOutcome::default() }
    }

    /// Builds the account's state, and passes it to `read`. Fails on damage in its records or its log.
    pub fn with<T>(
        source: &dyn GroupSource,
        record: &AccountRecord,
        read: impl FnOnce(&AccountState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let records = LoadedRecords::load(source, record.shard, &account_keys(record.id))?;
        let place = (record.shard, record.id);
        AccountState::build(source, records, place, None, |state| {
            state.follow_move(source, record.shard, None, |state| {
                match state.replay.problems.first() {
                    Some(problem) => {
                        Err(RestoreError::Damaged(format!("{}: {problem}", record.address)))
                    }
                    None => read(state),
                }
            })
        })
    }

    /// Builds the intact part of an account; [`ReplayOutcome::problems`] lists the lost parts. With
    /// `deleted_since`, also collects the messages deleted since that time.
    pub fn salvage<T>(
        source: &dyn GroupSource,
        (shard, account): (ShardId, AccountId),
        deleted_since: Option<Timestamp>,
        read: impl FnOnce(&AccountState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        AccountState::salvage_on_shard(source, (shard, account), deleted_since, |state| {
            state.follow_move(source, shard, deleted_since, read)
        })
    }

    /// Passes this state on `shard` to `read`. If that shard did not serve the account because of a
    /// move, and another one has more recent data, passes the state on that one instead.
    fn follow_move<T>(
        self,
        source: &dyn GroupSource,
        shard: ShardId,
        deleted_since: Option<Timestamp>,
        read: impl FnOnce(&AccountState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        if self.replay.last_move.is_served() {
            return read(&self);
        }
        let (mut newest, mut recency) = (shard, self.replay.last_move.recency());
        let others = source.shards().into_iter();
        for other in others.filter(|other| ![ShardId::META, shard].contains(other)) {
            let place = (other, self.account);
            let found = AccountState::salvage_on_shard(source, place, None, |state| {
                Ok(state.replay.last_move.recency())
            })?;
            if found > recency {
                (newest, recency) = (other, found);
            }
        }
        if newest == shard {
            return read(&self);
        }
        let place = (newest, self.account);
        AccountState::salvage_on_shard(source, place, deleted_since, |mut state| {
            state.replay.problems.extend(self.replay.problems);
            read(&state)
        })
    }

    /// Like [`AccountState::salvage`], but reads only the copy on this shard.
    pub fn salvage_on_shard<T>(
        source: &dyn GroupSource,
        (shard, account): (ShardId, AccountId),
        deleted_since: Option<Timestamp>,
        read: impl FnOnce(AccountState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let prefix = account_keys(account);
        let (records, older) =
            newest_readable(source, |source| LoadedRecords::load(source, shard, &prefix))?;
        let source = older.as_deref().unwrap_or(source);
        AccountState::build(source, records, (shard, account), deleted_since, read)
    }

    fn build<T>(
        source: &dyn GroupSource,
        records: LoadedRecords,
        (shard, account): (ShardId, AccountId),
        deleted_since: Option<Timestamp>,
        read: impl FnOnce(AccountState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let base = BackupView::new(source, records);
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        let replay = replay_account(source, &base, &mut view, (shard, account), deleted_since)?;
        read(AccountState { view: &view, base: Some(&base), account, replay })
    }

    fn explain(&self, error: KvError) -> RestoreError {
        match self.base {
            Some(base) => base.explain(error),
            None => RestoreError::Damaged(error.to_string()),
        }
    }

    pub(crate) fn read<T>(&self, call: ShardQueryCall<T>) -> Result<T, RestoreError> {
        Ok(call.decoder.decode(self.ask(&call.request)?)?)
    }

    /// Runs a query about a mailbox that must exist.
    pub(super) fn read_mailbox<T>(
        &self,
        call: ShardQueryCall<Option<T>>,
    ) -> Result<T, RestoreError> {
        self.read(call)?.ok_or_else(|| damaged("a mailbox is missing from the backup"))
    }

    fn ask(&self, query: &ShardQuery) -> Result<ShardAnswer, RestoreError> {
        let answer: Result<ShardAnswer, KvError> = execute_query(self.view, 0, query);
        match answer.map_err(|error| self.explain(error))? {
            ShardAnswer::AccountNotHere => Err(RestoreError::Damaged(
                "the backup lacks part of the account's move to another shard: choose a time \
                 before the move"
                    .to_owned(),
            )),
            answer => Ok(answer),
        }
    }

    /// Compares the account's records with the digests that its shard recorded, and returns the
    /// differences.
    pub(super) fn check(&self) -> Result<Vec<String>, RestoreError> {
        let checked = check_account_digests(self.view, self.account);
        checked.map_err(|error| self.explain(error))
    }

    /// Lower bound of the IDs of later messages; `None` unless the shard has all of the account.
    pub fn next_id(&self) -> Result<Option<MessageId>, RestoreError> {
        let counters = counters(self.view, self.account).map_err(|error| self.explain(error))?;
        Ok(counters.map(|of| MessageId(of.next_id)))
    }

    /// All mailboxes. An account that was never used has none.
    pub fn mailboxes(&self) -> Result<MailboxList, RestoreError> {
        Ok(self.read(shard_query::mailboxes(self.account))?.unwrap_or_default())
    }

    /// Returns the account's Sieve scripts with their texts, and its vacation and forwarding
    /// settings.
    pub fn sieve(&self) -> Result<SieveSnapshot, RestoreError> {
        let sieve = self.read(shard_query::sieve(self.account, ScriptSelection::All))?;
        Ok(*sieve.unwrap_or_default())
    }

    /// Fencing token of the account's last migration, if it had one.
    pub(super) fn migration_token(&self) -> Result<Option<u64>, RestoreError> {
        let fence = self.read(adoption_query::fence(self.account))?;
        Ok(fence.flatten().map(|fence| fence.token))
    }

    /// One page of the account's contact cards.
    pub(super) fn contacts(&self, query: ContactsQuery) -> Result<ContactsPage, RestoreError> {
        Ok(self.read(shard_query::contacts(self.account, query))?.unwrap_or_default())
    }

    /// Calls `visit` with the POP3 UIDLs that a mailbox's messages had on another server, a
    /// thousand at a time.
    pub(super) fn visit_uidls(
        &self,
        mailbox: MailboxId,
        visit: &mut dyn FnMut(&[StoredUidl]) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        // Not a `Listing`, which pages only the directory.
        let (account, mut after) = (self.account, None);
        loop {
            let page = self.read_mailbox(adoption_query::uidls(account, mailbox, after))?;
            page.chunks(PAGE.get()).try_for_each(&mut *visit)?;
            match page.last() {
                Some(last) => after = Some(last.uid),
                None => return Ok(()),
            }
        }
    }

    /// All mailboxes with their messages.
    pub fn contents(&self) -> Result<Vec<PastMailbox>, RestoreError> {
        let list = self.mailboxes()?;
        let read = |info: MailboxInfo| {
            Ok(PastMailbox {
                subscribed: list.subscriptions.contains(&info.name),
                acl: self.acl(info.status.id)?,
                messages: self.messages(&info)?,
                info,
            })
        };
        list.mailboxes.into_iter().map(read).collect()
    }

    /// ACL of a mailbox.
    pub fn acl(&self, mailbox: MailboxId) -> Result<Vec<AclEntry>, RestoreError> {
        self.read_mailbox(shard_query::access_list(self.account, MailboxRef::Id(mailbox)))
    }

    /// Annotations of a mailbox; none if it was deleted.
    pub(super) fn annotations(&self, mailbox: MailboxId) -> Result<Vec<Annotation>, RestoreError> {
        let call = shard_query::annotations(self.account, Some(mailbox), true);
        Ok(self.read(call)?.unwrap_or_default())
    }

    /// UIDs in a mailbox.
    pub(super) fn uids(&self, mailbox: MailboxId) -> Result<UidSet, RestoreError> {
        self.read_mailbox(shard_query::uids(self.account, mailbox))
    }

    /// Messages of a mailbox, ascending by UID.
    pub fn messages(&self, mailbox: &MailboxInfo) -> Result<Vec<PastMessage>, RestoreError> {
        self.messages_in(mailbox, UidSet::from_range(Uid::MIN..=Uid::MAX))
    }

    /// Messages of a mailbox with these UIDs, ascending.
    pub(super) fn messages_in(
        &self,
        mailbox: &MailboxInfo,
        mut wanted: UidSet,
    ) -> Result<Vec<PastMessage>, RestoreError> {
        let mut messages = Vec::new();
        let (account, id, limit) = (self.account, mailbox.status.id, PAGE.get_u32());
        while !wanted.is_empty() {
            let entries =
                self.read_mailbox(shard_query::index(account, id, wanted.clone(), limit))?;
            let Some(last) = entries.last() else { break };
            let uids = entries.iter().map(|entry| entry.uid).collect();
            let details = self.read_mailbox(shard_query::details(account, id, uids, limit))?;
            // A page of details may end before the page of the index.
            let end = details.last().map_or(last.uid, |detail| detail.uid);
            wanted = wanted.difference(&UidSet::from_range(Uid::MIN..=end));
            let mut entries = entries.into_iter();
            messages.extend(details.into_iter().filter_map(|detail| {
                let entry = entries.find(|entry| entry.uid == detail.uid)?;
                Some(PastMessage { entry, detail })
            }));
        }
        Ok(messages)
    }

    /// Prefetches the bodies of the first `messages`, a few megabytes at a time, and returns how
    /// many were read.
    pub(super) fn read_ahead(&self, messages: &[&PastMessage]) -> Result<usize, RestoreError> {
        self.read_ahead_up_to(messages, READ_AHEAD_BYTES)
    }

    /// Like [`AccountState::read_ahead`], but reads up to `bytes_max` of bodies, or one larger
    /// body.
    fn read_ahead_up_to(
        &self,
        messages: &[&PastMessage],
        bytes_max: u64,
    ) -> Result<usize, RestoreError> {
        let mut bytes = 0;
        let fits = |message: &&&PastMessage| {
            bytes += message.body_bytes();
            bytes <= bytes_max
        };
        let count = messages.iter().take_while(fits).count().max(1);
        let count = count.min(messages.len());
        let messages = messages[..count].iter();
        let few = messages.filter(|message| message.body_bytes() <= READ_AHEAD_BYTES);
        // Sorted, to match the order of the body records.
        let hashes: BTreeSet<BlobHash> = few.map(|message| message.detail.hash).collect();
        let Some(base) = self.base else {
            return Ok(count);
        };
        base.forget_bodies();
        let found = base.read_ahead(hashes.iter().map(single_chunk_key).collect())?;
        let mut keys = Vec::new();
        for (hash, _) in hashes.iter().zip(found).filter(|(_, is_found)| !is_found) {
            let chunks = body_chunk_keys(self.view, hash);
            keys.extend(chunks.map_err(|error| self.explain(error))?);
        }
        base.read_ahead(keys)?;
        Ok(count)
    }

    /// Visits a mailbox's messages in the form that a restore command sends, with bodies as stored
    /// in the backup. Returns a report line for each message whose body is lost.
    pub(super) fn visit_stored<'m>(
        &self,
        mailbox: &MailboxInfo,
        mut messages: &[&'m PastMessage],
        mut visit: impl FnMut(&'m PastMessage, NewMessage) -> Result<(), RestoreError>,
    ) -> Result<Vec<String>, RestoreError> {
        let mut lost = Vec::new();
        let mut window = FIRST_READ_AHEAD_BYTES;
        while !messages.is_empty() {
            let (now, later) = messages.split_at(self.read_ahead_up_to(messages, window)?);
            window = (4 * window).min(READ_AHEAD_BYTES);
            for some in now.chunks(BATCH.get()) {
                let mut signatures = self.signatures(mailbox.status.id, some)?;
                for message in some {
                    let PastMessage { entry, detail } = message;
                    let Some(chunks) = self.body_chunks(message)? else {
                        lost.push(message.loss_text(mailbox));
                        continue;
                    };
                    let stored = NewMessage {
                        body: NewMessageBody {
                            hash: detail.hash,
                            size: detail.body_size,
                            crlf_growth: entry.crlf_growth,
                            source: BodySource::Inline(chunks),
                            detail: detail.detail.clone(),
                            // The server recomputes a missing search signature.
                            signature: signatures.remove(&entry.uid).unwrap_or_default(),
                        },
                        prefix: detail.prefix.clone(),
                        internal_date: entry.internal_date,
                        flags: entry.flags.clone(),
                    };
                    visit(message, stored)?;
                }
            }
            messages = later;
        }
        Ok(lost)
    }

    fn signatures(
        &self,
        mailbox: MailboxId,
        messages: &[&PastMessage],
    ) -> Result<BTreeMap<Uid, Vec<u8>>, RestoreError> {
        let mut uids: UidSet = messages.iter().map(|message| message.entry.uid).collect();
        let mut signatures = BTreeMap::new();
        while !uids.is_empty() {
            let call = shard_query::signatures(self.account, mailbox, uids.clone(), PAGE.get_u32());
            // There are none if the messages were deleted with their mailbox.
            let found = self.read(call)?.unwrap_or_default();
            let Some((last, _)) = found.last() else {
                break;
            };
            uids = uids.difference(&UidSet::from_range(Uid::MIN..=*last));
            signatures.extend(found);
        }
        Ok(signatures)
    }

    /// A message's shared body, without the per-delivery header fields.
    pub fn body(&self, message: &PastMessage) -> Result<Vec<u8>, RestoreError> {
        let chunks = self.body_chunks(message)?.ok_or_else(|| {
            RestoreError::Damaged(format!(
                "a message body is missing from the backup ({}): run `mailrook backup verify` to \
                 see what else is missing",
                message.detail.hash
            ))
        })?;
        let body = copy_body_range(chunks, 0, 0, message.detail.body_size);
        body.map_err(|error: StoreError| RestoreError::Damaged(error.to_string()))
    }

    /// Chunks of a body; `None` if the backup has no intact copy.
    fn body_chunks(&self, message: &PastMessage) -> Result<Option<Vec<BodyChunk>>, RestoreError> {
        let count = message.detail.body_size.div_ceil(BodyChunk::RAW_LEN as u32);
        let call = shard_query::chunks(message.detail.hash, 0, count);
        let read = execute_query(self.view, 0, &call.request);

        let chunks = match read {
            Ok(answer) => call.decoder.decode(answer)?,
            Err(KvError::Damaged(_)) => None,
            Err(error) => return Err(self.explain(error)),
        };
        match self.base {
            Some(base) if chunks.is_none() => {
                let found = base.source.find_body(&message.detail.hash)?;
                Ok(found.map(|body| body.chunks))
            }
            _ => Ok(chunks),
        }
    }
}
