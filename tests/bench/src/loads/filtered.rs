//! Wanted mail by SMTP through the spam filter, with one connection per message. The site has a trained
//! model, and each recipient has a personal one and has reported spam.

use std::io;
use std::iter;
use std::path::Path;

use mailrook_tests::client::wire_error;
use mailrook_tests::corpus::{Corpus, Correspondence, Message};

use super::delivery::{await_messages, expect_messages};
use super::{COUNT_SEED, amount};
use crate::callgrind::{Callgrind, Count};
use crate::header;
use crate::mail_sets::realistic_mail;
use crate::senders::Senders;
use crate::system::System;
use crate::training::{await_training, message_files, train};

const USERS: usize = 5;
const HOSTS: usize = 20;
/// Spam reports per user.
const REPORTS: usize = 20;
/// Messages of each class per user. Together they exceed the 200 that release 0.3.0 needs.
const TRAINED: usize = 60;

/// Implements [`super::CountedLoad::count`].
pub(super) fn count_real(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    count(system, realistic_mail(COUNT_SEED), quick, profile)
}

/// Implements [`super::CountedLoad::count`]. Without attachments, the filter's share is larger.
pub(super) fn count_text(system: &mut System, quick: bool, profile: &Path) -> io::Result<Count> {
    let mut source = Correspondence::new(COUNT_SEED);
    count(system, iter::repeat_with(|| source.short_text()), quick, profile)
}

fn count(
    system: &mut System,
    mail: impl Iterator<Item = Message>,
    quick: bool,
    profile: &Path,
) -> io::Result<Count> {
    let mut ham = mail.map(|message| message.bytes);
    let senders = Senders::start()?;
    system.node()?.restart_with(&senders.settings()?)?;
    prepare(system, &senders, &mut ham)?;
    let callgrind = Callgrind::restart_configured(system)?;
    let mut sent = 0;
    let count = callgrind.count(amount(200, quick), profile, |serial| {
        let text = ham.next().expect("the generator is endless");
        let to = &system.account(serial % USERS).user;
        senders.send(serial % HOSTS, system.ports().smtp, &author(&text), to, &text)?;
        sent += 1;
        Ok(1)
    })?;
    expect_messages(system, USERS, "INBOX", sent)?;
    let mut imap = system.imap(0)?;
    imap.ok("EXAMINE INBOX")?;
    if imap.ok("SEARCH * HEADER X-Spam-Status bayes=")?.search().is_empty() {
        return Err(wire_error("no model classified the last message"));
    }
    Ok(count)
}

fn prepare(
    system: &mut System,
    senders: &Senders,
    ham: &mut impl Iterator<Item = Vec<u8>>,
) -> io::Result<()> {
    // This generator has another vocabulary than the wanted mail.
    let mut source = Corpus::new(COUNT_SEED);
    let mut spam = iter::repeat_with(|| source.fixed(4096).bytes);
    for user in 0..USERS {
        for text in spam.by_ref().take(REPORTS) {
            senders.send(
                HOSTS,
                system.ports().smtp,
                &author(&text),
                &system.account(user).user,
                &text,
            )?;
        }
        await_messages(&mut system.imap(user)?, REPORTS as u64)?;
    }
    for user in 0..USERS {
        let mut imap = system.imap(user)?;
        imap.ok("SELECT INBOX")?;
        imap.ok("MOVE 1:* Junk")?;
        let address = system.account(user).user.clone();
        for (class, files) in [
            ("--spam", message_files(spam.by_ref().take(TRAINED))?),
            ("--ham", message_files(ham.by_ref().take(TRAINED))?),
        ] {
            train(system.node()?, &[class, "--account", &address], &files)?;
        }
    }
    await_training(system.node()?).map(drop)
}

/// Address in `From`. As the envelope sender, it authenticates the author.
fn author(text: &[u8]) -> String {
    let from = header::value(text, "from").unwrap_or_default();
    let address = from.rsplit(['<', '>']).find(|part| part.contains('@'));
    address.unwrap_or("sender@client.example").to_owned()
}
