//! Actions of the clients.

/// One action.
#[derive(Clone, Debug)]
pub enum Action {
    /// An IMAP session sends a command and reads the answer.
    Command { session: usize, command: Command },
    /// An IMAP session starts IDLE.
    IdleBegin { session: usize },
    /// An IMAP session ends IDLE.
    IdleEnd { session: usize },
    /// A message is delivered.
    Deliver { text: String },
    /// A POP3 client retrieves and removes some messages, by their positions in the list.
    Pop3 { take: Vec<usize>, remove: Vec<usize> },
}

/// IMAP command.
#[derive(Clone, Debug)]
pub struct Command {
    /// Parts of the command without tag and final line end. Each part after the first follows when the server asks for
    /// it.
    pub parts: Vec<Vec<u8>>,
    pub effect: Effect,
    /// True if the client first makes sure that it knows its mailbox's content. Changes need this, as the meaning of
    /// sequence numbers and the set of UIDs depend on it.
    pub synced: bool,
}

/// Effect of a successful command on the session's mailbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// None.
    Reads,
    /// Changes mail or mailboxes; the client is told the effect on its selected mailbox.
    Changes,
    /// The same without news of flags.
    ChangesSilently,
    /// Selects a mailbox.
    Selects { mailbox: String, qresync: bool },
    /// Closes the selected mailbox.
    Unselects,
    /// VANISHED replaces EXPUNGE from now on.
    EnablesQresync,
}

impl Command {
    pub fn reads(text: impl Into<String>) -> Command {
        Command::new(text, Effect::Reads)
    }

    pub fn changes(text: impl Into<String>) -> Command {
        Command::new(text, Effect::Changes)
    }

    pub fn new(text: impl Into<String>, effect: Effect) -> Command {
        Command { parts: vec![text.into().into_bytes()], effect, synced: true }
    }

    /// Appends a literal, sent at once or when the server asks for it.
    pub fn literal(&mut self, bytes: &[u8], synchronising: bool) {
        let head = match synchronising {
            true => format!("{{{}}}\r\n", bytes.len()),
            false => format!("{{{}+}}\r\n", bytes.len()),
        };
        if let Some(last) = self.parts.last_mut() {
            last.extend_from_slice(head.as_bytes());
            match synchronising {
                true => self.parts.push(bytes.to_vec()),
                false => last.extend_from_slice(bytes),
            }
        }
    }

    pub fn text(&mut self, text: &str) {
        if let Some(last) = self.parts.last_mut() {
            last.extend_from_slice(text.as_bytes());
        }
    }
}
