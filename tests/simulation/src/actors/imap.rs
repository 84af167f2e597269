//! IMAP clients. Each session first reads all folders, as a client with a cache does.

use std::{collections::BTreeMap, io};

use mailrook_simulated_os::now;
use mailrook_tests::client::{Fetch, Imap, quoted, set_server};

use super::{Turn, connect_tls, not_applicable};
use crate::{
    checker::{AccountId, Filing, Listing, Moment, Place, Rule},
    mail::{self, MessageId},
    world::{internet::CORRESPONDENT, site::Node},
};

/// Folders in which users file mail.
pub const FOLDERS: [&str; 3] = ["INBOX", "Sent", "Projects"];

/// Number of messages in a bulk operation: more than the store's batches and thresholds.
const BULK_MESSAGES: usize = 20;

const SUBJECT_SECTION: &str = "HEADER.FIELDS (SUBJECT)";

/// Session that has read all folders.
pub struct Session {
    imap: Imap,
    pub listing: Listing,
    /// UIDVALIDITY of each folder, and the UIDs of its messages.
    folders: BTreeMap<String, (String, BTreeMap<MessageId, u32>)>,
}

/// Session that waits for its user's next turn, with INBOX selected.
pub struct OpenSession {
    imap: Imap,
    node: Node,
    /// UIDVALIDITY of INBOX.
    validity: String,
}

impl Session {
    /// Logs in or takes the open session, reads all folders, and has the checker judge them.
    pub fn open(turn: &mut Turn) -> io::Result<Session> {
        let before = turn.world.ledger().places(turn.account, turn.moment);
        let is_resumed = turn.moment == Moment::Any && turn.chance.percent(70);
        let mut imap = match is_resumed.then(|| resume(turn)) {
            Some(Ok(open)) => open.imap,
            _ => log_in(turn)?,
        };
        let reads_bodies = match turn.moment {
            Moment::Healed => turn.world.site.running().last() == Some(&turn.node),
            Moment::Any => turn.chance.percent(10),
        };
        let section = if reads_bodies { "" } else { SUBJECT_SECTION };
        let (mut listing, mut folders) = (Listing::new(), BTreeMap::new());
        for folder in imap.list()? {
            if folder.starts_with("Other Users") || folder.starts_with("Shared") {
                read_shared(turn, &mut imap, &folder)?;
                continue;
            }
            let status = imap.ok(&format!("STATUS {} (MESSAGES)", quoted(&folder)))?;
            if status.status_item("MESSAGES") == Some(0) {
                continue;
            }
            let validity = select(&mut imap, &folder)?;
            let mut uids = BTreeMap::new();
            for Fetched { id, uid, is_flagged, text } in fetch(&mut imap, section)? {
                let mut ledger = turn.world.ledger();
                ledger.check_uid(
                    turn.account,
                    &format!("{folder};UIDVALIDITY={validity}"),
                    uid,
                    id,
                );
                if reads_bodies && !text.ends_with(&mail::content(id)) {
                    ledger
                        .violate(Rule::MailIsUnchanged, format!("the content of {id} has changed"));
                }
                let original = ledger.original_folder(turn.account, &folder);
                listing.entry(id).or_default().push((original, is_flagged));
                uids.insert(id, uid);
            }
            folders.insert(folder, (validity, uids));
        }
        let source = format!("IMAP at {}", turn.node.name());
        turn.world.ledger().check_listing((turn.account, &source), &before, &listing, turn.moment);
        Ok(Session { imap, listing, folders })
    }

    /// Keeps the session for the user's next turn.
    pub fn leave_open(mut self, turn: &Turn) {
        if let Ok(validity) = select(&mut self.imap, "INBOX") {
            let open = OpenSession { imap: self.imap, node: turn.node, validity };
            let _closed = turn.world.sessions.lock().insert(turn.account, open);
        }
    }

    /// Selects a folder, and returns some of its messages with their UID set.
    fn choose(&mut self, turn: &mut Turn) -> io::Result<(Vec<(MessageId, Filing)>, String)> {
        let folder = turn.chance.pick(&Vec::from_iter(self.folders.keys())).copied();
        let folder = folder.ok_or_else(not_applicable)?;
        let (validity, uids) = &self.folders[folder];
        let mut chosen = Vec::from_iter(uids.keys().filter_map(|&id| {
            match turn.world.ledger().certain_place(id)? {
                Place::Folder(filing) if filing.folder == folder => Some((id, filing)),
                _ => None,
            }
        }));
        let count = if turn.chance.percent(30) { BULK_MESSAGES } else { 1 };
        while chosen.len() > count {
            chosen.remove(turn.chance.index(chosen.len()));
        }
        if chosen.is_empty() || select(&mut self.imap, folder)? != *validity {
            return Err(not_applicable());
        }
        let set = Vec::from_iter(chosen.iter().map(|(id, _)| uids[id].to_string())).join(",");
        Ok((chosen, set))
    }
}

