//! A user who receives, appends, flags, moves and deletes mail through Mailrook's ports, and keeps a
//! ledger of what was acknowledged.
//!
//! A command without an answer leaves its message in doubt. The ledger then allows the states
//! before and after it, and the user never touches that message again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, quoted};
use mailrook_tests::harness::{Account, Ports};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Folder {
    Inbox,
    Work,
}

/// The copies of a message, each with its folder and whether it is flagged.
type State = Vec<(Folder, bool)>;

/// One message as a server lists it.
struct Listed {
    id: u32,
    uid: u32,
    is_flagged: bool,
    text: Vec<u8>,
}

/// A session, with the server's name for the folder "Work".
struct Session {
    imap: Imap,
    work: String,
    has_move: bool,
}

pub struct User {
    account: Account,
    random: StdRng,
    session: Option<Session>,
    /// Possible states of each message.
    ledger: BTreeMap<u32, Vec<State>>,
    /// Messages that came by LMTP, with the number of kills before they were sent.
    delivered: BTreeMap<u32, u32>,
    /// Message that each UID has named, by folder name and UIDVALIDITY.
    uids: BTreeMap<(String, u32, u32), u32>,
    /// Contradictions of the ledger.
    pub violations: Vec<String>,
}

impl Session {
    fn new(mut imap: Imap) -> io::Result<Session> {
        imap.plain_appends = true;
        let work = imap.list()?.into_iter().find(|name| name == "Work" || name == "INBOX.Work");
        let capabilities = imap.ok("CAPABILITY")?.lines().concat();
        Ok(Session {
            work: work.ok_or_else(|| io::Error::other("the folder Work is missing"))?,
            has_move: capabilities.split(' ').any(|word| word == "MOVE"),
            imap,
        })
    }

    fn name(&self, folder: Folder) -> String {
        quoted(match folder {
            Folder::Inbox => "INBOX",
            Folder::Work => &self.work,
        })
    }

    fn delete(&mut self, uid: u32) -> io::Result<()> {
        self.imap.ok(&format!("UID STORE {uid} +FLAGS (\\Deleted)"))?;
        self.imap.ok(&format!("UID EXPUNGE {uid}")).map(drop)
    }

    fn move_to(&mut self, uid: u32, to: Folder) -> io::Result<()> {
        let to = self.name(to);
        if self.has_move {
            return self.imap.ok(&format!("UID MOVE {uid} {to}")).map(drop);
        }
        self.imap.ok(&format!("UID COPY {uid} {to}"))?;
        self.delete(uid)
    }
}

impl User {
    /// Creates the folder `work` and `messages` messages in a session at the old server.
    pub fn new(account: Account, seed: u64, mut imap: Imap, work: &str, messages: u32) -> User {
        imap.ok(&format!("CREATE {work}")).unwrap();
        let mut session = Session::new(imap).unwrap();
        let mut user = User {
            account,
            random: StdRng::seed_from_u64(seed),
            session: None,
            ledger: BTreeMap::new(),
            delivered: BTreeMap::new(),
            uids: BTreeMap::new(),
            violations: Vec::new(),
        };
        for _ in 0..messages {
            user.append(&mut session).unwrap();
        }
        user
    }

    /// Appends a message at the old server, behind Mailrook's back.
    pub fn add_straggler(&mut self, imap: Imap) {
        self.append(&mut Session::new(imap).unwrap()).unwrap();
    }

    /// Does one thing. `kills` is the number of kills that have ended.
    pub fn act(&mut self, ports: Ports, takes_mail: bool, kills: u32) -> io::Result<()> {
        let choice = self.random.random_range(0..10);
        if choice == 0 && takes_mail {
            return self.deliver(ports, kills);
        }
        let mut session = match self.session.take() {
            Some(session) => session,
            None => self.log_in(ports.imap)?,
        };
        match choice {
            0..=2 => self.append(&mut session)?,
            _ => self.change(&mut session, choice)?,
        }
        self.session = Some(session);
        Ok(())
    }

    fn log_in(&self, port: u16) -> io::Result<Session> {
        Session::new(Imap::login(port, &self.account.user, &self.account.password)?)
    }

    fn folder(&mut self) -> Folder {
        [Folder::Inbox, Folder::Work][self.random.random_range(0..2)]
    }

    /// Adds a message to the ledger, in doubt.
    fn compose(&mut self, folder: Folder) -> (u32, Vec<u8>) {
        let id = u32::try_from(self.ledger.len()).unwrap();
        self.ledger.insert(id, vec![vec![(folder, false)], vec![]]);
        (id, text(&self.account, id).into_bytes())
    }

    fn confirm(&mut self, id: u32) {
        self.ledger.get_mut(&id).unwrap().truncate(1);
    }

    fn deliver(&mut self, ports: Ports, kills: u32) -> io::Result<()> {
        let mut lmtp = Smtp::connect_lmtp(ports.lmtp)?;
        let (id, message) = self.compose(Folder::Inbox);
        self.delivered.insert(id, kills);
        let to = [self.account.user.as_str()];
        let mut replies = lmtp.lmtp_stuffed("peer@example.net", &to, &dot_stuffed(&message))?;
        replies.remove(0).expect(250)?;
        self.confirm(id);
        lmtp.quit()
    }

