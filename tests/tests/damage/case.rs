//! The steps and checks of one case.

use std::io;

use mailrook_tests::harness::in_parallel;

use crate::activity::{Activity, check_caught_up, message_name};
use crate::bit_flip::Damage;
use crate::mail::{ATTACHMENT_UID, Mail, NEIGHBOUR, OWNER, STRANGER, TEXT_UID, login, short_text};
use crate::site::{Site, ensure};

/// The damaged shard.
pub const SHARD: u32 = 1;
pub const OTHER_SHARD: u32 = 2;
/// Words of the advice for lost messages.
const LOST_MESSAGE_ADVICE: &str = "stay listed, run `mailrook recover --key backup.key`";
/// Words of the advice for a lost table.
const LOST_TABLE_ADVICE: &str = "is intact, run `mailrook recover --key backup.key`";
const RECOVER: &str = "recover --key backup.key --yes";
const RETRYING_SESSIONS: usize = 3;
/// Twice the number of flushes at which RocksDB starts a compaction.
const RETRIES: usize = 8;

/// Size of the site.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Nodes {
    Standalone,
    One,
    /// The voter is damaged, and the learner intact.
    Two,
    /// The leader and one follower are damaged.
    Three,
}

impl Nodes {
    fn count(self) -> usize {
        match self {
            Self::Standalone | Self::One => 1,
            Self::Two => 2,
            Self::Three => 3,
        }
    }
}

/// Runs a case. A failure prints its steps, and each node's status and log.
pub fn run(nodes: Nodes, damage: Damage, activity: Activity) {
    let mut site = Site::start(nodes != Nodes::Standalone).expect("the first node starts");
    if let Err(error) = run_on(&mut site, nodes.count(), damage, activity) {
        panic!("{error}");
    }
}

fn run_on(site: &mut Site, nodes: usize, damage: Damage, activity: Activity) -> io::Result<()> {
    let mut mail = populate(site)?;
    if nodes > 1 {
        replicate(site, nodes)?;
    }
    site.stop()?;
    let damaged = (nodes - 1).max(1);
    for node in 0..damaged {
        let bit = damage.inflict(&site.path(&format!("n{node}/store/groups/{SHARD}")))?;
        site.note(&format!("flipped {bit:?}"));
    }
    // A standalone server must become a cluster for these.
    site.is_cluster |= matches!(activity, Activity::Move | Activity::CatchUp);
    if damaged > 1 {
        // They start first, so that one of them is elected.
        site.serve(damaged)?;
    }
    site.serve(nodes)?;
    activity.prepare(site)?;

    let is_redelivered = activity == Activity::Delivery && !damage.is_in_table();
    let lost = match damage {
        _ if nodes > 1 || is_redelivered => None,
        Damage::Body => Some(TEXT_UID),
        Damage::Part => Some(ATTACHMENT_UID),
        Damage::Index | Damage::Footer => {
            check_lost_table(site, &mut mail, damage, activity)?;
            None
        }
    };
    site.until("the activity", || activity.attempt(site, &mut mail, lost));
    check_delivery(site, &mut mail, &[STRANGER, NEIGHBOUR], "during");
    site.until("the mail that has an intact copy", || mail.check_owner(site, 0, lost));

    // The scrub finds the damage that nothing has met yet.
    site.until("a scrub", || site.run("cluster scrub"));
    if let Some(uid) = lost {
        // The advice offers two remedies, and one activity takes the second.
        if activity == Activity::Store {
            return delete_lost_message(site, uid);
        }
        let names = mail.mailboxes.iter().map(|name| message_name(uid, name));
        await_advice(site, &names.collect::<Vec<_>>(), LOST_MESSAGE_ADVICE);
        site.run(RECOVER)?;
    }
    // The shard that an account has left keeps the damaged body for over an hour.
    let has_left_damage = lost.is_some() && activity == Activity::Move;
    check_repaired(site, &mut mail, has_left_damage);
    ensure(is_redelivered || site.log(0).contains("Corruption"), "RocksDB never met the bit")
}

/// Checks a site whose only copy of a table is damaged, and restores it. The activity may fail
/// until then, but whatever is acknowledged must survive.
fn check_lost_table(
    site: &mut Site,
    mail: &mut Mail,
    damage: Damage,
    activity: Activity,
) -> io::Result<()> {
    if activity == Activity::CatchUp {
        site.until("a replica of the other shard", || check_caught_up(site, OTHER_SHARD));
    }
    let outcome = activity.attempt(site, mail, None);
    site.note(&format!("the activity: {outcome:?}"));
    if matches!(activity, Activity::Move | Activity::Backup) {
        assert!(outcome.is_err(), "index records were passed over");
    }
    if (damage, activity) == (Damage::Index, Activity::Store) {
        retry_store_under_deliveries(site, mail)?;
    }
    check_delivery(site, mail, &[STRANGER], "before");
    if damage == Damage::Index {
        check_delivery(site, mail, &[NEIGHBOUR], "before");
    }
    site.until("a scrub", || site.run("cluster scrub"));
    await_advice(site, &[format!("shard {SHARD}")], LOST_TABLE_ADVICE);
    if activity == Activity::CatchUp {
        assert!(check_caught_up(site, SHARD).is_err(), "the damage was inherited");
    }
    site.run(RECOVER)?;
    site.until("the restored mail", || mail.check_owner(site, 0, None));
    site.until("the restored deliveries", || mail.check_delivered(site, NEIGHBOUR));
    Ok(())
}