fn log_in(turn: &Turn) -> io::Result<Imap> {
    let mut imap = Imap::over(connect_tls(993)?)?;
    let reply = imap.command(&format!("LOGIN {} {}", turn.address(), quoted(&turn.password())))?;
    turn.logged_in(reply.is_ok().then_some(()).ok_or_else(|| io::Error::other(reply.text())))?;
    Ok(imap)
}

/// Takes the open session, and has the checker judge the UIDs of its selected folder.
fn resume(turn: &mut Turn) -> io::Result<OpenSession> {
    let open = turn.world.sessions.lock().remove(&turn.account);
    let mut open = open.ok_or_else(not_applicable)?;
    let (began, before) = (now(), turn.world.ledger().places(turn.account, Moment::Any));
    open.imap.ok("NOOP")?;
    let seen = check_uids(turn, &mut open.imap, turn.account, &open.validity)?;
    let mut ledger = turn.world.ledger();
    if !seen.is_empty() {
        ledger.check_login(turn.account, began, turn.moment);
    }
    for (id, earlier) in before.into_iter().filter(|(id, _)| !seen.contains(id)) {
        let possible = [earlier, ledger.possible_places(id, Moment::Any)].concat();
        if possible.iter().all(|it| matches!(it.0, Place::Folder(Filing { folder: "INBOX", .. })))
            && ledger.certain_place(id).is_some()
            && !ledger.accounts[turn.account].was_shared
        {
            let description = format!("an open session at {} misses {id}", open.node.name());
            // Kept mail that is missing may never have been restored.
            let rule = match ledger.messages[id.0].rule_of_presence() {
                Rule::MailIsStored => Rule::UidsAscend,
                rule => rule,
            };
            ledger.violate(rule, description);
        }
    }
    turn.node = open.node;
    set_server(turn.node.address());
    Ok(open)
}

/// Has the checker judge the UIDs of the selected INBOX of `owner`, and returns its messages.
fn check_uids(
    turn: &Turn,
    imap: &mut Imap,
    owner: AccountId,
    validity: &str,
) -> io::Result<Vec<MessageId>> {
    let messages = fetch(imap, SUBJECT_SECTION)?;
    for Fetched { id, uid, .. } in &messages {
        turn.world.ledger().check_uid(owner, &format!("INBOX;UIDVALIDITY={validity}"), *uid, *id);
    }
    Ok(messages.iter().map(|it| it.id).collect())
}

/// Reads a folder of another account, unless the server refuses.
fn read_shared(turn: &Turn, imap: &mut Imap, folder: &str) -> io::Result<()> {
    let addresses = turn.world.ledger().addresses();
    let owner = addresses.iter().position(|it| folder.ends_with(&format!("/{it}/INBOX")));
    let reply = imap.command(&format!("EXAMINE {}", quoted(folder)))?;
    match (owner, reply.code("UIDVALIDITY")) {
        (Some(owner), Some(validity)) => {
            turn.world.ledger().check_shared_read((turn.account, owner), turn.began, turn.moment);
            check_uids(turn, imap, owner, &validity.concat()).map(drop)
        }
        (None, Some(_)) => {
            let description = format!("user{} reads {folder}", turn.account);
            turn.world.ledger().violate(Rule::MailIsPrivate, description);
            Ok(())
        }
        (_, None) => Ok(()),
    }
}

struct Fetched {
    id: MessageId,
    uid: u32,
    is_flagged: bool,
    text: String,
}

/// Fetches a section of the run's messages in the selected folder.
fn fetch(imap: &mut Imap, section: &str) -> io::Result<Vec<Fetched>> {
    let fetches = imap.uid_fetch("1:*", &format!("FLAGS BODY.PEEK[{section}]"))?;
    let parse = |fetch: Fetch| {
        let text = fetch.items.iter().find(|(name, _)| name.starts_with("BODY["))?.1.text();
        let is_flagged = fetch.flags().unwrap_or_default().iter().any(|it| it == "\\Flagged");
        Some(Fetched { id: mail::identify(&text)?, uid: fetch.uid()?, is_flagged, text })
    };
    Ok(fetches.into_iter().filter_map(parse).collect())
}

/// Selects a folder, and returns its UIDVALIDITY.
fn select(imap: &mut Imap, folder: &str) -> io::Result<String> {
    Ok(imap
        .ok(&format!("SELECT {}", quoted(folder)))?
        .code("UIDVALIDITY")
        .unwrap_or_default()
        .concat())
}

