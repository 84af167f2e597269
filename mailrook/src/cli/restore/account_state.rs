//! An account as it was at one moment, built from a backup without a server.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_admin_cli::CliError;
use mailrook_kv::{KvError, ReadView, StateMachine, WriteOverlay};
use mailrook_mime::decode_header;
use mailrook_store_api::{
    ParsedMessageDetail, StoreError, copy_body_range,
    meta::{AccountRecord, MetaAnswer, MetaQuery, MetaStateMachine, answer_query},
    shard::{
        AccountReplay, BodyChunk, BodySource, MailboxInfo, MailboxList, MessageDetail,
        MessageIndexEntry, NewMessage, NewMessageBody, ShardAnswer, ShardCommand, ShardQuery,
        ShardStateMachine, begin_partial_replay, body_chunk_keys, check_account_digests,
        execute_query, single_chunk_key,
    },
};
use mailrook_types::{
    AccountId, Address, BlobHash, HeaderAddress, MailboxId, ShardId, Uid, UidSet,
};

use super::{shard_view::BackupView, source::GroupSource};

/// Messages on one page of a query.
const PAGE: u32 = 1_000;

/// Bytes of bodies that are read ahead, before compression. A backup has the bodies of all accounts in a shard in one
/// order, so that few large looks into its packs read less than many small ones.
const READ_AHEAD_BYTES: u64 = 64 << 20;

/// Directory of the backed up cluster at the moment.
pub(super) struct DirectoryState<'a> {
    view: &'a dyn ReadView,
}

