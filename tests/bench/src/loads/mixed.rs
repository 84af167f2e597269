//! Mixed commands, in two ways.
//!
//! *mixed* repeats a round of imaptest with its default probabilities: log in, perhaps list and ask
//! for a mailbox's numbers, select, read, perhaps copy and mark, delete, expunge, append, log out.
//! *reading* is the work of clients that stay connected: mostly reads, some changes, some appends.
//!
//! Thirty sessions work on fifteen mailboxes in pairs, so that each sees the other's changes. The
//! kinds of commands come from a seed and are the same on every server; the messages that they name
//! depend on the server's answers.
//!
//! Dovecot trains no spam filter, so the timed rows avoid training too, except for one.

use std::io;
use std::path::Path;

use mailrook_tests::client::{Imap, Reply, wire_error};
use mailrook_tests::corpus::{Corpus, Message};
use mailrook_tests::harness::in_parallel;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{COUNT_SEED, amount, append_all};
use crate::callgrind::{Callgrind, Count};
use crate::leaders::Role;
use crate::mail_sets::realistic_mail;
use crate::sample::{Meter, Metric, Sample};
use crate::system::{Kind, System};
use crate::training::check_untrained;

const SESSIONS: usize = 30;
pub(super) const MAILBOXES: usize = 15;
/// Messages in each mailbox at the start.
const MESSAGES: usize = 100;
/// Largest message. Larger ones would measure APPEND, which has a load of its own.
const BYTES_MAX: usize = 100_000;
const RATE: Metric =
    Metric::rate("mixed IMAP commands as imaptest's, 30 sessions", "commands/s").target(2.2);
const READING: Metric =
    Metric::rate("IMAP commands of sessions that stay, mostly reading, 30 sessions", "commands/s")
        .target(2.7);
const AT_LEADER: Metric =
    Metric::rate("IMAP, mostly reading, three nodes, at the leader", "commands/s").target(0.85);
const AT_FOLLOWER: Metric =
    Metric::rate("IMAP, mostly reading, three nodes, at a follower", "commands/s").target(0.85);
const WITH_TRAINING: Metric = Metric::rate("the same with spam training", "commands/s");

/// Flags and mailbox that the commands name. They decide whether Mailrook learns ham, which no
/// setting turns off.
#[derive(Clone, Copy)]
pub(super) struct Habits {
    /// Destination of COPY.
    mailbox: &'static str,
    /// Flags of STORE; *reading* uses the first.
    flags: [&'static str; 3],
    /// Search key for messages without the first flag.
    unmarked: &'static str,
}

/// Users read, answer and file mail, which makes it ham.
const TRAINING: Habits =
    Habits { mailbox: "Mixed", flags: ["\\Seen", "\\Flagged", "\\Answered"], unmarked: "UNSEEN" };
/// As many writes, which imply no label.
pub(super) const NO_TRAINING: Habits = Habits {
    mailbox: "Bin",
    flags: ["\\Flagged", "\\Draft", "\\Flagged \\Draft"],
    unmarked: "UNFLAGGED",
};

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let rounds = amount(40, quick);
    let messages = fill(system, round, NO_TRAINING)?;
    let meter = Meter::start(system);
    let commands = in_parallel(SESSIONS, |session| {
        let mut random = StdRng::seed_from_u64(round * 1_000 + session as u64);
        let mut commands = 0;
        for _ in 0..rounds {
            commands += one_round(system, session, &mut random, &messages, NO_TRAINING)?;
        }
        Ok(commands)
    })?;
    let sample = meter.stop().rate(RATE, commands.iter().sum());
    check_untrained(system)?;
    Ok(vec![sample])
}

/// Implements [`super::CountedLoad::count`].
pub(super) fn count(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    let messages = fill(system, COUNT_SEED, TRAINING)?;
    let callgrind = Callgrind::restart(system)?;
    // Only the first login of an account hashes its password.
    for mailbox in 0..MAILBOXES {
        system.imap(mailbox)?.logout()?;
    }
    let mut random = StdRng::seed_from_u64(COUNT_SEED);
    callgrind.count(amount(180, quick), profile, |step| {
        one_round(system, step % SESSIONS, &mut random, &messages, TRAINING)
    })
}

/// Makes fifteen mailboxes with mail, and returns more mail to append.
fn fill(system: &System, round: u64, habits: Habits) -> io::Result<Vec<Message>> {
    let mut corpus = Corpus::new(round);
    let messages: Vec<Message> =
        (0..MESSAGES * 4).map(|_| corpus.message_up_to(BYTES_MAX)).collect();
    fill_with(system, 0, messages, habits)
}

/// Like [`fill`] with realistic mail, for the accounts from index `first`.
pub(super) fn fill_realistic(
    system: &System,
    first: usize,
    round: u64,
    habits: Habits,
) -> io::Result<Vec<Message>> {
    let mail = realistic_mail(round * 1_000 + first as u64);
    let mail = mail.filter(|message| message.bytes.len() <= BYTES_MAX);
    fill_with(system, first, mail.take(MESSAGES * 4).collect(), habits)
}