/// Checks that the shard keeps accepting mail while it skips STOREs, each of which causes a flush.
fn retry_store_under_deliveries(site: &Site, mail: &mut Mail) -> io::Result<()> {
    for round in 0..RETRIES {
        check_delivery(site, mail, &[NEIGHBOUR], &format!("round{round}"));
        in_parallel(RETRYING_SESSIONS, |_| {
            let outcome = Activity::Store.attempt(site, &mut Mail::default(), None);
            ensure(outcome.is_err(), "STORE missed the damaged block")
        })?;
    }
    Ok(())
}

/// Follows the advice for a message that no backup has.
fn delete_lost_message(site: &Site, uid: u32) -> io::Result<()> {
    let name = [message_name(uid, "INBOX")];
    await_advice(site, &name, "or delete them");
    let mut imap = login(site, 0, OWNER)?;
    imap.ok("SELECT INBOX")?;
    imap.ok(&format!("UID STORE {uid} +FLAGS (\\Deleted)"))?;
    imap.ok("EXPUNGE")?;
    imap.ok("FETCH 1:5 BODY.PEEK[]")?;
    site.until("status to forget the message", || {
        let problems = format!("{:?}", disk_problems(site, 0)?);
        ensure(!problems.contains(&name[0]), problems)
    });
    Ok(())
}

/// Creates the accounts, their mail and a backup.
fn populate(site: &Site) -> io::Result<Mail> {
    site.until("the first node", || site.check_ready(0));
    site.run("domain add example.test")?;
    for (user, shard) in [(OWNER, SHARD), (STRANGER, OTHER_SHARD), (NEIGHBOUR, SHARD)] {
        let added = site.json(0, &format!("account add {user} --password-stdin"))?;
        assert_eq!(added["account"]["shard"], shard, "{added}");
    }
    let mut mail = Mail::default();
    mail.fill(site)?;
    site.until("the first backup", || site.run("backup create"));
    Ok(mail)
}

/// Grows the site, and waits until all nodes have all data.
fn replicate(site: &mut Site, nodes: usize) -> io::Result<()> {
    site.grow(nodes)?;
    let voters_and_learners = if nodes == 2 { (1, 1) } else { (3, 0) };
    site.until("all replicas", || {
        for group in site.view()?.groups {
            let members = (group.voters.len(), group.learners.len());
            ensure(members == voters_and_learners, format!("{group:?}"))?;
        }
        check_caught_up(site, SHARD)?;
        site.run("cluster verify")
    });
    Ok(())
}

/// Checks that accounts get a new message, retrying as an MTA would, and can read their mail.
fn check_delivery(site: &Site, mail: &mut Mail, users: &[&'static str], subject: &str) {
    for user in users {
        site.until(&format!("a delivery to {user}"), || {
            mail.deliver(site, user, short_text(subject))
        });
        site.until(&format!("the mail of {user}"), || mail.check_delivered(site, user));
    }
}

/// Waits for a problem in `status` that has all these names, and advises the test's next step.
fn await_advice(site: &Site, names: &[String], step: &str) {
    site.until(&format!("status to name {names:?}, with {step:?}"), || {
        let problems = disk_problems(site, 0)?;
        let is_advised = problems.iter().any(|(found, advice)| {
            names.iter().all(|name| found.contains(name)) && advice.contains(step)
        });
        ensure(is_advised, format!("{problems:?}"))
    });
}

/// Checks that no node reports damage, and that all acknowledged mail is served.
fn check_repaired(site: &Site, mail: &mut Mail, has_left_damage: bool) {
    for node in 0..site.nodes() {
        site.until(&format!("n{node} to report no damage"), || {
            let mut problems = disk_problems(site, node)?;
            if has_left_damage {
                problems.retain(|(found, _)| !found.contains(&format!("of shard {SHARD}")));
            }
            ensure(problems.is_empty(), format!("{problems:?}"))
        });
        site.until(&format!("all mail on n{node}"), || mail.check_owner(site, node, None));
    }
    check_delivery(site, mail, &[STRANGER, NEIGHBOUR], "after");
    if site.nodes() > 1 {
        site.until("equal replicas", || site.run("cluster verify"));
    }
}

/// Description and advice of each problem with stored data, once the node's scrub has ended.
fn disk_problems(site: &Site, node: usize) -> io::Result<Vec<(String, String)>> {
    let status = site.json(node, "status")?;
    let scrub = &status["scrub"];
    ensure(scrub.is_null() || scrub["pending_replicas"] == 0, scrub)?;
    let problems = status["problems"].as_array();
    Ok(problems
        .ok_or_else(|| io::Error::other(status.to_string()))?
        .iter()
        .filter(|problem| problem["subsystem"] == "disk")
        .map(|problem| (problem["found"].to_string(), problem["advice"].to_string()))
        .collect())
}