fn choose_folder(turn: &mut Turn, imap: &mut Imap) -> io::Result<&'static str> {
    let folder = FOLDERS[turn.chance.index(FOLDERS.len())];
    // It may exist.
    imap.command(&format!("CREATE {folder}"))?;
    Ok(folder)
}

/// Tries the open session and a login, whose success the checker judges.
pub fn try_access(turn: &mut Turn) {
    let _ = (resume(turn), log_in(turn));
}

/// Reads all folders.
pub fn read(turn: &mut Turn) -> io::Result<String> {
    let session = Session::open(turn)?;
    let description = format!("{} messages", session.listing.len());
    session.leave_open(turn);
    Ok(description)
}

/// Appends one message, or many.
pub fn append(turn: &mut Turn) -> io::Result<String> {
    let mut imap = log_in(turn)?;
    append_in(turn, &mut imap)
}

/// Like [`append`], in the open session, which stays open.
pub fn append_in_open_session(turn: &mut Turn) -> io::Result<()> {
    let mut open = resume(turn)?;
    append_in(turn, &mut open.imap)?;
    turn.world.sessions.lock().insert(turn.account, open);
    Ok(())
}

fn append_in(turn: &mut Turn, imap: &mut Imap) -> io::Result<String> {
    let address = turn.address();
    let filing = Filing { folder: choose_folder(turn, imap)?, is_flagged: turn.chance.percent(30) };
    let count = if turn.chance.percent(15) { BULK_MESSAGES } else { 1 };
    let ids = Vec::from_iter((0..count).map(|_| turn.world.ledger().new_message(turn.account)));
    let texts =
        Vec::from_iter(ids.iter().map(|id| mail::compose(*id, &address, CORRESPONDENT, "")));
    let flags = if filing.is_flagged { "\\Flagged" } else { "" };
    let messages = Vec::from_iter(texts.iter().map(|text| (flags, text.as_bytes())));
    turn.place(&Vec::from_iter(ids.iter().map(|id| (*id, Place::Folder(filing)))), || {
        let reply = imap.append_many(filing.folder, &messages)?;
        // RFC 4315 §3
        if let Some([validity, uids]) = reply.code("APPENDUID").as_deref()
            && let Ok(uid) = uids.parse()
        {
            let folder = format!("{};UIDVALIDITY={validity}", filing.folder);
            turn.world.ledger().check_uid(turn.account, &folder, uid, ids[0]);
        }
        Ok(())
    })
}

/// Sets or clears `\Flagged`.
pub fn flag(turn: &mut Turn) -> io::Result<String> {
    let mut session = Session::open(turn)?;
    let (chosen, set) = session.choose(turn)?;
    let is_flagged = turn.chance.percent(60);
    let command =
        format!("UID STORE {set} {}FLAGS.SILENT (\\Flagged)", if is_flagged { '+' } else { '-' });
    let places =
        chosen.iter().map(|&(id, filing)| (id, Place::Folder(Filing { is_flagged, ..filing })));
    let stored = turn.place(&Vec::from_iter(places), || session.imap.ok(&command));
    stored.inspect(|_| session.leave_open(turn))
}

/// Moves messages to another folder.
pub fn move_mail(turn: &mut Turn) -> io::Result<String> {
    let mut session = Session::open(turn)?;
    let folder = choose_folder(turn, &mut session.imap)?;
    let (chosen, set) = session.choose(turn)?;
    if chosen[0].1.folder == folder {
        return Err(not_applicable());
    }
    let places =
        chosen.iter().map(|&(id, filing)| (id, Place::Folder(Filing { folder, ..filing })));
    let command = format!("UID MOVE {set} {folder}");
    let moved = turn.place(&Vec::from_iter(places), || session.imap.ok(&command));
    moved.inspect(|_| session.leave_open(turn))
}

/// Deletes messages.
pub fn expunge(turn: &mut Turn) -> io::Result<String> {
    let mut session = Session::open(turn)?;
    let (chosen, set) = session.choose(turn)?;
    let places = chosen.iter().map(|&(id, filing)| (id, Place::Kept(filing)));
    let mark = |turn: &Turn, is_marked| {
        let mut ledger = turn.world.ledger();
        chosen.iter().for_each(|(id, _)| ledger.messages[id.0].may_be_marked_deleted = is_marked);
    };
    mark(turn, true);
    turn.place(&Vec::from_iter(places), || {
        session.imap.ok(&format!("UID STORE {set} +FLAGS.SILENT (\\Deleted)"))?;
        session.imap.ok(&format!("UID EXPUNGE {set}"))
    })
    .inspect(|_| {
        mark(turn, false);
        session.leave_open(turn);
    })
}
