//! State of an IMAP session that lasts from one command to the next.

use std::{sync::Arc, time::Duration};

use mailrook_auth::PROXY_TTL;
use mailrook_imap_proto::{
    command::{SecretBytes, SequenceSet, Tag},
    error::ParseError,
    framing::{ImapFramer, ImapFramerEvent},
    response::{ImapResponseCode, ResponseStatus},
    writer::ImapResponseWriter,
};
use mailrook_store_api::{
    AccountDirectory, AccountWatch,
    shard::{AccountOperationCall, limits::KEYWORDS_MAX},
};
use mailrook_types::{
    AccountId, Keyword, MailboxId, MailboxName, ModSeq, Rights, Uid, UidSet, UidValidity,
};

use crate::{
    MailAccessContext, MailClientConnection,
    account::LoggedInAccount,
    buffered_stream::BufferedStream,
    client_info::ClientInfo,
    client_names::ClientNames,
    client_profile::ClientProfile,
    command::fetch::FetchPipeline,
    command_result::{CommandError, TaggedResponse},
    notify::{FlagWrite, all_system_flags},
    recent::RecentMessages,
    sequence_map::SequenceMap,
    shared_mailboxes::GuestAccess,
};

/// IMAP session. Its protocol state (RFC 9051 §3) is implied by whether it has an account and a
/// selected mailbox.
pub(crate) struct ImapSession {
    pub(crate) context: Arc<MailAccessContext>,
    pub(crate) stream: BufferedStream,
    pub(crate) framer: ImapFramer,
    pub(crate) account: Option<LoggedInAccount>,
    /// Configured namespaces of the last login.
    pub(crate) client_names: Option<Box<ClientNames>>,
    /// Selected mailbox. Boxed, because with some clients most sessions never select one.
    pub(crate) selected: Option<Box<SelectedMailbox>>,
    pub(crate) enabled: EnabledExtensions,
    pub(crate) client_info: ClientInfo,
    /// Boxed to keep an idle session's future small.
    pub(crate) profile: Box<ClientProfile>,
    /// Number of consecutive commands that were answered with BAD.
    pub(crate) bad_commands: u32,
    /// Number of proxy hops that the session has left, including this proxy.
    pub(crate) proxy_ttl: u8,
}

/// Extensions that the client has enabled (RFC 9051 §6.3.1).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EnabledExtensions {
    pub(crate) imap4rev2: bool,
    /// `UTF8=ACCEPT` (RFC 6855 §3).
    pub(crate) utf8_accept: bool,
    /// Only UIDs are used, and no sequence numbers (RFC 9586).
    pub(crate) uid_only: bool,
    /// FETCH responses include the MODSEQ (RFC 7162 §3.1).
    pub(crate) condstore: bool,
    /// VANISHED is used instead of EXPUNGE (RFC 7162 §3.2).
    pub(crate) qresync: bool,
}

impl EnabledExtensions {
    /// True if names and strings are sent as UTF-8.
    pub(crate) fn uses_utf8(self) -> bool {
        self.imap4rev2 || self.utf8_accept
    }

    /// True if expunges are reported by VANISHED.
    pub(crate) fn uses_vanished(self) -> bool {
        self.qresync || self.uid_only
    }
}

/// State of the selected mailbox as known to the client.
pub(crate) struct SelectedMailbox {
    /// Account that the mailbox belongs to.
    pub(crate) account: AccountId,
    pub(crate) id: MailboxId,
    pub(crate) name: MailboxName,
    pub(crate) uid_validity: UidValidity,
    /// True after EXAMINE, or if the user has no right to change anything.
    pub(crate) read_only: bool,
    /// Rights of the user: all, unless the mailbox is another user's.
    pub(crate) rights: Rights,
    /// The user's access to the owner's account; `None` for the user's own mailboxes.
    pub(crate) guest: Option<GuestAccess>,
    /// Directory used to look up the domains of the owner and the user.
    pub(crate) directory: Arc<dyn AccountDirectory>,
    /// Sequence numbers and UIDs of the messages that the client knows, including
    /// `unreported_expunges`.
    pub(crate) sequence_map: SequenceMap,
    /// Lowest UID of messages not yet seen by this session. All lower UIDs are in the sequence map
    /// or expunged.
    pub(crate) uid_next: Uid,
    /// Expunged messages that could not be reported yet.
    pub(crate) unreported_expunges: UidSet,
    /// Highest MODSEQ before the first unreported expunge.
    pub(crate) mod_seq_before_expunges: Option<ModSeq>,
    /// MODSEQ up to which all changes are reflected in the sequence map.
    pub(crate) known_mod_seq: ModSeq,
    /// MODSEQs of this session's own changes whose results the client already knows. Ascending, and
    /// all above `known_mod_seq`.
    pub(crate) own_changes: Vec<ModSeq>,
    /// Highest MODSEQ before the first change of flags that NOTIFY has left out.
    pub(crate) mod_seq_before_muted_flags: Option<ModSeq>,
    /// Highest MODSEQ in the responses of the current command or notification.
    pub(crate) sent_mod_seq: ModSeq,
    /// Write of `\Seen` by the last batch of the current FETCH.
    pub(crate) seen_write: Option<Box<FlagWrite>>,
    /// True if the changes must be read even without a notice from the watch.
    pub(crate) has_unreported_changes: bool,
    /// New messages already announced by an interrupted mailbox update, and the MODSEQ up to which
    /// they count as unchanged.
    pub(crate) announced: Option<(UidSet, ModSeq)>,
    pub(crate) recent: RecentMessages,
    /// Keywords that were sent to the client.
    pub(crate) known_keywords: Vec<Keyword>,
    /// Saved search result, `$` (RFC 9051 §6.4.4.1). It may contain expunged messages.
    pub(crate) saved_search: UidSet,
    /// Data that was read ahead for FETCH commands in the input buffer.
    pub(crate) fetch_pipeline: Option<Box<FetchPipeline>>,
    /// Watch on the account; `None` after its back end has failed.
    pub(crate) watch: Option<AccountWatch>,
}

