//! IMAP client.

use std::time::Duration;

use mailrook_mailbox::MessageIndexEntry;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    time::{sleep, timeout},
};

use crate::survival::{
    actions::{Command, Effect},
    failure::Failure,
    front::{AGAIN_AFTER, FrontEnd, PASSWORD, USER},
    view::{Known, View},
};

/// Maximum silence of a server in virtual time, far more than its own deadlines for the store.
const PATIENCE: Duration = Duration::from_secs(600);
/// Attempts after which a command counts as never answered.
const TRIES_MAX: usize = 40;
/// Time within which a polling client must know all changes.
const NEWS_WITHIN: Duration = Duration::from_secs(120);
/// Interval between polls.
const NEWS_EVERY: Duration = Duration::from_millis(200);

/// Logged-in client.
pub struct Session {
    stream: DuplexStream,
    read: Vec<u8>,
    tags: u32,
    idle: Option<String>,
    pub view: View,
    pub selected: Option<String>,
    pub qresync: bool,
    /// Mailbox, UIDVALIDITY and HIGHESTMODSEQ of the last SELECT, for resynchronisation.
    pub synced_at: Option<(String, u64, u64)>,
}

/// Result of a command.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// Responses; the last one is without its tag.
    pub lines: Vec<Vec<u8>>,
    /// True if the command was repeated.
    pub again: bool,
}

impl Exchange {
    /// Final status of the command.
    pub fn end(&self) -> String {
        let last = self.lines.last().map(|line| String::from_utf8_lossy(line));
        last.unwrap_or_default().into_owned()
    }
}

impl Session {
    /// Connects and logs in.
    pub async fn open(front: &FrontEnd) -> Result<Session, Failure> {
        let mut session = Session {
            stream: front.connect(false),
            read: Vec::new(),
            tags: 0,
            idle: None,
            view: View::default(),
            selected: None,
            qresync: false,
            synced_at: None,
        };
        session.line().await?;
        let login = Command::reads(format!("LOGIN {USER} {PASSWORD}"));
        let answered = session.carry_out(&login).await?;
        match answered.end().starts_with("OK") {
            true => Ok(session),
            false => Err(Failure::Safety(answered.end())),
        }
    }

    /// True during IDLE.
    pub fn is_idle(&self) -> bool {
        self.idle.is_some()
    }

    /// Sends a command, and repeats it after temporary failures.
    pub async fn carry_out(&mut self, command: &Command) -> Result<Exchange, Failure> {
        for attempt in 0..TRIES_MAX {
            if matches!(command.effect, Effect::Selects { .. }) {
                self.view = View::default();
            }
            let lines = self.once(command).await?;
            let exchange = Exchange { lines, again: attempt > 0 };
            if !exchange.end().starts_with("NO [UNAVAILABLE]") {
                self.note(command, &exchange);
                return Ok(exchange);
            }
            sleep(AGAIN_AFTER).await;
        }
        Err(Failure::Liveness(format!("never answered: {command:?}")))
    }

    async fn once(&mut self, command: &Command) -> Result<Vec<Vec<u8>>, Failure> {
        self.tags += 1;
        let tag = format!("t{}", self.tags);
        self.send(format!("{tag} ").as_bytes()).await;
        let mut lines = Vec::new();
        for (at, part) in command.parts.iter().enumerate() {
            if at > 0 && !self.until_asked_for(&tag, &mut lines).await? {
                return Ok(lines);
            }
            self.send(part).await;
        }
        self.send(b"\r\n").await;
        self.until_tagged(&tag, &mut lines).await?;
        Ok(lines)
    }

    /// Waits for a continuation request. Returns false if the server has ended the command instead.
    async fn until_asked_for(
        &mut self,
        tag: &str,
        lines: &mut Vec<Vec<u8>>,
    ) -> Result<bool, Failure> {
        loop {
            let line = self.line().await?;
            let is_continuation = line.starts_with(b"+");
            if self.take(tag, line, lines)? {
                return Ok(false);
            }
            if is_continuation {
                return Ok(true);
            }
        }
    }

    async fn until_tagged(&mut self, tag: &str, lines: &mut Vec<Vec<u8>>) -> Result<(), Failure> {
        loop {
            let line = self.line().await?;
            if self.take(tag, line, lines)? {
                return Ok(());
            }
        }
    }

    /// Takes one line of the answer. Returns true if it ends the command.
    fn take(
        &mut self,
        tag: &str,
        line: Vec<u8>,
        lines: &mut Vec<Vec<u8>>,
    ) -> Result<bool, Failure> {
        if let Some(end) = line.strip_prefix(format!("{tag} ").as_bytes()) {
            lines.push(end.to_vec());
            return Ok(true);
        }
        if line.starts_with(b"* BYE") {
            return Err(Failure::Safety(String::from_utf8_lossy(&line).into_owned()));
        }
        self.view.hear(&line)?;
        // Heartbeat during IDLE.
        if line != b"* OK still here" {
            lines.push(without_tag(line, tag));
        }
        Ok(false)
    }

