//! Reading the flags of many mailboxes in one round trip.

use mailrook_types::UidValidity;

use super::{
    FetchedMessage, ImapClient,
    command::Command,
    response::{Code, Response, Status, StatusKind},
    session::{RESPONSES_MAX, too_many_responses},
};
use crate::{ClientError, Result};

/// Maximum mailboxes in one scan. Its commands must fit into the socket's buffers, because no
/// response is read until all are sent.
pub const FLAG_SCAN_MAILBOXES_MAX: usize = 32;

/// Flags of all messages in a mailbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MailboxFlags {
    /// UIDVALIDITY.
    pub uid_validity: Option<UidValidity>,
    /// The readable FETCH responses in their order, unsolicited ones included.
    pub messages: Vec<FetchedMessage>,
}

impl ImapClient {
    /// Pipelines EXAMINE and UID FETCH for at most [`FLAG_SCAN_MAILBOXES_MAX`] mailboxes, and leaves
    /// the last one selected. The outer error is a connection failure.
    pub async fn scan_flags(&mut self, mailboxes: &[&[u8]]) -> Result<Vec<Result<MailboxFlags>>> {
        assert!(mailboxes.len() <= FLAG_SCAN_MAILBOXES_MAX);
        self.begin()?;
        (self.read_ahead, self.has_modseq) = (true, false);
        let mut tags = Vec::new();
        for mailbox in mailboxes {
            let examine = self.send(&Command::new("EXAMINE").argument(mailbox)).await?;
            let fetch = self.send(&Command::new("UID FETCH 1:* (UID FLAGS)")).await?;
            tags.push((mailbox.to_vec(), examine, fetch));
        }
        let mut results = Vec::new();
        for (mailbox, examine, fetch) in tags {
            let mut flags = MailboxFlags::default();
            let examined = self.read_flags(&examine, &mut flags).await?;
            self.selected = (examined.kind == StatusKind::Ok).then_some(mailbox);
            // Responses so far may concern the previous mailbox (RFC 9051 §6.3.2).
            flags.messages.clear();
            let fetched = self.read_flags(&fetch, &mut flags).await?;
            let result = examined.into_result().and(fetched.into_result());
            results.push(result.map(|_| flags));
        }
        self.idle = true;
        Ok(results)
    }

    /// Reads the responses to one command. Commands that depend on each other must complete in
    /// order (RFC 9051 §5.5).
    async fn read_flags(&mut self, tag: &str, flags: &mut MailboxFlags) -> Result<Status> {
        while flags.messages.len() < RESPONSES_MAX {
            match self.next_response().await? {
                Response::Status(status) if status.tag.as_deref() == Some(tag) => {
                    return Ok(status);
                }
                Response::Status(Status { tag: Some(_), .. }) => {
                    let text = "the server completed commands out of order";
                    return Err(ClientError::Temporary(text.to_owned()));
                }
                Response::Status(Status { code: Some(Code::UidValidity(validity)), .. }) => {
                    flags.uid_validity = Some(validity)
                }
                Response::Fetch(message) => flags.messages.push(*message),
                _ => {}
            }
        }
        Err(too_many_responses())
    }
}