impl SelectedMailbox {
    /// Owner of the mailbox if that is another user.
    pub(crate) fn other_owner(&self) -> Option<AccountId> {
        self.guest.as_ref().map(|_| self.account)
    }
}

impl SelectedMailbox {
    /// Resolves a command's set to the UIDs of messages known to the client. Sequence numbers
    /// beyond the end of the mailbox are an error (RFC 9051 §9, `seq-number`).
    pub(crate) fn resolve(
        &self,
        set: &SequenceSet,
        by_uid: bool,
    ) -> Result<UidSet, TaggedResponse> {
        if !by_uid && set.exceeds(self.sequence_map.len()) {
            return Err(TaggedResponse::bad("no message has this sequence number"));
        }
        Ok(self.resolve_existing(set, by_uid))
    }

    /// Like [`SelectedMailbox::resolve`], but ignores sequence numbers beyond the end of the
    /// mailbox.
    pub(crate) fn resolve_existing(&self, set: &SequenceSet, by_uid: bool) -> UidSet {
        let largest = match (self.sequence_map.last(), by_uid) {
            (None, _) => return UidSet::new(),
            (Some(uid), true) => uid.get(),
            (Some(_), false) => self.sequence_map.len(),
        };
        match set.resolve(largest) {
            Some(uids) if by_uid => self.sequence_map.intersection(&uids),
            Some(sequences) => self.sequence_map.uids_at(&sequences),
            None => self.sequence_map.intersection(&self.saved_search),
        }
    }

    /// Resolves a command's set to UID ranges. Of the messages known to the client, the ranges
    /// contain exactly those in the set, but they may also cover gaps and other messages. Unlike
    /// [`SelectedMailbox::resolve`], the cost does not depend on the number of messages.
    pub(crate) fn resolve_spans(
        &self,
        set: &SequenceSet,
        by_uid: bool,
    ) -> Result<UidSet, TaggedResponse> {
        let largest = match by_uid {
            true => self.sequence_map.last().map_or(0, |uid| uid.get()),
            false => self.sequence_map.len(),
        };
        match set.resolve(largest) {
            Some(uids) if by_uid => Ok(uids),
            Some(sequences) if !set.exceeds(largest) => Ok(self.sequence_map.spans_at(&sequences)),
            _ => self.resolve(set, by_uid),
        }
    }

    /// UIDs of messages that may exist: those that the client knows, and new ones.
    pub(crate) fn possible_uids(&self) -> UidSet {
        let mut there = self.sequence_map.uids();
        there.insert_range(self.uid_next..=Uid::MAX);
        there
    }

    /// Announces new keywords to the client before the first message that has them
    /// (RFC 9051 §7.3.5).
    #[inline]
    pub(crate) fn send_new_keywords(
        &mut self,
        writer: &mut ImapResponseWriter<'_>,
        in_use: &[Keyword],
    ) {
        if in_use.iter().all(|keyword| self.known_keywords.contains(keyword)) {
            return;
        }
        for keyword in in_use {
            if !self.known_keywords.contains(keyword) {
                self.known_keywords.push(keyword.clone());
            }
        }
        let names = self.known_keywords.iter().map(|keyword| keyword.as_str());
        writer.flags(all_system_flags(), names);
    }

    /// Drops keywords that the mailbox has reclaimed, once the session holds more keywords than a
    /// mailbox can have.
    pub(crate) fn forget_reclaimed_keywords(&mut self, of_mailbox: &[Keyword]) {
        if self.known_keywords.len() > KEYWORDS_MAX {
            self.known_keywords.retain(|keyword| of_mailbox.contains(keyword));
        }
    }

    /// Marks changes from `modseq` onwards as unreported, after the result of the client's own
    /// change could not be sent. A later command reports them.
    pub(crate) fn repeat_changes_from(&mut self, modseq: ModSeq) {
        self.own_changes.retain(|own| *own < modseq);
        self.known_mod_seq = self.known_mod_seq.min(ModSeq(modseq.0.saturating_sub(1)));
        // Drop the watch to force the changes to be read again.
        self.watch = None;
    }
}