fn fill_with(
    system: &System,
    first: usize,
    messages: Vec<Message>,
    habits: Habits,
) -> io::Result<Vec<Message>> {
    in_parallel(MAILBOXES, |mailbox| {
        let mut imap = system.imap(first + mailbox)?;
        imap.ok(&format!("CREATE {}", habits.mailbox))?;
        let begin = mailbox * 20 % (messages.len() - MESSAGES);
        append_all(&mut imap, "INBOX", &messages[begin..begin + MESSAGES])
    })?;
    system.await_index()?;
    Ok(messages)
}

/// Runs a round of imaptest, with its states and probabilities. Returns the number of commands.
fn one_round(
    system: &System,
    session: usize,
    random: &mut StdRng,
    messages: &[Message],
    habits: Habits,
) -> io::Result<usize> {
    let mut imap = system.imap(session % MAILBOXES)?;
    let mut commands = 1;
    // Number of messages that the session knows; others expunge meanwhile.
    let there = std::cell::Cell::new(0);
    let mut say = |imap: &mut Imap, command: String| -> io::Result<()> {
        commands += 1;
        let reply = imap.command(&command)?;
        // NO means that another session expunged a message of the command.
        if reply.status() == "BAD" {
            return Err(wire_error(format!("{command}: {}", reply.text())));
        }
        there.set(told(there.get(), &reply));
        Ok(())
    };
    if random.random_ratio(50, 100) {
        say(&mut imap, "LIST \"\" *".to_owned())?;
    }
    if random.random_ratio(50, 100) {
        say(&mut imap, "STATUS INBOX (MESSAGES UNSEEN)".to_owned())?;
    }
    say(&mut imap, "SELECT INBOX".to_owned())?;
    let one = |random: &mut StdRng| random.random_range(1..=there.get().max(1));
    let first = one(random);
    let last = (first + 9).min(there.get().max(1));
    let items = [
        "UID FLAGS",
        "ENVELOPE",
        "INTERNALDATE RFC822.SIZE",
        "BODYSTRUCTURE",
        "BODY.PEEK[HEADER]",
        "BODY.PEEK[HEADER.FIELDS (FROM TO SUBJECT DATE)]",
    ];
    let item = items[random.random_range(0..items.len())];
    say(&mut imap, format!("FETCH {first}:{last} ({item})"))?;
    for _ in 0..1 + again(random, 30) {
        say(&mut imap, format!("FETCH {} (BODY.PEEK[])", one(random)))?;
    }
    if random.random_ratio(33, 100) {
        for _ in 0..1 + again(random, 5) {
            say(&mut imap, format!("COPY {} {}", one(random), habits.mailbox))?;
        }
    }
    if random.random_ratio(50, 100) {
        let sign = ["+", "-"][random.random_range(0..2)];
        let flag = habits.flags[random.random_range(0..3)];
        let number = one(random);
        say(&mut imap, format!("STORE {number} {sign}FLAGS ({flag})"))?;
    }
    say(&mut imap, format!("STORE {} +FLAGS (\\Deleted)", one(random)))?;
    say(&mut imap, "EXPUNGE".to_owned())?;
    let appends = 1 + again(random, 5);
    for _ in 0..appends {
        let message = &messages[random.random_range(0..messages.len())];
        imap.append("INBOX", "", &message.bytes)?;
    }
    imap.logout()?;
    Ok(commands + appends + 1)
}

/// Number of messages for the client after a reply, from its `EXISTS` and `EXPUNGE` in their order.
fn told(mut there: u32, reply: &Reply) -> u32 {
    for line in reply.lines() {
        let mut words = line.split_whitespace().skip(1);
        match (words.next().and_then(|n| n.parse().ok()), words.next()) {
            (Some(number), Some("EXISTS")) => there = number,
            (Some(_), Some("EXPUNGE")) => there = there.saturating_sub(1),
            _ => {}
        }
    }
    there
}

/// Number of repetitions, each with this probability in percent.
fn again(random: &mut StdRng, probability: u32) -> usize {
    std::iter::repeat_with(|| random.random_ratio(probability, 100))
        .take_while(|again| *again)
        .count()
}

/// Implements [`super::Load::run`].
pub fn reading(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let messages = fill(system, round, NO_TRAINING)?;
    let sample = measure_reading(system, 0, &messages, quick, round, READING, NO_TRAINING)?;
    check_untrained(system)?;
    Ok(vec![sample])
}

