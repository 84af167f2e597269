//! Commands that modify the server's data, for rollback and export.

use mailrook_types::{Uid, UidSet, UidValidity};

use super::{
    CopyUid, ImapClient, NewMessage, StoreMode,
    command::{Command, date_time, flag_list, uid_set_pieces},
    response::Code,
};
use crate::{ClientError, Result};

impl ImapClient {
    /// Creates a mailbox. `special_use`, such as `\Sent`, is set if the server supports it (RFC
    /// 6154 §3).
    pub async fn create(&mut self, mailbox: &[u8], special_use: Option<&str>) -> Result<()> {
        let command = || Command::new("CREATE").argument(mailbox);
        if let Some(name) = special_use.filter(|_| self.has_capability("CREATE-SPECIAL-USE")) {
            let parameter = format!(" (USE {})", flag_list(&[name.to_owned()])?);
            match self.run(command().raw(&parameter)).await {
                Err(error) if error.has_code("USEATTR") => {}
                result => return result.map(drop),
            }
        }
        self.run(command()).await.map(drop)
    }

    /// Renames a mailbox with its children. Closes the selected mailbox first.
    pub async fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<()> {
        self.unselect().await?;
        let command = Command::new("RENAME").argument(from).argument(to);
        self.run(command).await.map(drop)
    }

    /// Deletes a mailbox. Closes the selected mailbox first: servers disconnect if it disappears.
    pub async fn delete(&mut self, mailbox: &[u8]) -> Result<()> {
        self.unselect().await?;
        let delete = || Command::new("DELETE").argument(mailbox);
        match self.run(delete()).await {
            // Cyrus protects a mailbox for as long as it has a special use (RFC 6154 §4).
            Err(ClientError::Refused { text, .. }) if text == "SPECIAL-USE flag conflict" => {
                let command = Command::new("SETMETADATA").argument(mailbox);
                self.run(command.raw(" (/private/specialuse NIL)")).await?;
                self.run(delete()).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// Subscribes to a mailbox.
    pub async fn subscribe(&mut self, mailbox: &[u8]) -> Result<()> {
        let command = Command::new("SUBSCRIBE").argument(mailbox);
        self.run(command).await.map(drop)
    }

    /// Unsubscribes from a mailbox.
    pub async fn unsubscribe(&mut self, mailbox: &[u8]) -> Result<()> {
        let command = Command::new("UNSUBSCRIBE").argument(mailbox);
        self.run(command).await.map(drop)
    }

    /// Replaces an identifier's rights (RFC 4314 §3.1). Empty rights remove its entry.
    pub async fn set_acl(&mut self, mailbox: &[u8], identifier: &str, rights: &str) -> Result<()> {
        let verb = if rights.is_empty() { "DELETEACL" } else { "SETACL" };
        let mut command = Command::new(verb).argument(mailbox).argument(identifier.as_bytes());
        if !rights.is_empty() {
            command = command.argument(rights.as_bytes());
        }
        self.run(command).await.map(drop)
    }

    /// Appends a message. Returns its UID if the server reports it (RFC 4315 §3).
    pub async fn append(
        &mut self,
        mailbox: &[u8],
        message: NewMessage<'_>,
    ) -> Result<Option<(UidValidity, Uid)>> {
        self.append_all(mailbox, &[message]).await?.remove(0)
    }

    /// Appends messages in their order, with pipelined commands. Each succeeds or fails
    /// independently. The outer error is a connection failure, after which any of the messages may
    /// have been stored.
    pub async fn append_all(
        &mut self,
        mailbox: &[u8],
        messages: &[NewMessage<'_>],
    ) -> Result<Vec<Result<Option<(UidValidity, Uid)>>>> {
        let (mut commands, mut results) = (Vec::new(), Vec::new());
        for message in messages {
            let command = append_command(mailbox, message);
            results.push(command.map(|command| commands.push(command)).map(|()| None));
        }
        let replies = self.run_all(commands).await?;
        let sent = results.iter_mut().filter(|result| result.is_ok());
        for (result, completion) in sent.zip(replies.completions) {
            *result = completion.into_result().map(|code| match code {
                Some(Code::AppendUid(uid_validity, uid)) => Some((uid_validity, uid)),
                _ => None,
            });
        }
        Ok(results)
    }

    /// Changes the flags of messages in the selected mailbox.
    pub async fn store(&mut self, uids: &UidSet, mode: StoreMode, flags: &[String]) -> Result<()> {
        let suffix = format!(" {}FLAGS.SILENT {}", sign(mode), flag_list(flags)?);
        let command = |set: &str| Command::new("UID STORE ").raw(set).raw(&suffix);
        self.run_on_set(uids, command).await.map(drop)
    }

    /// Copies messages of the selected mailbox. Returns the new UIDs if the server reports them.
    pub async fn copy(&mut self, uids: &UidSet, to: &[u8]) -> Result<Option<CopyUid>> {
        let command = |set: &str| Command::new("UID COPY ").raw(set).argument(to);
        let codes = self.run_on_set(uids, command).await?;
        let pieces = codes.into_iter().filter_map(|code| match code {
            Code::CopyUid(piece) => Some(piece),
            _ => None,
        });
        Ok(pieces.reduce(|all, piece| CopyUid {
            uid_validity: piece.uid_validity,
            source: all.source.union(&piece.source),
            destination: all.destination.union(&piece.destination),
        }))
    }

    /// Removes these messages from the selected mailbox: sets `\Deleted`, and sends UID EXPUNGE.
    /// Refused without UIDPLUS, because EXPUNGE would remove other messages too (RFC 4315 §2.1).
    pub async fn expunge(&mut self, uids: &UidSet) -> Result<()> {
        if !self.has_capability("UIDPLUS") && !self.has_capability("IMAP4rev2") {
            let text = "cannot expunge individual messages: the server lacks UIDPLUS";
            return Err(ClientError::invalid(text));
        }
        let deleted = ["\\Deleted".to_owned()];
        self.store(uids, StoreMode::Add, &deleted).await?;
        let command = |set: &str| Command::new("UID EXPUNGE ").raw(set);
        self.run_on_set(uids, command).await.map(drop)
    }

    /// Runs a command for each piece of a set, up to the first failure. Returns their codes.
    async fn run_on_set<'a>(
        &mut self,
        uids: &UidSet,
        command: impl Fn(&str) -> Command<'a>,
    ) -> Result<Vec<Code>> {
        let mut codes = Vec::new();
        for set in uid_set_pieces(uids, false) {
            codes.extend(self.run(command(&set)).await?.1);
        }
        Ok(codes)
    }
}

fn append_command<'a>(mailbox: &'a [u8], message: &NewMessage<'a>) -> Result<Command<'a>> {
    let mut command = Command::new("APPEND").argument(mailbox);
    if !message.flags.is_empty() {
        command = command.raw(" ").raw(&flag_list(message.flags)?);
    }
    if let Some(date) = message.date {
        command = command.raw(&format!(" \"{}\"", date_time(date)));
    }
    Ok(command.raw(" ").literal(message.body))
}

fn sign(mode: StoreMode) -> &'static str {
    match mode {
        StoreMode::Replace => "",
        StoreMode::Add => "+",
        StoreMode::Remove => "-",
    }
}