/// Client line received during IDLE or AUTHENTICATE.
pub(crate) enum ClientLine {
    /// `DONE`
    Done,
    /// A SASL response.
    AuthResponse(Option<SecretBytes>),
    /// Any other line.
    Bad(ParseError),
}

impl ImapSession {
    pub(crate) fn new(
        client: MailClientConnection,
        context: Arc<MailAccessContext>,
    ) -> ImapSession {
        let (stream, client) = ClientInfo::from_connection(client, &context.settings);
        ImapSession {
            stream,
            framer: ImapFramer::new(),
            account: None,
            client_names: None,
            selected: None,
            enabled: EnabledExtensions::default(),
            client_info: client,
            profile: Box::new(ClientProfile::new(None, &context)),
            bad_commands: 0,
            proxy_ttl: PROXY_TTL,
            context,
        }
    }

    /// Returns a response writer, which translates internal mailbox names for the client.
    pub(crate) fn writer(&mut self) -> ImapResponseWriter<'_> {
        let writer = ImapResponseWriter::new(self.stream.output(), self.enabled.uses_utf8());
        match self.client_names.as_deref() {
            Some(names) => writer.with_naming(names),
            None => writer,
        }
    }

    /// Sends an untagged status response.
    pub(crate) fn send_untagged(
        &mut self,
        status: ResponseStatus,
        code: Option<ImapResponseCode>,
        text: &str,
    ) {
        self.writer().untagged(status, code.as_ref(), text);
    }

    /// Account of the session; an error before the login.
    pub(crate) fn account(&mut self) -> Result<&mut LoggedInAccount, TaggedResponse> {
        self.account.as_mut().ok_or_else(|| TaggedResponse::bad("log in first"))
    }

    /// Selected mailbox; an error if there is none.
    pub(crate) fn selected(&mut self) -> Result<&mut SelectedMailbox, TaggedResponse> {
        self.selected.as_deref_mut().ok_or_else(|| TaggedResponse::bad("select a mailbox first"))
    }

    /// Executes an operation on the account of the selected mailbox, exactly once.
    pub(crate) async fn apply_to_selected<T>(
        &mut self,
        call: AccountOperationCall<T>,
    ) -> Result<T, CommandError> {
        let owner = self.selected()?.account;
        let store = Arc::clone(&self.context.store);
        self.account()?.call(&*store, owner, call).await
    }

    /// Replaces the selected mailbox, and returns the previous one.
    pub(crate) fn set_selected(
        &mut self,
        selected: Option<Box<SelectedMailbox>>,
    ) -> Option<Box<SelectedMailbox>> {
        let name = selected.as_ref().map(|selected| selected.name.as_str());
        self.client_info.registration.set_mailbox(name);
        let account = self.account.as_mut();
        if let Some(notifications) = account.and_then(|account| account.notifications.as_mut()) {
            notifications.clear_new_messages();
        }
        std::mem::replace(&mut self.selected, selected)
    }

    /// Enables CONDSTORE. The first command that does so also sends the selected mailbox's MODSEQ
    /// (RFC 7162 §3.1).
    pub(crate) fn enable_condstore(&mut self) {
        if !std::mem::replace(&mut self.enabled.condstore, true) {
            self.send_mod_seq();
        }
    }

    /// Flushes the output and waits up to `max_wait` for input. Before login, the login deadline
    /// also applies.
    pub(crate) async fn await_input(&mut self, max_wait: Duration) -> Result<(), CommandError> {
        let has_login = self.account.is_some();
        let input = self.client_info.await_input(&mut self.stream, max_wait, has_login);
        Ok(input.await?)
    }

    /// Returns the line expected after [`ImapFramer::expect_done`] or
    /// [`ImapFramer::expect_auth_response`], if it has arrived.
    pub(crate) fn take_line(&mut self) -> Result<Option<ClientLine>, CommandError> {
        let (used, event) = self.framer.next(self.stream.input());
        let line = match event {
            None => None,
            Some(ImapFramerEvent::Done) => Some(ClientLine::Done),
            Some(ImapFramerEvent::AuthResponse(response)) => {
                Some(ClientLine::AuthResponse(response))
            }
            Some(ImapFramerEvent::Bad { error, .. }) => Some(ClientLine::Bad(error)),
            Some(ImapFramerEvent::Close(_)) => {
                return Err(CommandError::CloseSession("rejected command is too large to discard"));
            }
            // The framer returns no other event while it expects DONE or a SASL response.
            Some(_) => return Err(CommandError::CloseSession("internal error")),
        };
        self.stream.consume(used);
        Ok(line)
    }

    /// Sends the tagged response that ends a command.
    pub(crate) fn send_tagged(&mut self, tag: &Tag, reply: &TaggedResponse) {
        self.writer().tagged(tag, reply.status, reply.code.as_ref(), &reply.text);
    }
}
