//! The activities that meet the damage.

use std::io;

use crate::case::{OTHER_SHARD, SHARD};
use crate::mail::{Mail, NEIGHBOUR, OWNER, login, long_text, with_attachment};
use crate::site::{Site, ensure, printed};

/// The first use of the damaged replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// The owner's large messages arrive again, for another account on the shard.
    Delivery,
    /// The owner flags all messages.
    Store,
    /// The owner copies all messages.
    Copy,
    /// The owner's account moves to the other shard.
    Move,
    /// A new node gets a replica.
    CatchUp,
    /// A backup to a new repository reads all data.
    Backup,
}

impl Activity {
    /// Takes the steps that must not be repeated.
    pub fn prepare(self, site: &mut Site) -> io::Result<()> {
        if self == Self::CatchUp {
            site.grow(site.nodes() + 1)?;
            // A shard with three replicas must give up one.
            if site.nodes() > 3 {
                site.until("a drain", || site.run("node drain n1"));
            }
        }
        Ok(())
    }

    /// Makes one attempt, and records what is acknowledged. No replica has the body of UID `lost`.
    pub fn attempt(self, site: &Site, mail: &mut Mail, lost: Option<u32>) -> io::Result<()> {
        match self {
            Self::Delivery => {
                mail.deliver(site, NEIGHBOUR, long_text())?;
                mail.deliver(site, NEIGHBOUR, with_attachment())
            }
            Self::Store => store(site, mail),
            Self::Copy => copy(site, mail),
            Self::Move => move_owner(site),
            Self::CatchUp => check_caught_up(site, SHARD),
            Self::Backup => back_up(site, lost),
        }
    }
}

/// The words with which reports name one of the owner's messages.
pub fn message_name(uid: u32, mailbox: &str) -> String {
    format!("UID {uid} in {mailbox} of {OWNER}")
}

fn store(site: &Site, mail: &mut Mail) -> io::Result<()> {
    let mut imap = login(site, 0, OWNER)?;
    imap.ok("SELECT INBOX")?;
    imap.ok("STORE 1:* +FLAGS.SILENT (\\Flagged)")?;
    mail.is_flagged = true;
    Ok(())
}

fn copy(site: &Site, mail: &mut Mail) -> io::Result<()> {
    let mut imap = login(site, 0, OWNER)?;
    // An attempt that timed out may still be applied, so each has its own mailbox.
    let mailbox = format!("Copy{}", imap.list()?.len());
    imap.ok(&format!("CREATE {mailbox}"))?;
    imap.ok("SELECT INBOX")?;
    imap.ok(&format!("COPY 1:* {mailbox}"))?;
    mail.mailboxes.push(mailbox);
    Ok(())
}

fn move_owner(site: &Site) -> io::Result<()> {
    let output = site.output(0, &format!("cluster move {OWNER} --to shard:{OTHER_SHARD}"))?;
    let shown = site.json(0, &format!("account show {OWNER}"))?;
    ensure(shown["account"]["shard"] == OTHER_SHARD, printed(&output))
}

/// Checks that the newest node has received the state of a shard.
pub fn check_caught_up(site: &Site, shard: u32) -> io::Result<()> {
    let status = site.json(site.nodes() - 1, "status")?;
    let mut groups = status["node"]["groups"].as_array().into_iter().flatten();
    // A replica that had replayed the log from its start would not have met the damage.
    let has_state =
        groups.any(|group| group["shard"] == shard && group["purged_index"].as_u64() > Some(0));
    ensure(has_state, &status["problems"])
}

fn back_up(site: &Site, lost: Option<u32>) -> io::Result<()> {
    let repository = format!("backup-{}", rand::random::<u32>());
    let output =
        site.output(0, &format!("backup create --to {repository} --recipient backup.key"))?;
    let text = printed(&output);
    match lost {
        None => ensure(output.status.success(), text)?,
        Some(uid) => {
            assert!(!output.status.success(), "the omission is hidden: {text}");
            ensure(text.contains(&message_name(uid, "INBOX")), text)?;
        }
    }
    let verify = format!("backup verify --from {repository} --key backup.key");
    let verified = site.output(0, &verify)?;
    assert_eq!(verified.status.success(), lost.is_none(), "{}", printed(&verified));
    Ok(())
}