impl DirectoryState<'_> {
    /// Builds the directory, and passes it to `read`.
    pub(super) fn with<T>(
        source: &dyn GroupSource,
        read: impl FnOnce(&DirectoryState<'_>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let base = BackupView::of_directory(source)?;
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        let position = source.position(ShardId::META)?;
        let mut time_ms = position.time_ms;
        source.visit_entries(ShardId::META, position, &mut |entry| {
            if !entry.command.is_empty() {
                time_ms = time_ms.max(entry.time_ms);
                let applied = MetaStateMachine.apply(&mut view, time_ms, &entry.command);
                applied.map_err(|error| base.explain(error))?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        read(&DirectoryState { view: &view })
    }

    /// All accounts.
    pub(super) fn accounts(&self) -> Result<Vec<AccountRecord>, CliError> {
        let mut accounts: Vec<AccountRecord> = Vec::new();
        loop {
            let query = MetaQuery::Accounts {
                domain: None,
                after: accounts.last().map(|record| record.address.clone()),
                limit: PAGE,
            };
            match self.ask(&query)? {
                MetaAnswer::Accounts(page) if !page.is_empty() => accounts.extend(page),
                _ => return Ok(accounts),
            }
        }
    }

    /// Answer to a query.
    pub(super) fn ask(&self, query: &MetaQuery) -> Result<MetaAnswer, CliError> {
        let answer = answer_query(self.view, i64::MAX, query);
        answer.map_err(|error| CliError::Refused(error.to_string()))
    }

    /// Account with this address.
    pub(super) fn account(
        &self,
        address: &Address,
    ) -> Result<Option<Box<AccountRecord>>, CliError> {
        match self.ask(&MetaQuery::Account(address.clone()))? {
            MetaAnswer::Account(record) => Ok(record),
            other => Err(unexpected(&other)),
        }
    }
}

fn unexpected(answer: &dyn std::fmt::Debug) -> CliError {
    CliError::Refused(format!("the backup's answer does not fit: {answer:?}"))
}

/// Message as it was.
pub(super) struct PastMessage {
    pub(super) entry: MessageIndexEntry,
    pub(super) detail: MessageDetail,
}

impl PastMessage {
    /// Size of the body alone.
    fn body_bytes(&self) -> u64 {
        self.detail.body_size.into()
    }

    /// Sender and subject, as people read them.
    pub(super) fn sender_and_subject(&self) -> (String, String) {
        let Ok(parsed) = ParsedMessageDetail::decode(&self.detail.detail) else {
            return Default::default();
        };
        let from = parsed.envelope.from.first().map(address_text);
        let subject = parsed.envelope.subject.map(|text| decode_header(&text));
        (from.unwrap_or_default(), subject.unwrap_or_default())
    }

    /// True if each of these words, in lower case, is in an address or in the subject.
    pub(super) fn has_words(&self, words: &[String]) -> bool {
        if words.is_empty() {
            return true;
        }
        let Ok(parsed) = ParsedMessageDetail::decode(&self.detail.detail) else {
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

fn address_text(address: &HeaderAddress) -> String {
    let part = |text: &Option<Box<[u8]>>| text.as_deref().map(decode_header).unwrap_or_default();
    let (name, mailbox, host) = (
        part(&address.name),
        part(&address.mailbox),
        part(&address.host),
    );
    match name.is_empty() {
        true => format!("{mailbox}@{host}"),
        false => format!("{name} <{mailbox}@{host}>"),
    }
}

/// Account of the backed up cluster at the moment.
pub(super) struct AccountState<'a> {
    view: &'a dyn ReadView,
    base: &'a BackupView<'a>,
    account: AccountId,
}

impl AccountState<'_> {
    /// Builds the account's state, and passes it to `read`.
    pub(super) fn with<T>(
        source: &dyn GroupSource,
        record: &AccountRecord,
        read: impl FnOnce(&AccountState<'_>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let shard = record.shard;
        let position = source.position(shard)?;
        let decode = |bytes: &[u8]| {
            let command = ShardCommand::decode(bytes);
            command.map_err(|error| CliError::Refused(error.to_string()))
        };
        let mut replay = AccountReplay::new(record.id);
        let (mut concerned, mut last_index) = (false, position.index);
        source.visit_entries(shard, position, &mut |entry| {
            last_index = entry.index;
            if !entry.command.is_empty() {
                concerned |= replay.note(&decode(&entry.command)?);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let base = BackupView::of_account(source, shard, record.id)?;
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        begin_partial_replay(&mut view).map_err(|error| base.explain(error))?;
        if concerned {
            let mut time_ms = position.time_ms;
            source.visit_entries(shard, position, &mut |entry| {
                time_ms = time_ms.max(entry.time_ms);
                if !entry.command.is_empty()
                    && let Some(command) = replay.select(&decode(&entry.command)?, &entry.command)
                {
                    let applied = ShardStateMachine.apply(&mut view, time_ms, &command);
                    applied.map_err(|error| base.explain(error))?;
                }
                // The archive may have grown since the first pass.
                Ok(match entry.index < last_index {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                })
            })?;
        }
        read(&AccountState {
            view: &view,
            base: &base,
            account: record.id,
        })
    }

    fn ask(&self, query: &ShardQuery) -> Result<ShardAnswer, CliError> {
        let answer: Result<ShardAnswer, KvError> = execute_query(self.view, 0, query);
        match answer.map_err(|error| self.base.explain(error))? {
            ShardAnswer::AccountNotHere => Err(CliError::Refused(
                "the account was just moving to another shard: choose a time some seconds earlier or later".to_owned(),
            )),
            answer => Ok(answer),
        }
    }

    /// Differences between the account's records and the digests that its shard kept of them.
    pub(super) fn check(&self) -> Result<Vec<String>, CliError> {
        let checked = check_account_digests(self.view, self.account);
        checked.map_err(|error| self.base.explain(error))
    }

    /// All mailboxes. An account that was never used has none.
    pub(super) fn mailboxes(&self) -> Result<MailboxList, CliError> {
        let account = self.account;
        match self.ask(&ShardQuery::Mailboxes { account })? {
            ShardAnswer::Mailboxes(list) => Ok(list),
            ShardAnswer::NoSuchAccount => Ok(MailboxList::default()),
            other => Err(unexpected(&other)),
        }
    }

    /// Messages of a mailbox, ascending by UID.
    pub(super) fn messages(&self, mailbox: &MailboxInfo) -> Result<Vec<PastMessage>, CliError> {
        let mut messages = Vec::new();
        let mut first = Some(Uid::MIN);
        while let Some(from) = first {
            let uids = UidSet::from_range(from..=Uid::MAX);
            let entries = self.index(mailbox.status.id, uids)?;
            first = entries.last().and_then(|last| last.uid.next());
            let mut uids: UidSet = entries.iter().map(|entry| entry.uid).collect();
            let mut entries = entries.into_iter();
            while !uids.is_empty() {
                let details = self.details(mailbox.status.id, uids.clone())?;
                let Some(last) = details.last().map(|detail| detail.uid) else {
                    break;
                };
                uids = uids.difference(&UidSet::from_range(Uid::MIN..=last));
                let found = details.into_iter().filter_map(|detail| {
                    let entry = entries.find(|entry| entry.uid == detail.uid)?;
                    Some(PastMessage { entry, detail })
                });
                messages.extend(found);
            }
        }
        Ok(messages)
    }

    fn index(&self, mailbox: MailboxId, uids: UidSet) -> Result<Vec<MessageIndexEntry>, CliError> {
        let query = ShardQuery::Index {
            account: self.account,
            mailbox,
            uids,
            limit: PAGE,
        };
        match self.ask(&query)? {
            ShardAnswer::Index(entries) => Ok(entries),
            other => Err(unexpected(&other)),
        }
    }

    fn details(&self, mailbox: MailboxId, uids: UidSet) -> Result<Vec<MessageDetail>, CliError> {
        let query = ShardQuery::Details {
            account: self.account,
            mailbox,
            uids,
            limit: PAGE,
        };
        match self.ask(&query)? {
            ShardAnswer::Details(details) => Ok(details),
            other => Err(unexpected(&other)),
        }
    }

    /// Reads the first messages of `messages`, some megabytes at a time, and returns how many it were.
    pub(super) fn read_ahead(&self, messages: &[&PastMessage]) -> Result<usize, CliError> {
        let mut bytes = 0;
        let fits = |message: &&&PastMessage| {
            bytes += message.body_bytes();
            bytes <= READ_AHEAD_BYTES
        };
        let count = messages.iter().take_while(fits).count().max(1);
        let count = count.min(messages.len());
        let messages = messages[..count].iter();
        let few = messages.filter(|message| message.body_bytes() <= READ_AHEAD_BYTES);
        // Ascending, as the records of bodies are.
        let hashes: BTreeSet<BlobHash> = few.map(|message| message.detail.hash).collect();
        self.base.forget_bodies();
        let found = (self.base).read_ahead(hashes.iter().map(single_chunk_key).collect())?;
        let mut keys = Vec::new();
        for (hash, _) in hashes.iter().zip(found).filter(|(_, is_found)| !is_found) {
            let chunks = body_chunk_keys(self.view, hash);
            keys.extend(chunks.map_err(|error| self.base.explain(error))?);
        }
        self.base.read_ahead(keys)?;
        Ok(count)
    }

    /// Messages of a mailbox as a command brings them, with bodies as the backup has them.
    pub(super) fn stored_messages(
        &self,
        mailbox: MailboxId,
        messages: &[&PastMessage],
    ) -> Result<Vec<NewMessage>, CliError> {
        let mut signatures = self.signatures(mailbox, messages)?;
        let to_new = |message: &&PastMessage| {
            let PastMessage { entry, detail } = message;
            Ok(NewMessage {
                body: NewMessageBody {
                    hash: detail.hash,
                    size: detail.body_size,
                    crlf_growth: entry.crlf_growth,
                    source: BodySource::Inline(self.body_chunks(message)?),
                    detail: detail.detail.clone(),
                    signature: signatures.remove(&entry.uid).unwrap_or_default(),
                },
                prefix: detail.prefix.clone(),
                internal_date: entry.internal_date,
                flags: entry.flags.clone(),
            })
        };
        messages.iter().map(to_new).collect()
    }

    fn signatures(
        &self,
        mailbox: MailboxId,
        messages: &[&PastMessage],
    ) -> Result<BTreeMap<Uid, Vec<u8>>, CliError> {
        let mut uids: UidSet = messages.iter().map(|message| message.entry.uid).collect();
        let mut signatures = BTreeMap::new();
        while !uids.is_empty() {
            let query = ShardQuery::Signatures {
                account: self.account,
                mailbox,
                uids: uids.clone(),
                limit: PAGE,
            };
            let found = match self.ask(&query)? {
                ShardAnswer::Signatures(found) => found,
                other => return Err(unexpected(&other)),
            };
            let Some((last, _)) = found.last() else {
                break;
            };
            uids = uids.difference(&UidSet::from_range(Uid::MIN..=*last));
            signatures.extend(found);
        }
        Ok(signatures)
    }

    /// A message's body, without the header fields of this copy.
    pub(super) fn body(&self, message: &PastMessage) -> Result<Vec<u8>, CliError> {
        let chunks = self.body_chunks(message)?;
        let body = copy_body_range(chunks, 0, 0, message.detail.body_size);
        body.map_err(|error: StoreError| CliError::Refused(error.to_string()))
    }

    fn body_chunks(&self, message: &PastMessage) -> Result<Vec<BodyChunk>, CliError> {
        let hash: BlobHash = message.detail.hash;
        let query = ShardQuery::Chunks {
            hash,
            first: 0,
            count: message.detail.body_size.div_ceil(BodyChunk::RAW_LEN as u32),
        };
        match self.ask(&query)? {
            ShardAnswer::Chunks(chunks) => Ok(chunks),
            _ => Err(CliError::Refused(format!(
                "the backup lacks the body of a message ({hash}): `mailrook backup verify` tells what else is missing"
            ))),
        }
    }
}
