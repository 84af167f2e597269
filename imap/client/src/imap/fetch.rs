//! Streaming UID FETCH. The server sends as fast as the caller reads, and no faster.

use std::{collections::BTreeMap, fmt, vec};

use mailrook_types::{Uid, UidSet};

use super::{
    FetchItems, FetchedMessage, ImapClient,
    command::{Command, uid_set_pieces},
    response::{Response, unreadable},
    session::unknown_tag,
};
use crate::{ClientError, Result};

/// Returns the set `1:*`. Any range that ends at [`Uid::MAX`] is fetched as `n:*`.
pub fn all_uids() -> UidSet {
    UidSet::from_range(Uid::MIN..=Uid::MAX)
}

/// A running FETCH. Unless it is read to its end, the connection becomes unusable.
pub struct Fetch<'a> {
    client: &'a mut ImapClient,
    wanted: UidSet,
    /// UID sets of the commands that are still to be sent.
    pieces: vec::IntoIter<String>,
    /// Arguments that follow the UID set in each command.
    arguments: String,
    /// Tag of the running command.
    tag: Option<String>,
    /// True if more than flags was requested.
    wants_immutable: bool,
    returned: UidSet,
    /// Responses with flags only. Most are unsolicited, and the requested response follows. If none
    /// follows, the server has no more data, and the entry is returned at the end.
    incomplete: BTreeMap<Uid, FetchedMessage>,
    failure: Option<ClientError>,
    finished: bool,
}

impl ImapClient {
    /// Starts to fetch messages of the selected mailbox. The set may be of any size, and may name
    /// UIDs that do not exist.
    pub async fn fetch(&mut self, uids: &UidSet, items: FetchItems) -> Result<Fetch<'_>> {
        // The content comes last, so that all else is known of a message that is too large.
        let names = [
            (true, "UID"),
            (items.flags, "FLAGS"),
            (items.flags && self.has_modseq, "MODSEQ"),
            (items.date, "INTERNALDATE"),
            (items.size, "RFC822.SIZE"),
            (items.gmail && self.is_gmail(), "X-GM-MSGID X-GM-THRID X-GM-LABELS"),
            (items.header, "BODY.PEEK[HEADER]"),
            (items.body, "BODY.PEEK[]"),
        ];
        let names = names.iter().filter(|(wanted, _)| *wanted);
        let names: Vec<_> = names.map(|(_, name)| *name).collect();
        let mut arguments = format!("({})", names.join(" "));
        if let Some(modseq) = items.changed_since.filter(|modseq| modseq.0 > 0)
            && self.has_modseq
        {
            arguments.push_str(&format!(" (CHANGEDSINCE {})", modseq.0));
        }
        self.begin()?;
        Ok(Fetch {
            client: self,
            wanted: uids.clone(),
            pieces: uid_set_pieces(uids, true).into_iter(),
            arguments,
            tag: None,
            wants_immutable: items.date || items.size || items.header || items.body,
            returned: UidSet::new(),
            incomplete: BTreeMap::new(),
            failure: None,
            finished: false,
        })
    }

    /// Fetches messages into a list. Only for results that are known to be small.
    pub async fn fetch_all(
        &mut self,
        uids: &UidSet,
        items: FetchItems,
    ) -> Result<Vec<FetchedMessage>> {
        let (mut fetch, mut messages) = (self.fetch(uids, items).await?, Vec::new());
        while let Some(message) = fetch.next().await? {
            messages.push(message);
        }
        Ok(messages)
    }
}

impl Fetch<'_> {
    /// Returns the next message: each UID once, usually in ascending order.
    ///
    /// # Errors
    /// A refusal, or an unreadable response, is reported after all messages that did arrive. So
    /// `Ok(None)` means that the result is complete, and any error ends the fetch.
    pub async fn next(&mut self) -> Result<Option<FetchedMessage>> {
        while !self.finished {
            match self.step().await {
                Ok(Some(message)) => return Ok(Some(message)),
                Ok(None) => {}
                Err(error) => {
                    self.finished = true;
                    self.incomplete.clear();
                    return Err(error);
                }
            }
        }
        if let Some(error) = self.failure.take() {
            self.incomplete.clear();
            return Err(error);
        }
        let message = self.incomplete.pop_first().map(|(_, message)| message);
        self.returned.extend(message.as_ref().map(|message| message.uid));
        Ok(message)
    }

    /// The requested UIDs that have not been returned so far.
    pub fn missing(&self) -> UidSet {
        self.wanted.difference(&self.returned)
    }

    /// Sends one command, or reads one response.
    async fn step(&mut self) -> Result<Option<FetchedMessage>> {
        if self.tag.is_none() {
            let must_wait = self.failure.as_ref().is_some_and(ClientError::is_temporary);
            match self.pieces.next().filter(|_| !must_wait) {
                Some(set) => {
                    let command = Command::new(&format!("UID FETCH {set} {}", self.arguments));
                    self.tag = Some(self.client.send(&command).await?);
                }
                None => {
                    self.finished = true;
                    self.client.idle = true;
                }
            }
            return Ok(None);
        }
        match self.client.next_response().await? {
            Response::Fetch(message) => return Ok(self.accept(*message)),
            Response::Status(status) if status.tag == self.tag => {
                self.tag = None;
                if let Err(error) = status.into_result() {
                    self.failure = Some(error);
                }
            }
            Response::Status(status) if status.tag.is_some() => return Err(unknown_tag()),
            Response::Unreadable(start) => self.failure = Some(unreadable(&start)),
            _ => {}
        }
        Ok(None)
    }

    fn accept(&mut self, mut message: FetchedMessage) -> Option<FetchedMessage> {
        let uid = message.uid;
        if !self.wanted.contains(uid) || self.returned.contains(uid) {
            return None;
        }
        if let Some(earlier) = self.incomplete.remove(&uid) {
            message.flags = message.flags.or(earlier.flags);
            message.modseq = message.modseq.or(earlier.modseq);
            message.gmail_id = message.gmail_id.or(earlier.gmail_id);
            message.gmail_thread = message.gmail_thread.or(earlier.gmail_thread);
            message.gmail_labels = message.gmail_labels.or(earlier.gmail_labels);
        }
        // An unsolicited response of Gmail has labels, but no message id.
        let lacks_id = self.arguments.contains("X-GM-MSGID") && message.gmail_id.is_none();
        if (self.wants_immutable || lacks_id) && !message.has_immutable_item() {
            self.incomplete.insert(uid, message);
            return None;
        }
        self.returned.insert(uid);
        Some(message)
    }
}

impl fmt::Debug for Fetch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fetch").finish_non_exhaustive()
    }
}
