//! Commands that list, inspect and open mailboxes.

use std::collections::HashMap;

use mailrook_types::UidSet;

use super::{
    AclEntry, ImapClient, ListEntry, MailboxStatus, Namespace, Namespaces, SelectedMailbox,
    command::Command,
    lenient::normalize_inbox,
    response::{Code, Response, Status, unreadable},
};
use crate::{ClientError, Result};

impl ImapClient {
    /// Returns the namespaces. A server without NAMESPACE has one, without a prefix.
    pub async fn namespaces(&mut self) -> Result<Namespaces> {
        if self.has_capability("NAMESPACE") || self.has_capability("IMAP4rev2") {
            let responses = self.listing(Command::new("NAMESPACE")).await?;
            let found = responses.into_iter().find_map(|response| match response {
                Response::Namespaces(namespaces) => Some(namespaces),
                _ => None,
            });
            return found.ok_or_else(|| absent("NAMESPACE"));
        }
        // RFC 9051 §6.3.9: the empty name asks for the delimiter.
        let root = self.list_entries("LIST \"\" \"\"").await?;
        Ok(Namespaces {
            personal: vec![Namespace {
                prefix: Vec::new(),
                delimiter: root.first().and_then(|entry| entry.delimiter),
            }],
            ..Namespaces::default()
        })
    }

    /// Lists all mailboxes with their special uses. Most servers include other users' mailboxes.
    pub async fn list(&mut self) -> Result<Vec<ListEntry>> {
        // RFC 6154 §2: a plain LIST need not show special uses. Gmail's always does.
        let extended = self.has_capability("SPECIAL-USE") && self.has_capability("LIST-EXTENDED");
        match extended && !self.is_gmail() {
            true => self.list_entries("LIST \"\" \"*\" RETURN (SPECIAL-USE)").await,
            false => self.list_entries("LIST \"\" \"*\"").await,
        }
    }

    /// Lists the subscribed names, which need not exist.
    pub async fn lsub(&mut self) -> Result<Vec<ListEntry>> {
        self.list_entries("LSUB \"\" \"*\"").await
    }

    /// Returns the status of a mailbox. For the selected mailbox it may be stale.
    pub async fn status(&mut self, mailbox: &[u8]) -> Result<MailboxStatus> {
        self.statuses(&[mailbox]).await?.remove(0)
    }

    /// Returns the status of each mailbox, with pipelined commands. The outer error is a connection
    /// failure.
    pub async fn statuses(&mut self, mailboxes: &[&[u8]]) -> Result<Vec<Result<MailboxStatus>>> {
        let items = match self.has_condstore() {
            true => " (MESSAGES UIDNEXT UIDVALIDITY HIGHESTMODSEQ)",
            false => " (MESSAGES UIDNEXT UIDVALIDITY)",
        };
        self.query_each("STATUS", mailboxes, items, |response| match response {
            Response::MailboxStatus(name, status) => Some((name, status)),
            _ => None,
        })
        .await
    }

    /// Returns the access control list of a mailbox (RFC 4314 §3.3); empty on a server without ACL.
    pub async fn acl(&mut self, mailbox: &[u8]) -> Result<Vec<AclEntry>> {
        self.acls(&[mailbox]).await?.remove(0)
    }

    /// Returns the [`acl`](Self::acl) of each mailbox, with pipelined commands. The outer error is
    /// a connection failure.
    pub async fn acls(&mut self, mailboxes: &[&[u8]]) -> Result<Vec<Result<Vec<AclEntry>>>> {
        if !self.has_capability("ACL") {
            return Ok(vec![Ok(Vec::new()); mailboxes.len()]);
        }
        self.query_each("GETACL", mailboxes, "", |response| match response {
            Response::Acl(name, entries) => Some((name, entries)),
            _ => None,
        })
        .await
    }

    /// Opens a mailbox read-only, with CONDSTORE if the server supports it.
    pub async fn examine(&mut self, mailbox: &[u8]) -> Result<SelectedMailbox> {
        self.open("EXAMINE", mailbox).await
    }

    /// Opens a mailbox read-write, with CONDSTORE if the server supports it.
    pub async fn select(&mut self, mailbox: &[u8]) -> Result<SelectedMailbox> {
        self.open("SELECT", mailbox).await
    }

    /// Closes the selected mailbox, if there is one, without expunging it.
    pub async fn unselect(&mut self) -> Result<()> {
        let Some(mailbox) = self.selected.take() else {
            return Ok(());
        };
        // RFC 9051 §6.4.1: CLOSE expunges nothing after EXAMINE. A failed EXAMINE closes too.
        let commands = match self.has_capability("UNSELECT") {
            true => vec![Command::new("UNSELECT")],
            false => {
                let examine = Command::new("EXAMINE").argument(&mailbox);
                match self.run(examine).await {
                    Ok(_) => vec![Command::new("CLOSE")],
                    Err(ClientError::Refused { .. }) => Vec::new(),
                    Err(error) => return Err(error),
                }
            }
        };
        let replies = self.run_all(commands).await?;
        (replies.completions.into_iter()).try_for_each(|status| status.into_result().map(drop))
    }

