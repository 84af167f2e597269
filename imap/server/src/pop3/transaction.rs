//! Commands of the transaction state: STAT, LIST, UIDL, DELE, RSET and QUIT (RFC 1939 §5, §6).

use std::{borrow::Cow, num::NonZeroU32};

use mailrook_imap_proto::pop3::{Pop3ReplyWriter, Pop3ResponseCode};
use mailrook_store_api::{Mailstore, StoreError, shard::AccountOperation};
use mailrook_types::{FlagUpdate, Flags, SystemFlags, UidSet};

use super::{
    Pop3Session, SessionEnd, TransactionState,
    maildrop::{Maildrop, MaildropMessage},
};
use crate::{
    command_result::CommandError,
    uid_pages::{STEP_MESSAGES, uid_pages},
};

/// Function that writes one line of a LIST or UIDL reply.
type PrintLine =
    fn(&mut Pop3ReplyWriter<'_>, number: u32, maildrop: &Maildrop, message: MaildropMessage);

impl Pop3Session {
    pub(super) fn stat(&mut self) {
        if let Some(open) = &self.transaction {
            let (count, bytes) = (open.maildrop.count(), open.maildrop.bytes());
            self.writer().stat(count, bytes);
        }
    }

    pub(super) async fn list(&mut self, number: Option<NonZeroU32>) -> Result<(), SessionEnd> {
        self.send_listing(
            number,
            |writer, number, _, message| writer.list_one(number, message.size.into()),
            |writer, number, _, message| writer.list_line(number, message.size.into()),
        )
        .await
    }

    pub(super) async fn uidl(&mut self, number: Option<NonZeroU32>) -> Result<(), SessionEnd> {
        self.send_listing(
            number,
            |writer, number, maildrop, message| {
                writer.uidl_one(number, &maildrop.unique_id(message));
            },
            |writer, number, maildrop, message| {
                writer.uidl_line(number, &maildrop.unique_id(message));
            },
        )
        .await
    }

    /// Sends the listing of one message or of all messages.
    async fn send_listing(
        &mut self,
        number: Option<NonZeroU32>,
        one: PrintLine,
        line: PrintLine,
    ) -> Result<(), SessionEnd> {
        let Some(open) = &self.transaction else {
            return Ok(());
        };
        let maildrop = &open.maildrop;
        if let Some(number) = number {
            match maildrop.require(number) {
                Ok(message) => one(
                    &mut Pop3ReplyWriter::new(self.stream.output()),
                    number.get(),
                    maildrop,
                    message,
                ),
                Err(refused) => self.refuse(&refused),
            }
            return Ok(());
        }
        Pop3ReplyWriter::new(self.stream.output()).ok(&format!("{} messages", maildrop.count()));
        for number in 1..=maildrop.last() {
            if let Some(message) = maildrop.message(number) {
                line(&mut Pop3ReplyWriter::new(self.stream.output()), number, maildrop, message);
                self.stream.flush_if_large().await?;
            }
        }
        self.writer().end();
        Ok(())
    }

    pub(super) fn dele(&mut self, number: NonZeroU32) {
        let Some(open) = &mut self.transaction else {
            return;
        };
        match open.maildrop.require(number) {
            Ok(message) => {
                open.maildrop.delete(message);
                self.writer().ok("marked for deletion");
            }
            Err(refused) => self.refuse(&refused),
        }
    }

    pub(super) fn rset(&mut self) {
        let Some(open) = &mut self.transaction else {
            return;
        };
        open.maildrop.reset();
        let text = format!("{} messages", open.maildrop.count());
        self.writer().ok(&text);
    }

    /// Atomically removes the messages marked as deleted. The reply is sent after the commit, at
    /// which point other sessions can lock the maildrop.
    pub(super) async fn quit(&mut self) -> SessionEnd {
        let Some(mut open) = self.transaction.take() else {
            self.writer().ok("goodbye");
            return SessionEnd::Quit;
        };
        let Some(removal) = open.maildrop.removal() else {
            open.close(&*self.context.store).await;
            self.writer().ok("goodbye");
            return SessionEnd::Quit;
        };
        let removed = open.account.apply_operation(&*self.context.store, removal).await;
        if removed.is_ok() {
            open.maildrop.note_removed();
        }
        open.close(&*self.context.store).await;
        match removed {
            Ok(_) => self.writer().ok("goodbye, deleted messages removed"),
            Err(failure) => {
                tracing::warn!(
                    ?failure,
                    "removal of deleted messages failed, or its outcome is unknown"
                );
                let code = match &failure {
                    CommandError::Store(StoreError::Internal(_) | StoreError::Damaged(_)) => {
                        Pop3ResponseCode::SysPerm
                    }
                    _ => Pop3ResponseCode::SysTemp,
                };
                // RFC 1939 §6 has a single text for this failure. A refusal means that nothing was
                // removed; after any other error, the outcome is unknown.
                let reason = match &failure {
                    CommandError::Refused(reply) => {
                        Cow::from(format!("all were kept: {}", reply.text))
                    }
                    _ => Cow::from("outcome unknown: the mail store did not respond"),
                };
                let text = format!("some deleted messages not removed, {reason}");
                self.writer().err(Some(code), &text);
            }
        }
        SessionEnd::Quit
    }
}

impl TransactionState {
    /// Marks the retrieved messages as seen, and releases the maildrop. The spam filter is not told,
    /// because a download is no sign that anyone has read the mail.
    pub(super) async fn close(mut self, store: &dyn Mailstore) {
        let steps: Vec<UidSet> =
            uid_pages(self.maildrop.retrieved(), STEP_MESSAGES.get_u32()).collect();
        for uids in steps {
            let change = AccountOperation::StoreFlags {
                mailbox: self.maildrop.mailbox(),
                uids,
                unchanged_since: None,
                update: FlagUpdate::Add,
                flags: Flags { system: SystemFlags::SEEN, keywords: Vec::new() },
            };
            if let Err(failure) = self.account.apply_operation(store, change).await {
                tracing::warn!(?failure, "cannot mark retrieved messages as seen");
                break;
            }
        }
        self.maildrop.close().await;
    }
}
