//! IMAP clients. Each session first reads all folders, as a client with a cache does.

use std::{collections::BTreeMap, io};

use mailrook_tests::client::{Imap, quoted};

use super::{PASSWORD, Turn, connect_tls, not_applicable};
use crate::{
    checker::{Filing, Listing, Moment, Place, Rule},
    mail::{self, MessageId},
    world::internet::CORRESPONDENT,
};

/// Folders in which users file mail.
pub const FOLDERS: [&str; 3] = ["INBOX", "Sent", "Projects"];

/// Number of messages in a bulk operation: more than the store's batches and thresholds.
const BULK_MESSAGES: usize = 20;

/// Session that has read all folders.
pub struct Session {
    imap: Imap,
    pub listing: Listing,
    /// UIDVALIDITY of each folder, and the UIDs of its messages.
    folders: BTreeMap<String, (String, BTreeMap<MessageId, u32>)>,
}

impl Session {
    /// Logs in, reads all folders, and has the checker judge them.
    pub fn open(turn: &mut Turn) -> io::Result<Session> {
        let before = turn.world.ledger().places(turn.account, turn.moment);
        let mut imap = log_in(turn)?;
        let reads_bodies = match turn.moment {
            Moment::Healed => turn.world.site.running().last() == Some(&turn.node),
            Moment::Any => turn.chance.percent(10),
        };
        let section = if reads_bodies { "" } else { "HEADER.FIELDS (SUBJECT)" };
        let (mut listing, mut folders) = (Listing::new(), BTreeMap::new());
        for folder in imap.list()? {
            let status = imap.ok(&format!("STATUS {} (MESSAGES)", quoted(&folder)))?;
            if status.status_item("MESSAGES") == Some(0) {
                continue;
            }
            let validity = select(&mut imap, &folder)?;
            let mut uids = BTreeMap::new();
            for fetch in imap.uid_fetch("1:*", &format!("FLAGS BODY.PEEK[{section}]"))? {
                let body = fetch.items.iter().find(|(name, _)| name.starts_with("BODY["));
                let text = body.map(|(_, value)| value.text()).unwrap_or_default();
                let (Some(id), Some(uid)) = (mail::identify(&text), fetch.uid()) else {
                    continue;
                };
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
                let is_flagged =
                    fetch.flags().unwrap_or_default().iter().any(|it| it == "\\Flagged");
                listing.entry(id).or_default().push((folder.clone(), is_flagged));
                uids.insert(id, uid);
            }
            folders.insert(folder, (validity, uids));
        }
        let source = format!("IMAP at {}", turn.node.name());
        turn.world.ledger().check_listing((turn.account, &source), &before, &listing, turn.moment);
        Ok(Session { imap, listing, folders })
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
    let reply = imap.command(&format!("LOGIN {} {}", turn.address(), quoted(PASSWORD)))?;
    turn.logged_in(reply.is_ok().then_some(()).ok_or_else(|| io::Error::other(reply.text())))?;
    Ok(imap)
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

/// Reads all folders.
pub fn read(turn: &mut Turn) -> io::Result<String> {
    Ok(format!("{} messages", Session::open(turn)?.listing.len()))
}

/// Appends one message, or many.
pub fn append(turn: &mut Turn) -> io::Result<String> {
    let address = turn.address();
    let mut imap = log_in(turn)?;
    let filing =
        Filing { folder: choose_folder(turn, &mut imap)?, is_flagged: turn.chance.percent(30) };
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
    turn.place(&Vec::from_iter(places), || session.imap.ok(&command))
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
    turn.place(&Vec::from_iter(places), || session.imap.ok(&format!("UID MOVE {set} {folder}")))
}

/// Deletes messages.
pub fn expunge(turn: &mut Turn) -> io::Result<String> {
    let mut session = Session::open(turn)?;
    let (chosen, set) = session.choose(turn)?;
    let places = chosen.iter().map(|&(id, filing)| (id, Place::Kept(filing)));
    turn.place(&Vec::from_iter(places), || {
        session.imap.ok(&format!("UID STORE {set} +FLAGS.SILENT (\\Deleted)"))?;
        session.imap.ok(&format!("UID EXPUNGE {set}"))
    })
}
