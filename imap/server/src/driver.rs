//! IMAP session loop: reads commands and executes them sequentially.

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use mailrook_imap_proto::{
    command::{
        AppendCommandHead, AppendMessage, AppendPiece, ImapCommand, SortCommand, Tag,
        TaggedCommand, ThreadCommand,
    },
    error::ParseError,
    framing::ImapFramerEvent,
    response::{ImapResponseCode, ResponseStatus},
};
use mailrook_store_api::call_context::{SharedBarrier, StallObserver, with_stall_observer};
use mailrook_types::UidSet;
use tokio::time::Duration;

use crate::{
    MailAccessContext, MailClientConnection,
    account::LoggedInAccount,
    buffered_stream::BufferedStream,
    command::{self, append::AppendInProgress, fetch::FetchPipeline},
    command_result::{
        CommandError, CommandResult, TaggedResponse, end_reason_text, log_forced_close,
        store_error_reply,
    },
    notify::ExpungeReporting,
    session::{ImapSession, SelectedMailbox},
};

/// Inactivity timeout within an APPEND message, which holds part of the shared memory budget. TCP
/// gives up on a dead peer after a similar time.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(300);

/// Number of consecutive bad commands after which the client is disconnected. Dovecot allows 20 as
/// well.
const BAD_COMMANDS_MAX: u32 = 20;

/// Runs one IMAP session to completion.
pub fn serve_imap(
    client: MailClientConnection,
    context: Arc<MailAccessContext>,
) -> BoxFuture<'static, ()> {
    // Created outside the future, which would otherwise keep room for the arguments too.
    let mut session = ImapSession::new(client, context);
    Box::pin(async move {
        command::capability::greet(&mut session);
        let observer = StallObserver::new(session.client_info.registration.stall_recorder());
        let overdue = session.client_info.end_signal.clone().wait_until_overdue();
        let end = tokio::select! {
            biased;
            end = with_stall_observer(observer, SharedBarrier::scope(session.run())) => end,
            // BYE cannot be sent in the middle of a response.
            () = overdue => {
                log_forced_close(&session.stream);
                return;
            }
        };
        // Boxed, so that an idle session's future has no room for its end.
        Box::pin(end_session(session, end)).await;
    })
}