    /// Returns the UIDs of all messages in the selected mailbox.
    pub async fn uids(&mut self) -> Result<UidSet> {
        let command = match self.has_capability("ESEARCH") {
            true => "UID SEARCH RETURN (ALL) ALL",
            false => "UID SEARCH ALL",
        };
        // Exchange splits a long result. No result at all is not an empty mailbox.
        let responses = self.listing(Command::new(command)).await?;
        let sets = responses.into_iter().filter_map(|response| match response {
            Response::Search(uids) => Some(uids),
            _ => None,
        });
        let all = sets.reduce(|all, more| all.union(&more));
        all.ok_or_else(|| absent("SEARCH"))
    }

    /// True if the server has CONDSTORE, which QRESYNC implies (RFC 7162 §3.2.3).
    pub fn has_condstore(&self) -> bool {
        self.has_capability("CONDSTORE") || self.has_capability("QRESYNC")
    }

    async fn open(&mut self, verb: &str, mailbox: &[u8]) -> Result<SelectedMailbox> {
        let condstore = self.has_condstore();
        let command = Command::new(verb).argument(mailbox);
        let command = command.raw(if condstore { " (CONDSTORE)" } else { "" });
        self.read_ahead = true;
        self.selected = None;
        let (responses, _) = self.run(command).await?;
        self.selected = Some(mailbox.to_vec());

        let (mut status, mut permanent_flags) = (MailboxStatus::default(), None);
        for response in responses {
            match response {
                Response::Exists(count) => status.messages = Some(count),
                Response::Status(Status { code: Some(code), .. }) => match code {
                    Code::UidValidity(number) => status.uid_validity = Some(number),
                    Code::UidNext(uid) => status.uid_next = Some(uid),
                    Code::HighestModSeq(modseq) if condstore => {
                        status.highest_modseq = Some(modseq);
                    }
                    Code::PermanentFlags(flags) => permanent_flags = Some(flags),
                    _ => {}
                },
                _ => {}
            }
        }
        self.has_modseq = status.highest_modseq.is_some();
        // Courier tells UIDNEXT only in STATUS.
        if status.uid_next.is_none() {
            let asked = self.statuses(&[mailbox]).await?.remove(0).ok();
            let asked = asked.filter(|asked| asked.uid_validity == status.uid_validity);
            status.uid_next = asked.and_then(|asked| asked.uid_next);
        }
        let missing = |what| ClientError::invalid(format!("the server reports no valid {what}"));
        Ok(SelectedMailbox {
            messages: status.messages.ok_or_else(|| missing("message count"))?,
            uid_validity: status.uid_validity.ok_or_else(|| missing("UIDVALIDITY"))?,
            uid_next: status.uid_next,
            highest_modseq: status.highest_modseq,
            permanent_flags,
        })
    }

    async fn list_entries(&mut self, command: &str) -> Result<Vec<ListEntry>> {
        let responses = self.listing(Command::new(command)).await?;
        let entries = responses.into_iter().filter_map(|response| match response {
            Response::List(entry) => Some(entry),
            _ => None,
        });
        Ok(entries.collect())
    }

    /// Runs a command, and fails if any of its responses cannot be parsed.
    async fn listing(&mut self, command: Command<'_>) -> Result<Vec<Response>> {
        let (responses, _) = self.run(command).await?;
        for response in &responses {
            if let Response::Unreadable(start) = response {
                return Err(unreadable(start));
            }
        }
        Ok(responses)
    }

    /// Runs a command for each mailbox, and matches the responses by name.
    async fn query_each<T: Clone>(
        &mut self,
        verb: &str,
        mailboxes: &[&[u8]],
        suffix: &str,
        pick: fn(Response) -> Option<(Vec<u8>, T)>,
    ) -> Result<Vec<Result<T>>> {
        let mut commands = Vec::new();
        for mailbox in mailboxes {
            commands.push(Command::new(verb).argument(mailbox).raw(suffix));
        }
        let replies = self.run_all(commands).await?;
        let found: HashMap<_, _> = replies.untagged.into_iter().filter_map(pick).collect();
        let mut results = Vec::new();
        for (mailbox, completion) in mailboxes.iter().zip(replies.completions) {
            let value = found.get(&normalize_inbox(mailbox.to_vec()));
            results.push(match (completion.into_result(), value) {
                (Err(error), _) => Err(error),
                (Ok(_), Some(value)) => Ok(value.clone()),
                // The server spelled the name differently. Alone, the response is unambiguous.
                (Ok(_), None) => {
                    let command = Command::new(verb).argument(mailbox).raw(suffix);
                    let alone = self.run_all(vec![command]).await?;
                    let value = alone.untagged.into_iter().find_map(pick);
                    value.map(|(_, value)| value).ok_or_else(|| absent(verb))
                }
            });
        }
        Ok(results)
    }
}

fn absent(command: &str) -> ClientError {
    ClientError::Temporary(format!("the server completed {command} without a result"))
}
