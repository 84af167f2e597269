//! Burst of messages from several senders, which continue at another node when theirs fails.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use super::{PORTS, Space, is_excused};
use crate::client::{Imap, Smtp, dot_stuffed, set_patience, wire_error};

/// Number from which on no message is sent once a burst was stopped.
const STOPPED: usize = usize::MAX / 2;

/// Messages of a burst, with their progress.
pub struct Burst {
    recipient: String,
    messages: AtomicUsize,
    pause: Duration,
    patience: Duration,
    name: String,
    next: AtomicUsize,
    acknowledged: AtomicUsize,
    again: AtomicUsize,
}

impl Burst {
    /// Makes a burst of this many messages to one recipient.
    pub fn new(recipient: &str, messages: usize) -> Self {
        Self {
            recipient: recipient.to_owned(),
            messages: AtomicUsize::new(messages),
            pause: Duration::ZERO,
            patience: Duration::from_secs(15),
            name: format!("{:08x}", rand::random::<u32>()),
            next: AtomicUsize::new(0),
            acknowledged: AtomicUsize::new(0),
            again: AtomicUsize::new(0),
        }
    }

    /// Makes a burst that lasts until it is stopped. Each sender pauses between two messages, and
    /// sends one again that is not answered in time.
    pub fn endless(recipient: &str, pause: Duration, patience: Duration) -> Self {
        let burst = Self::new(recipient, STOPPED);
        Self { pause, patience, ..burst }
    }

    /// Has the senders end with the message that they are at.
    pub fn stop(&self) {
        let begun = self.next.swap(STOPPED, Ordering::SeqCst);
        self.messages.fetch_min(begun, Ordering::SeqCst);
    }

    /// Number of acknowledged messages.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Number of messages that were sent more than once.
    pub fn sent_again(&self) -> usize {
        self.again.load(Ordering::SeqCst)
    }

    /// Sends messages until none is left; each sender calls this in its own thread.
    pub fn send(&self, sender: usize, spaces: &[Arc<Space>]) {
        set_patience(self.patience);
        let (mut at, mut session) = (sender, None);
        loop {
            let number = self.next.fetch_add(1, Ordering::SeqCst);
            if number >= self.messages.load(Ordering::SeqCst) {
                return;
            }
            let id = format!("{}-{number}", self.name);
            let message =
                format!("Subject: {id}\r\nMessage-ID: <{id}@client.example>\r\n\r\nburst\r\n");
            while let Err(error) = self.try_send(&message, &spaces[at % spaces.len()], &mut session)
            {
                assert!(is_excused(&error), "denied: {error}");
                self.again.fetch_add(1, Ordering::SeqCst);
                (at, session) = (at + 1, None);
                thread::sleep(Duration::from_millis(20));
            }
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
            thread::sleep(self.pause);
        }
    }

    fn try_send(&self, message: &str, space: &Space, session: &mut Option<Smtp>) -> io::Result<()> {
        let smtp = match session {
            Some(smtp) => smtp,
            None => {
                space.enter()?;
                session.insert(Smtp::connect(PORTS.smtp)?)
            }
        };
        let (to, bytes) = ([self.recipient.as_str()], dot_stuffed(message.as_bytes()));
        smtp.send_stuffed("burst@client.example", &to, &bytes).map(drop)
    }

    /// Numbers of missing and of duplicated messages.
    pub fn lost_and_doubled(&self, imap: &mut Imap) -> io::Result<(usize, usize)> {
        imap.ok("EXAMINE INBOX")?;
        let mut found: BTreeMap<String, usize> = BTreeMap::new();
        for fetch in imap.uid_fetch("1:*", "BODY.PEEK[HEADER.FIELDS (SUBJECT)]")? {
            let head = fetch.get("BODY[HEADER.FIELDS (SUBJECT)]");
            let head = head.map(|h| String::from_utf8_lossy(h.bytes()).into_owned());
            let head = head.ok_or_else(|| wire_error(format!("{fetch:?}")))?;
            *found.entry(head.trim().to_owned()).or_default() += 1;
        }
        let (mut lost, mut doubled) = (0, 0);
        for number in 0..self.messages.load(Ordering::SeqCst) {
            match found.get(&format!("Subject: {}-{number}", self.name)) {
                None => lost += 1,
                Some(1) => {}
                Some(_) => doubled += 1,
            }
        }
        Ok((lost, doubled))
    }
}