/// Closes the connection, or hands it to the proxy for an external back end.
async fn end_session(mut session: ImapSession, end: Result<(), CommandError>) {
    match &end {
        Err(CommandError::CloseSession(reason)) => {
            session.send_untagged(ResponseStatus::Bye, None, reason)
        }
        // RFC 9051 §7.1.5
        Err(CommandError::Terminated(end_reason)) => {
            session.send_untagged(ResponseStatus::Bye, None, end_reason_text(end_reason))
        }
        _ => {}
    }
    match end {
        Err(CommandError::Proxied(backend)) => {
            let idle_timeout = session.context.settings.imap.idle_timeout.0;
            let client = &session.client_info;
            return client.relay(session.stream, backend, idle_timeout).await;
        }
        Err(CommandError::Connection(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
            tracing::debug!(%error, "the connection failed");
        }
        Err(failure @ (CommandError::CloseSession(_) | CommandError::Terminated(_)))
            if session.account.is_some() =>
        {
            tracing::debug!(?failure, "closing the session");
            session.stream.shut_down().await;
            return release_session(session).linger().await;
        }
        Err(failure) => tracing::debug!(?failure, "closing the session"),
        Ok(()) => {}
    }
    session.stream.close().await;
}

/// Drops all but the connection, so that nothing that waits for the session's end is delayed.
fn release_session(session: ImapSession) -> BufferedStream {
    session.stream
}

impl ImapSession {
    /// Serves commands until LOGOUT, or an error that ends the session.
    async fn run(&mut self) -> Result<(), CommandError> {
        let mut append: Option<Box<AppendInProgress>> = None;
        loop {
            let (used, event) = self.framer.next(self.stream.input());
            let Some(event) = event else {
                self.stream.consume(used);
                if used == 0 || self.stream.input().is_empty() {
                    self.await_more(append.is_some()).await?;
                }
                continue;
            };
            match event {
                ImapFramerEvent::AppendBytes(bytes) => {
                    let taken = match &mut append {
                        Some(append) => append.push(bytes).await,
                        None => Ok(()),
                    };
                    self.stream.consume(used);
                    if let Err(reply) = taken {
                        self.abort_append(&mut append, &reply);
                    }
                }
                ImapFramerEvent::Command(TaggedCommand { tag, command: ImapCommand::Idle }) => {
                    self.stream.consume(used);
                    self.idle(&tag).await?;
                }
                ImapFramerEvent::Command(TaggedCommand { tag, command }) => {
                    self.stream.consume(used);
                    // Boxed, so that an idle session's future is not as large as that of the
                    // largest command.
                    if Box::pin(self.execute_command(tag, command)).await? {
                        return Ok(());
                    }
                }
                ImapFramerEvent::Bad { tag, error } => {
                    self.stream.consume(used);
                    append = None;
                    self.reject(tag.as_ref(), &error)?;
                }
                ImapFramerEvent::Continue => {
                    self.stream.consume(used);
                    self.writer().continuation("OK");
                }
                ImapFramerEvent::Append { head, message } => {
                    self.stream.consume(used);
                    Box::pin(self.begin_append(&mut append, head, message)).await?;
                }
                ImapFramerEvent::AppendNext(message) => {
                    self.stream.consume(used);
                    Box::pin(self.begin_next_append_message(&mut append, message)).await?;
                }
                ImapFramerEvent::AppendPiece(piece) => {
                    self.stream.consume(used);
                    Box::pin(self.accept_append_piece(&mut append, piece)).await?;
                }
                ImapFramerEvent::AppendEnd { tag } => {
                    self.stream.consume(used);
                    Box::pin(self.finish_append(append.take(), &tag)).await?;
                }
                ImapFramerEvent::Close(_) => {
                    return Err(CommandError::CloseSession(
                        "rejected command is too large to discard",
                    ));
                }
                // The framer returns these events only when IDLE or AUTHENTICATE expects them.
                ImapFramerEvent::Done | ImapFramerEvent::AuthResponse(_) => {
                    return Err(CommandError::CloseSession("internal error"));
                }
            }
        }
    }

    /// Waits for more client input, sending change notifications in the meantime if the client
    /// requested them.
    async fn await_more(&mut self, is_in_append: bool) -> Result<(), CommandError> {
        let idle_timeout = self.context.settings.imap.idle_timeout.0;
        if is_in_append {
            self.await_input(MESSAGE_TIMEOUT).await
        } else if self.is_notified() && self.framer.is_between_commands() {
            Box::pin(self.await_command(idle_timeout)).await
        } else {
            self.await_input(idle_timeout).await
        }
    }

    /// Executes IDLE. Kept separate from the other commands, because a session may idle for days.
    async fn idle(&mut self, tag: &Tag) -> Result<(), CommandError> {
        let name = ImapCommand::Idle.name();
        self.client_info.registration.begin_command(name);
        let outcome = Box::pin(command::idle::run(self)).await;
        Box::pin(self.finish_command(tag, "IDLE", outcome, Some(ExpungeReporting::Immediate)))
            .await?;
        self.client_info.registration.end_command();
        Ok(())
    }

    /// Responds to input that is not a valid command.
    fn reject(&mut self, tag: Option<&Tag>, error: &ParseError) -> Result<(), CommandError> {
        let status = error.response_status();
        if matches!(error, ParseError::SearchNotSaved(_))
            && status == ResponseStatus::No
            && let Some(selected) = &mut self.selected
        {
            // RFC 5182 §2.1
            selected.saved_search = UidSet::new();
        }
        self.writer().parse_error(tag, error);
        self.report_if_bad(None, status, &error.to_string());
        match status {
            ResponseStatus::Bad => self.count_bad(true),
            _ => Ok(()),
        }
    }

    async fn begin_append(
        &mut self,
        append: &mut Option<Box<AppendInProgress>>,
        head: AppendCommandHead,
        message: AppendMessage,
    ) -> Result<(), CommandError> {
        self.client_info.registration.begin_command(head.name());
        let begun = append.insert(Box::new(AppendInProgress::new(head, &self.context)));
        if let Err(failure) = command::append::begin(self, begun, message).await {
            let reply = self.reply_to(failure)?;
            self.abort_append(append, &reply);
        }
        Ok(())
    }

    async fn begin_next_append_message(
        &mut self,
        append: &mut Option<Box<AppendInProgress>>,
        message: AppendMessage,
    ) -> Result<(), CommandError> {
        if let Some(begun) = append
            && let Err(failure) = command::append::next(self, begun, message).await
        {
            let reply = self.reply_to(failure)?;
            self.abort_append(append, &reply);
        }
        Ok(())
    }

    async fn accept_append_piece(
        &mut self,
        append: &mut Option<Box<AppendInProgress>>,
        piece: AppendPiece,
    ) -> Result<(), CommandError> {
        if let Some(begun) = append
            && let Err(failure) = command::append::accept_piece(self, begun, piece).await
        {
            let reply = self.reply_to(failure)?;
            self.abort_append(append, &reply);
        }
        Ok(())
    }

    async fn finish_append(
        &mut self,
        append: Option<Box<AppendInProgress>>,
        tag: &Tag,
    ) -> Result<(), CommandError> {
        let Some(append) = append else {
            return Ok(());
        };
        let outcome = command::append::end(self, *append).await;
        self.finish_command(tag, "APPEND", outcome, Some(ExpungeReporting::Immediate)).await?;
        self.client_info.registration.end_command();
        Ok(())
    }

    /// Responds to an APPEND in progress and discards the rest of it.
    fn abort_append(&mut self, append: &mut Option<Box<AppendInProgress>>, reply: &TaggedResponse) {
        if let Some(append) = append.take() {
            self.framer.refuse_append();
            self.send_tagged(append.tag(), reply);
            self.report_if_bad(Some("APPEND"), reply.status, &reply.text);
            self.client_info.registration.end_command();
        }
    }

    /// Executes one command and answers it. Returns true after LOGOUT.
    async fn execute_command(
        &mut self,
        tag: Tag,
        command: ImapCommand,
    ) -> Result<bool, CommandError> {
        let expunges = expunge_reporting(&command);
        let is_logout = matches!(command, ImapCommand::Logout);
        let name = command.name();
        tracing::trace!(command = name, "command");
        self.client_info.registration.begin_command(name);
        let outcome = match self.refresh_rights_for(&command).await {
            Ok(()) => command::run(self, &tag, command).await,
            Err(failure) => Err(failure),
        };
        FetchPipeline::end_command(self);
        self.finish_command(&tag, name, outcome, expunges).await?;
        self.client_info.registration.end_command();
        Ok(is_logout)
    }

    /// Sends pending changes and then the tagged response of a command.
    async fn finish_command(
        &mut self,
        tag: &Tag,
        command: &'static str,
        outcome: CommandResult,
        expunges: Option<ExpungeReporting>,
    ) -> Result<(), CommandError> {
        let mut reply = match outcome {
            Ok(reply) => reply,
            Err(CommandError::AlreadyAnswered) => return Ok(()),
            Err(failure) => self.reply_to(failure)?,
        };
        if let Some(expunges) = expunges {
            let has_changed = self.account.as_ref().is_some_and(LoggedInAccount::has_changed);
            let result = self.settle_mod_seq(&mut reply, expunges).await;
            match result {
                // The command's own result stands; the remaining changes are sent with the next
                // command.
                Err(CommandError::Store(error)) => {
                    tracing::warn!(%error, "cannot read mailbox changes; they will be sent with a later command");
                }
                // Report success first; otherwise the client would repeat the completed change on
                // its next connection.
                Err(end @ CommandError::CloseSession(_)) if has_changed => {
                    self.send_tagged(tag, &reply);
                    return Err(end);
                }
                result => result?,
            }
            // RFC 5530 §3: the response may lack messages whose expunge could not be reported.
            let has_expunges =
                |selected: &SelectedMailbox| !selected.unreported_expunges.is_empty();
            if expunges == ExpungeReporting::Deferred
                && reply.status == ResponseStatus::Ok
                && self.selected.as_deref().is_some_and(has_expunges)
            {
                reply.code.get_or_insert(ImapResponseCode::ExpungeIssued);
            }
        }
        self.send_tagged(tag, &reply);
        self.report_if_bad(Some(command), reply.status, &reply.text);
        self.count_bad(reply.status == ResponseStatus::Bad)?;
        self.stream.flush_if_large().await?;
        Ok(())
    }

    /// Refreshes the user's rights to the selected mailbox, if the command uses that mailbox.
    async fn refresh_rights_for(&mut self, command: &ImapCommand) -> Result<(), CommandError> {
        match command {
            ImapCommand::Logout
            | ImapCommand::Unselect
            | ImapCommand::Select(_)
            | ImapCommand::Capability => Ok(()),
            _ => self.refresh_rights().await,
        }
    }

    fn report_if_bad(&self, command: Option<&'static str>, status: ResponseStatus, reason: &str) {
        if status == ResponseStatus::Bad {
            let (client, is_logged_in) = (self.profile.name(), self.account.is_some());
            self.context.bad_responses.record(client, is_logged_in, command, reason);
        }
    }

    fn count_bad(&mut self, bad: bool) -> Result<(), CommandError> {
        self.bad_commands = if bad { self.bad_commands + 1 } else { 0 };
        if self.bad_commands >= BAD_COMMANDS_MAX {
            return Err(CommandError::CloseSession("too many bad commands"));
        }
        Ok(())
    }

    /// Converts a command error to a response, or returns the error if it is fatal to the session.
    pub(crate) fn reply_to(&self, failure: CommandError) -> Result<TaggedResponse, CommandError> {
        match failure {
            CommandError::Refused(reply) => Ok(reply),
            CommandError::Store(error) => {
                tracing::warn!(%error, "the store could not execute a command");
                Ok(store_error_reply(&error))
            }
            end => Err(end),
        }
    }
}

/// Returns whether expunges may be reported at the end of a command; `None` if the command changes
/// the session state so that no updates can be sent.
fn expunge_reporting(command: &ImapCommand) -> Option<ExpungeReporting> {
    match command {
        // RFC 9051 §7.5.1. The restriction does not apply to UID FETCH and the other UID commands.
        ImapCommand::Fetch(fetch) if !fetch.by_uid => Some(ExpungeReporting::Deferred),
        ImapCommand::Store(store) if !store.by_uid => Some(ExpungeReporting::Deferred),
        // RFC 7162 §3.2.10.2: the restriction also applies to UID SEARCH if its keys contain
        // sequence numbers.
        ImapCommand::Search(search)
        | ImapCommand::Sort(SortCommand { search, .. })
        | ImapCommand::Thread(ThreadCommand { search, .. })
            if search.uses_sequence_numbers() =>
        {
            Some(ExpungeReporting::Deferred)
        }
        ImapCommand::Logout
        | ImapCommand::Unauthenticate
        | ImapCommand::Select(_)
        | ImapCommand::Close
        | ImapCommand::Unselect
        | ImapCommand::StartTls
        | ImapCommand::CompressDeflate => None,
        _ => Some(ExpungeReporting::Immediate),
    }
}
