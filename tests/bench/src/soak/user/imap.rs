//! A desktop client with two long-lived sessions: one works, and one is in IDLE.

use std::io;

use mailrook_tests::client::{Imap, fetches, wire_error};
use mailrook_tests::cluster::PORTS;
use mailrook_tests::corpus::Message;
use rand::RngExt;

use super::{INBOX, User, search_word};
use crate::soak::tier::Read;

const FOLDER: &str = "Work";
/// Messages in one APPEND of the initial mail.
const BATCH: usize = 20;

/// A message in the selected mailbox.
pub(super) struct Fetched {
    mailbox: &'static str,
    uid: u32,
    message: Message,
}

impl User<'_> {
    pub(super) fn create_folder(&mut self) -> io::Result<()> {
        self.imap()?.ok(&format!("CREATE {FOLDER}")).map(drop)
    }

    pub(super) fn append_batch(&mut self) -> io::Result<()> {
        self.append(BATCH)
    }

    pub(super) fn append_and_await_push(&mut self) -> io::Result<()> {
        let (mut idler, command) = match self.idler.take() {
            Some((mut idler, tag)) => {
                idler.idle_done(&tag)?;
                (idler, "NOOP")
            }
            None => (self.login()?, "SELECT INBOX"),
        };
        // This reports all earlier mail, so the next EXISTS is the new message's.
        idler.ok(command)?;
        let tag = idler.idle()?;
        self.append(1)?;
        while !idler.response()?.ends_with(b" EXISTS") {}
        self.idler = Some((idler, tag));
        Ok(())
    }

    /// Selects a mailbox, and reads a random message. Returns it if the user may change it.
    pub(super) fn fetch(&mut self) -> io::Result<Option<Fetched>> {
        let mailbox = if self.random.random_ratio(1, 8) { FOLDER } else { INBOX };
        let selected = self.imap()?.ok(&format!("SELECT {mailbox}"))?;
        let Some(count @ 1..) = selected.exists() else {
            return Ok(None);
        };
        let number = self.random.random_range(1..=count);
        let read = Read::begin(self.run, || {
            let command = format!("FETCH {number} BODY.PEEK[HEADER.FIELDS (CONTENT-TYPE)]");
            Ok(self.imap()?.ok(&command)?.lines().concat())
        })?;
        let outcome = self.imap()?.ok(&format!("FETCH {number} (UID ENVELOPE BODY.PEEK[])"));
        let Some(reply) = read.finish(outcome)? else {
            self.session = None;
            return Ok(None);
        };
        let (uid, bytes) = fetches(&reply)?
            .iter()
            .find_map(|fetch| Some((fetch.uid()?, fetch.get("BODY[]")?.bytes().to_vec())))
            .ok_or_else(|| wire_error(format!("no body for {number} in {mailbox}")))?;
        let message = self.check_read(mailbox, bytes);
        Ok(message.map(|message| Fetched { mailbox, uid, message }))
    }

    pub(super) fn flag(&mut self) -> io::Result<()> {
        let Some(fetched) = self.fetch()? else {
            return Ok(());
        };
        let flag = if self.random.random_ratio(1, 4) { "\\Flagged" } else { "\\Seen" };
        self.set_flag(&fetched, flag)
    }

    pub(super) fn file(&mut self) -> io::Result<()> {
        let Some(Fetched { mailbox, uid, message }) = self.fetch()? else {
            return Ok(());
        };
        let to = if mailbox == INBOX { FOLDER } else { INBOX };
        self.ledger.moving(&message.id, Some(to.to_owned()));
        self.imap()?.ok(&format!("UID MOVE {uid} {to}"))?;
        self.ledger.moved(&message.id, Some(to.to_owned()));
        Ok(())
    }

    pub(super) fn expunge(&mut self) -> io::Result<()> {
        let Some(fetched) = self.fetch()? else {
            return Ok(());
        };
        self.set_flag(&fetched, "\\Deleted")?;
        self.ledger.moving(&fetched.message.id, None);
        self.imap()?.ok(&format!("UID EXPUNGE {}", fetched.uid))?;
        self.acknowledge_deletion(&fetched.message);
        Ok(())
    }

    pub(super) fn search(&mut self) -> io::Result<()> {
        let Some(Fetched { uid, message, .. }) = self.fetch()? else {
            return Ok(());
        };
        let command = format!("UID SEARCH TEXT \"{}\"", search_word(&message));
        if !self.imap()?.ok(&command)?.search().contains(&uid) {
            self.ledger.note(format!("{command} missed message {}", message.id));
        }
        Ok(())
    }

    fn append(&mut self, count: usize) -> io::Result<()> {
        let messages = self.incoming(count);
        let literals: Vec<_> = messages.iter().map(|it| ("", it.bytes.as_slice())).collect();
        self.imap()?.append_many(INBOX, &literals)?;
        for message in &messages {
            self.acknowledge(message);
        }
        Ok(())
    }

    fn set_flag(&mut self, fetched: &Fetched, flag: &str) -> io::Result<()> {
        let (id, uid) = (&fetched.message.id, fetched.uid);
        self.ledger.flagging(id, vec![flag.to_owned()]);
        self.imap()?.ok(&format!("UID STORE {uid} FLAGS ({flag})"))?;
        self.ledger.flagged(id, vec![flag.to_owned()], None);
        Ok(())
    }

    fn imap(&mut self) -> io::Result<&mut Imap> {
        let session = self.session.take().map_or_else(|| self.login(), Ok)?;
        Ok(self.session.insert(session))
    }

    fn login(&self) -> io::Result<Imap> {
        Imap::login(PORTS.imap, &self.account.user, &self.account.password)
    }
}
