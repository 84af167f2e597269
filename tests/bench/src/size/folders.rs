//! Commands in accounts with up to 10,000 mailboxes, a hundred below each of the upper ones.

use std::io::{self, Write};
use std::path::Path;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, wire_error};
use mailrook_tests::harness::{Account, Node};

use super::{Gauge, Recorder, Rows, SizeOptions, settle, sizes, start};

/// Below the limit of 10,000, so that there is room for the ones that are created and for those
/// that each account begins with.
const LARGEST: usize = 9_900;
/// Mailboxes below an upper one.
const BELOW: usize = 99;
/// Commands that are sent without waiting for answers.
const PIPELINED: usize = 50;

/// Fills an account of each size, and measures all commands.
pub(super) fn measure(
    options: &SizeOptions,
    folder: &Path,
    progress: &mut dyn Write,
) -> io::Result<String> {
    let sizes = sizes(LARGEST, options);
    let node = start(folder)?;
    let mut rows = Rows::default();
    for (index, size) in sizes.into_iter().enumerate() {
        let account = node.account(index).clone();
        let mut imap = Imap::login(node.ports().imap, &account.user, &account.password)?;
        fill(&mut imap, size)?;
        writeln!(progress, "{size} mailboxes are there")?;
        settle(&node)?;
        let mut recorder = Recorder { gauge: Gauge::new(&node), rows: &mut rows, size, progress };
        measure_lists(&mut imap, &mut recorder)?;
        measure_changes(&mut imap, &mut recorder)?;
        measure_news(&node, &account, imap, &mut recorder)?;
    }
    Ok(rows.table("mailboxes in the account", &sizes))
}

fn fill(imap: &mut Imap, count: usize) -> io::Result<()> {
    let name = |number: usize| match number % (BELOW + 1) {
        0 => format!("a{}", number / (BELOW + 1)),
        below => format!("a{}/b{below}", number / (BELOW + 1)),
    };
    for first in (0..count).step_by(PIPELINED) {
        let tags: io::Result<Vec<String>> = (first..count.min(first + PIPELINED))
            .map(|number| imap.begin(&format!("CREATE {}", name(number))))
            .collect();
        for tag in tags? {
            let reply = imap.finish(&tag)?;
            if !reply.is_ok() {
                return Err(wire_error(reply.text()));
            }
        }
    }
    imap.ok("SUBSCRIBE a0/b1")?;
    let text = b"Subject: Hello\r\n\r\nHello.\r\n";
    imap.append("a0/b1", "", text).map(drop)
}

fn measure_lists(imap: &mut Imap, recorder: &mut Recorder<'_>) -> io::Result<()> {
    for command in [
        "LIST \"\" INBOX",
        "LIST \"\" a0/b1",
        "LIST \"\" a0/%",
        "LIST \"\" a0/b1 RETURN (STATUS (MESSAGES UNSEEN))",
        "LIST (SUBSCRIBED) \"\" *",
        "LIST (SPECIAL-USE) \"\" *",
        "LSUB \"\" *",
        "STATUS a0/b1 (MESSAGES UNSEEN)",
        "SELECT a0/b1",
        "UNSELECT",
        "GETQUOTAROOT a0/b1",
    ] {
        recorder.same(command, |lap| {
            if command == "UNSELECT" {
                imap.ok("SELECT a0/b1")?;
            }
            lap.time(|| imap.ok(command)).map(drop)
        })?;
    }
    for command in ["LIST \"\" %", "LIST \"\" *", "LIST \"\" * RETURN (STATUS (MESSAGES UNSEEN))"] {
        recorder.grows(command, |lap| lap.time(|| imap.ok(command)).map(drop))?;
    }
    Ok(())
}

fn measure_changes(imap: &mut Imap, recorder: &mut Recorder<'_>) -> io::Result<()> {
    for (name, command, undo) in [
        ("CREATE", "CREATE a0/new", "DELETE a0/new"),
        // "Entwürfe" in modified UTF-7: names that are not ASCII are normalised.
        ("CREATE, name not in ASCII", "CREATE a0/Entw&APw-rfe", "DELETE a0/Entw&APw-rfe"),
        ("RENAME", "RENAME a0/b2 a0/c2", "RENAME a0/c2 a0/b2"),
        ("SUBSCRIBE", "SUBSCRIBE a0/b2", "UNSUBSCRIBE a0/b2"),
    ] {
        recorder.same(name, |lap| {
            lap.time(|| imap.ok(command))?;
            imap.ok(undo).map(drop)
        })?;
    }
    recorder.same("DELETE", |lap| {
        imap.ok("CREATE a0/new")?;
        lap.time(|| imap.ok("DELETE a0/new")).map(drop)
    })
}

fn measure_news(
    node: &Node,
    account: &Account,
    mut imap: Imap,
    recorder: &mut Recorder<'_>,
) -> io::Result<()> {
    let text = dot_stuffed(b"Subject: Hello\r\n\r\nHello.\r\n");
    let user = account.user.as_str();
    let mut lmtp = Smtp::connect_lmtp(node.ports().lmtp)?;
    let mut deliver = || -> io::Result<()> {
        let replies = lmtp.lmtp_stuffed("ann@example.org", &[user], &text)?;
        replies.into_iter().try_for_each(|reply| reply.expect(250).map(drop))
    };
    recorder.same("delivery", |lap| lap.time(&mut deliver))?;
    imap.ok("NOTIFY SET (personal (MessageNew MessageExpunge))")?;
    recorder.same("delivery until NOTIFY tells of it", |lap| {
        lap.time(|| {
            deliver()?;
            while !imap.response()?.starts_with(b"* STATUS INBOX") {}
            Ok(())
        })
    })
}