    fn note(&mut self, command: &Command, exchange: &Exchange) {
        if !exchange.end().starts_with("OK") {
            if matches!(command.effect, Effect::Selects { .. }) {
                self.selected = None;
            }
            return;
        }
        match &command.effect {
            Effect::Reads | Effect::Changes => {}
            Effect::ChangesSilently => self.view.forget_flags(),
            Effect::Selects { mailbox, .. } => {
                self.selected = Some(mailbox.clone());
                let number = |name: &str| {
                    let lines = exchange.lines.iter();
                    let texts = lines.map(|line| String::from_utf8_lossy(line).into_owned());
                    let mut of = texts.filter_map(|text| {
                        let rest = text.split_once(name)?.1;
                        rest.split(']').next()?.trim().parse::<u64>().ok()
                    });
                    of.next().unwrap_or(0)
                };
                let (validity, modseq) = (number("[UIDVALIDITY"), number("[HIGHESTMODSEQ"));
                self.synced_at = Some((mailbox.clone(), validity, modseq));
            }
            Effect::Unselects => self.selected = None,
            Effect::EnablesQresync => self.qresync = true,
        }
        if self.selected.is_none() {
            self.view = View::default();
        }
    }

    pub async fn idle_begin(&mut self) -> Result<Exchange, Failure> {
        self.tags += 1;
        let tag = format!("t{}", self.tags);
        self.send(format!("{tag} IDLE\r\n").as_bytes()).await;
        let mut lines = Vec::new();
        for attempt in 0..TRIES_MAX {
            if self.until_asked_for(&tag, &mut lines).await? {
                self.idle = Some(tag);
                let again = attempt > 0;
                return Ok(Exchange { lines, again });
            }
            sleep(AGAIN_AFTER).await;
            self.send(format!("{tag} IDLE\r\n").as_bytes()).await;
        }
        Err(Failure::Liveness("never idles".to_owned()))
    }

    pub async fn idle_end(&mut self) -> Result<Exchange, Failure> {
        let tag = self.idle.take().ok_or_else(|| Failure::Safety("it does not idle".to_owned()))?;
        self.send(b"DONE\r\n").await;
        let mut lines = Vec::new();
        self.until_tagged(&tag, &mut lines).await?;
        let again = false;
        Ok(Exchange { lines, again })
    }

    /// Polls until the client knows the true state of its mailbox.
    pub async fn sync(&mut self, front: &FrontEnd) -> Result<(), Failure> {
        let Some(mailbox) = self.selected.clone() else {
            return Ok(());
        };
        let begun = tokio::time::Instant::now();
        loop {
            self.carry_out(&Command::reads("NOOP")).await?;
            if self.view.is_incomplete() {
                let all = Command::reads("UID FETCH 1:* (UID FLAGS)");
                self.carry_out(&all).await?;
            }
            let truth = truth(front, &mailbox);
            if self.view.messages == truth {
                return Ok(());
            }
            if begun.elapsed() > NEWS_WITHIN {
                let known = &self.view.messages;
                return Err(Failure::Safety(format!(
                    "{mailbox} is {truth:?}, and the client knows {known:?}"
                )));
            }
            sleep(NEWS_EVERY).await;
        }
    }

    async fn send(&mut self, bytes: &[u8]) {
        // The next read notices the end of a session.
        let _ = self.stream.write_all(bytes).await;
    }

    /// Reads a response with its literals.
    async fn line(&mut self) -> Result<Vec<u8>, Failure> {
        let mut line: Vec<u8> = Vec::new();
        loop {
            let from = line.len();
            line.extend(self.up_to_line_end().await?);
            let Some(len) = announced(&line[from..]) else {
                line.truncate(line.len() - 2);
                return Ok(line);
            };
            while self.read.len() < len {
                self.fill().await?;
            }
            line.extend(self.read.drain(..len));
        }
    }

    async fn up_to_line_end(&mut self) -> Result<Vec<u8>, Failure> {
        loop {
            if let Some(end) = self.read.windows(2).position(|two| two == b"\r\n") {
                return Ok(self.read.drain(..end + 2).collect());
            }
            self.fill().await?;
        }
    }

    async fn fill(&mut self) -> Result<(), Failure> {
        match timeout(PATIENCE, self.stream.read_buf(&mut self.read)).await {
            Ok(Ok(1..)) => Ok(()),
            Ok(_) => Err(Failure::Safety("the server has closed the connection".to_owned())),
            Err(_) => Err(Failure::Liveness("the server says nothing".to_owned())),
        }
    }
}

/// Removes the tag from an ESEARCH response (RFC 9051 §7.3.4), as a repeated command has another one.
fn without_tag(line: Vec<u8>, tag: &str) -> Vec<u8> {
    if !line.starts_with(b"* ESEARCH") {
        return line;
    }
    let text = String::from_utf8_lossy(&line);
    text.replace(&format!("(TAG \"{tag}\")"), "(TAG)").into_bytes()
}

/// Length of the literal that a line announces at its end.
fn announced(line: &[u8]) -> Option<usize> {
    let line = line.strip_suffix(b"}\r\n")?;
    let open = line.iter().rposition(|byte| *byte == b'{')?;
    std::str::from_utf8(&line[open + 1..]).ok()?.parse().ok()
}

fn truth(front: &FrontEnd, mailbox: &str) -> Vec<Known> {
    let mail = front.cluster.mail(front.account);
    let found = mail.iter().find(|(info, _)| info.name.as_str() == mailbox);
    let entries = found.map_or(&[][..], |(_, entries)| entries);
    let known = |entry: &MessageIndexEntry| {
        let keywords = entry.flags.keywords.iter();
        let keywords = keywords.map(|keyword| keyword.as_str().to_owned());
        let names = entry.flags.system.names().map(str::to_owned);
        let mut flags: Vec<String> = names.chain(keywords).collect();
        flags.sort();
        Known { uid: Some(entry.uid.get()), flags: Some(flags) }
    };
    entries.iter().map(known).collect()
}