    fn append(&mut self, session: &mut Session) -> io::Result<()> {
        let folder = self.folder();
        let (id, message) = self.compose(folder);
        session.imap.append(&session.name(folder), "", &message)?;
        self.confirm(id);
        Ok(())
    }

    fn change(&mut self, session: &mut Session, choice: u32) -> io::Result<()> {
        let folder = self.folder();
        let listed = self.list(session, folder, "HEADER")?;
        let is_certain = |message: &&Listed| {
            !self.delivered.contains_key(&message.id)
                && self.ledger[&message.id] == [vec![(folder, message.is_flagged)]]
        };
        let Some(message) = listed.iter().filter(is_certain).choose(&mut self.random) else {
            return Ok(());
        };
        let (uid, before) = (message.uid, (folder, message.is_flagged));
        let states = self.ledger.get_mut(&message.id).unwrap();
        match choice {
            3..=5 => {
                states.insert(0, vec![(folder, !message.is_flagged)]);
                let sign = if message.is_flagged { '-' } else { '+' };
                let command = format!("UID STORE {uid} {sign}FLAGS (\\Flagged)");
                session.imap.ok(&command)?;
            }
            6..=7 => {
                let to = [Folder::Work, Folder::Inbox][folder as usize];
                let after = (to, message.is_flagged);
                states.insert(0, vec![after]);
                // An old server copies first, and then expunges.
                states.push(vec![before.min(after), before.max(after)]);
                session.move_to(uid, to)?;
            }
            _ => {
                states.insert(0, Vec::new());
                session.delete(uid)?;
            }
        }
        self.confirm(message.id);
        Ok(())
    }

    /// Selects a folder, and checks that no UID has changed its meaning.
    fn list(
        &mut self,
        session: &mut Session,
        folder: Folder,
        section: &str,
    ) -> io::Result<Vec<Listed>> {
        let name = session.name(folder);
        let selected = session.imap.ok(&format!("SELECT {name}"))?;
        let validity = selected.code("UIDVALIDITY").unwrap()[0].parse().unwrap();
        if selected.exists() == Some(0) {
            return Ok(Vec::new());
        }
        let items = format!("UID FLAGS BODY.PEEK[{section}]");
        let mut listed = Vec::new();
        for fetch in session.imap.uid_fetch("1:*", &items)? {
            let Some(body) = fetch.get(&format!("BODY[{section}]")) else {
                continue;
            };
            let header = body.text();
            let subject = header.lines().find_map(|it| it.strip_prefix("Subject: "));
            let (id, uid) = (subject.unwrap().parse().unwrap(), fetch.uid().unwrap());
            let known = *self.uids.entry((name.clone(), validity, uid)).or_insert(id);
            if known != id {
                let why = format!("UID {uid} in {name} named message {known}, and now {id}");
                self.violations.push(why);
            }
            listed.push(Listed {
                id,
                uid,
                is_flagged: fetch.flags().unwrap().iter().any(|it| it == "\\Flagged"),
                text: body.bytes().to_vec(),
            });
        }
        Ok(listed)
    }

    /// Compares the account with the ledger, and returns the differences.
    pub fn compare(&mut self, port: u16, kills: u32) -> io::Result<Vec<String>> {
        let mut session = self.log_in(port)?;
        let mut found: BTreeMap<u32, (State, BTreeSet<Vec<u8>>)> = BTreeMap::new();
        let mut differences = Vec::new();
        for folder in [Folder::Inbox, Folder::Work] {
            for message in self.list(&mut session, folder, "")? {
                if !(message.text).ends_with(text(&self.account, message.id).as_bytes()) {
                    differences.push(format!("message {} has changed", message.id));
                }
                let (state, texts) = found.entry(message.id).or_default();
                state.push((folder, message.is_flagged));
                texts.insert(message.text);
            }
        }
        for (id, allowed) in &self.ledger {
            let (mut state, texts) = found.remove(id).unwrap_or_default();
            // Delivery to another server is at least once. A repeated one has other trace fields,
            // which tells it from a message that the migration has doubled.
            let may_repeat = self.delivered.get(id).is_some_and(|before| *before < kills);
            if may_repeat && texts.len() == state.len() {
                state.dedup();
            }
            if !allowed.contains(&state) {
                differences.push(format!("message {id} is {state:?}, not one of {allowed:?}"));
            }
        }
        let user = &self.account.user;
        let all = differences.iter().chain(&self.violations);
        Ok(all.map(|why| format!("{user}: {why}")).collect())
    }

    /// Number of UIDVALIDITY values that the user has seen for INBOX.
    pub fn inbox_validities(&self) -> usize {
        let inbox = self.uids.keys().filter(|(name, ..)| name == "\"INBOX\"");
        let validities: BTreeSet<_> = inbox.map(|(_, validity, _)| validity).collect();
        validities.len()
    }
}

fn text(account: &Account, id: u32) -> String {
    let (user, lines) = (&account.user, "One line of the text.\r\n".repeat(40));
    format!(
        "Date: Mon, 7 Feb 1994 21:52:25 -0800\r\nFrom: peer@example.net\r\nTo: {user}\r\n\
         Subject: {id}\r\nMessage-ID: <{id}.{user}>\r\n\r\n{lines}"
    )
}