/// Implements [`super::Load::run`]. The peer has no roles, so one run gives its first two rows.
pub fn reading_three(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let measure = |system: &mut System, role, first, metric, habits| {
        system
            .at_role(role, |system| reading_realistic(system, first, quick, round, metric, habits))
    };
    let leader = measure(system, Role::Leader, 0, AT_LEADER, NO_TRAINING)?;
    let follower = if system.kind == Kind::MailrookCluster {
        measure(system, Role::Follower, MAILBOXES, AT_FOLLOWER, NO_TRAINING)?
    } else {
        Sample { metric: AT_FOLLOWER, ..leader }
    };
    check_untrained(system)?;
    // Last, because training goes on after the commands.
    let training = measure(system, Role::Follower, 2 * MAILBOXES, WITH_TRAINING, TRAINING)?;
    Ok(vec![leader, follower, training])
}

/// Like [`reading`] with realistic mail, for the accounts from index `first`.
pub(super) fn reading_realistic(
    system: &System,
    first: usize,
    quick: bool,
    round: u64,
    metric: Metric,
    habits: Habits,
) -> io::Result<Sample> {
    let messages = fill_realistic(system, first, round, habits)?;
    measure_reading(system, first, &messages, quick, round, metric, habits)
}

fn measure_reading(
    system: &System,
    first: usize,
    messages: &[Message],
    quick: bool,
    round: u64,
    metric: Metric,
    habits: Habits,
) -> io::Result<Sample> {
    let commands = amount(400, quick);
    let sessions: Vec<_> = (0..SESSIONS)
        .map(|n| selected(system, first + n % MAILBOXES).map(std::sync::Mutex::new))
        .collect::<io::Result<_>>()?;
    let meter = Meter::start(system);
    in_parallel(SESSIONS, |session| {
        let mut imap = sessions[session].lock().map_err(|_| io::Error::other("poisoned"))?;
        let mut random = StdRng::seed_from_u64(round * 1_000 + session as u64);
        for _ in 0..commands {
            one_command(&mut imap, &mut random, messages, habits)?;
        }
        Ok(())
    })?;
    Ok(meter.stop().rate(metric, SESSIONS * commands))
}

/// Implements [`super::CountedLoad::count`].
pub(super) fn count_reading(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    let messages = fill(system, COUNT_SEED, TRAINING)?;
    let callgrind = Callgrind::restart(system)?;
    let mut sessions: Vec<Imap> =
        (0..SESSIONS).map(|n| selected(system, n % MAILBOXES)).collect::<io::Result<_>>()?;
    let mut random = StdRng::seed_from_u64(COUNT_SEED);
    callgrind.count(amount(3_000, quick), profile, |step| {
        one_command(&mut sessions[step % SESSIONS], &mut random, &messages, TRAINING)?;
        Ok(1)
    })
}

/// Logs a session in, and selects its mailbox.
pub(super) fn selected(system: &System, account: usize) -> io::Result<Imap> {
    let mut imap = system.imap(account)?;
    imap.ok("SELECT INBOX")?;
    Ok(imap)
}

/// Runs a random command of the load *reading*.
pub(super) fn one_command(
    imap: &mut Imap,
    random: &mut StdRng,
    messages: &[Message],
    habits: Habits,
) -> io::Result<()> {
    let (mailbox, flag) = (habits.mailbox, habits.flags[0]);
    // UIDs begin at 1 and grow with the appends; UID commands accept those that are gone.
    let uid = random.random_range(1..=MESSAGES as u32 + 20);
    let some = format!("{uid}:{}", uid + 9);
    let command = match random.random_range(0..100) {
        0..=5 => "NOOP".to_owned(),
        6..=15 => format!("STATUS {mailbox} (MESSAGES UIDNEXT UNSEEN)"),
        16..=20 => "LIST \"\" *".to_owned(),
        21..=30 => "SELECT INBOX".to_owned(),
        31..=45 => format!("UID FETCH {some} (UID FLAGS)"),
        46..=55 => format!("UID FETCH {some} (UID FLAGS INTERNALDATE RFC822.SIZE ENVELOPE)"),
        56..=60 => {
            format!("UID FETCH {some} (UID BODY.PEEK[HEADER.FIELDS (FROM TO SUBJECT DATE)])")
        }
        61..=65 => format!("UID FETCH {uid} (UID BODY.PEEK[])"),
        66..=72 => format!("UID STORE {uid} +FLAGS ({flag})"),
        73..=78 => format!("UID STORE {uid} -FLAGS ({flag})"),
        79..=80 => format!("UID STORE {uid} +FLAGS (\\Deleted)"),
        81..=84 => "EXPUNGE".to_owned(),
        85..=88 => format!("UID COPY {uid} {mailbox}"),
        89..=92 => format!("UID SEARCH {}", habits.unmarked),
        93..=94 => "UID SEARCH SUBJECT meeting".to_owned(),
        _ => {
            let message = &messages[random.random_range(0..messages.len())];
            imap.append("INBOX", "", &message.bytes)?;
            return Ok(());
        }
    };
    let reply = imap.command(&command)?;
    // Dovecot replies NO if another session expunged a message of the command; that is valid, and
    // BAD is not.
    if reply.status() == "BAD" {
        Err(wire_error(format!("{command}: {}", reply.text())))
    } else {
        Ok(())
    }
}
