//! A new node whose users receive the corpus by SMTP, and handle it by IMAP.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::harness::{Node, in_parallel};

use super::corpus::{Category, Mail, USERS};
use super::{Junked, files_of};
use crate::header;
use crate::senders::Senders;
use crate::training::{await_training, train};

/// Messages that arrive between the users' visits: forty for each.
const VISIT_MESSAGES: usize = 40 * USERS;
/// Time for the server to learn from a visit. Kept mail alone waits for three and a half seconds.
const VISIT_PAUSE: Duration = Duration::from_secs(8);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Parts of the names of the rules that judge the transport, which must not match.
const TRANSPORT_RULES: [&str; 6] =
    ["REVERSE_NAME", "HELLO", "EARLY_TALKER", "SPF", "DMARC", "NOT_AUTHENTICATED"];

/// Ways in which users differ from those who keep all wanted mail and report all spam.
#[derive(Clone, Copy)]
pub(super) struct Habits {
    /// Number of users who, of ten spam messages, report five, and read and keep one.
    pub careless: usize,
    /// True if all users delete hard ham after reading it.
    pub deletes_bulk: bool,
}

pub(super) struct Site {
    node: Node,
    senders: Senders,
}

/// A message in a user's mailbox.
struct Delivery<'a> {
    mail: &'a Mail,
    uid: u32,
    is_junked: bool,
    /// Names of the rules that matched.
    rules: Vec<String>,
}

impl Site {
    pub(super) fn start() -> io::Result<Self> {
        let (mut node, senders) = (Node::start(USERS as u32)?, Senders::start()?);
        node.restart_with(&senders.settings()?)?;
        Ok(Self { node, senders })
    }

    /// Trains the site-wide model, as an administrator does.
    pub(super) fn train(&self, mail: &[&Mail]) -> io::Result<()> {
        train(&self.node, &["--spam"], &files_of(mail, Mail::is_spam)?)?;
        train(&self.node, &["--ham"], &files_of(mail, |mail| !mail.is_spam())?)
    }

    /// Delivers mail to users who read their INBOX and report spam, but never look into Junk.
    pub(super) fn replay(&self, mail: &[&Mail], habits: Habits) -> io::Result<()> {
        for batch in mail.chunks(VISIT_MESSAGES) {
            in_parallel(USERS, |user| {
                let mut imap = self.login(user)?;
                let mut deliveries = self.deliver(user, batch, &mut imap)?;
                deliveries.retain(|delivery| !delivery.is_junked);
                imap.ok("SELECT INBOX")?;
                for Delivery { mail, uid, .. } in deliveries {
                    let lot = mail.serial / USERS % 10;
                    if mail.is_spam() && (user >= habits.careless || lot % 2 == 1) {
                        imap.ok(&format!("UID MOVE {uid} Junk"))?;
                    } else if !mail.is_spam() || lot == 0 {
                        imap.ok(&format!("UID FETCH {uid} BODY.PEEK[]"))?;
                        imap.ok(&format!("UID STORE {uid} +FLAGS (\\Seen)"))?;
                    }
                    if habits.deletes_bulk && mail.category == Category::HardHam {
                        delete(&mut imap, uid, lot.is_multiple_of(2))?;
                    }
                }
                imap.logout()
            })?;
            thread::sleep(VISIT_PAUSE);
        }
        Ok(())
    }

    /// Delivers mail to which nobody reacts.
    pub(super) fn test(&self, mail: &[&Mail], progress: &mut dyn Write) -> io::Result<Junked> {
        writeln!(progress, "  site-wide model: {}", await_training(&self.node)?)?;
        let deliveries =
            in_parallel(USERS, |user| self.deliver(user, mail, &mut self.login(user)?))?;
        let (mut junked, mut matches) = (Junked::default(), BTreeMap::<_, [usize; 3]>::new());
        for delivery in deliveries.into_iter().flatten() {
            let category = delivery.mail.category as usize;
            junked[category] += usize::from(delivery.is_junked);
            for rule in delivery.rules {
                matches.entry(rule).or_default()[category] += 1;
            }
        }
        for (rule, [spam, easy, hard]) in matches {
            writeln!(progress, "  {rule}: {spam} spam, {easy} easy ham, {hard} hard ham")?;
            if TRANSPORT_RULES.iter().any(|part| rule.contains(part)) {
                return Err(io::Error::other(format!(
                    "the transport must add no points, but {rule} matched"
                )));
            }
        }
        Ok(junked)
    }

    fn login(&self, user: usize) -> io::Result<Imap> {
        let account = self.node.account(user);
        Imap::login(self.node.ports().imap, &account.user, &account.password)
    }

    /// Sends a user's share of the mail, and waits until all of it has arrived.
    fn deliver<'a>(
        &self,
        user: usize,
        mail: &[&'a Mail],
        imap: &mut Imap,
    ) -> io::Result<Vec<Delivery<'a>>> {
        let own: Vec<_> = mail.iter().copied().filter(|mail| mail.user() == user).collect();
        let (port, to) = (self.node.ports().smtp, &self.node.account(user).user);
        for Mail { serial, text, .. } in &own {
            // SPF passes for the envelope's domain, and so authenticates `From`.
            let domain = author_domain(text).unwrap_or_else(|| format!("host{serial}.example"));
            let from = format!("sender@{domain}");
            let sent = self.senders.send(*serial, port, &from, to, text);
            sent.map_err(|error| wire_error(format!("message {serial}: {error}")))?;
        }
        let begin = Instant::now();
        while begin.elapsed() < DELIVERY_TIMEOUT {
            let mut found = find(imap, "INBOX", &own)?;
            found.extend(find(imap, "Junk", &own)?);
            if found.len() == own.len() {
                return Ok(found);
            }
            thread::sleep(Duration::from_millis(200));
        }
        Err(wire_error(format!("mail for {to} is missing\n{}", self.node.log_tail())))
    }
}

/// Deletes a message in one of the two ways of mail clients.
fn delete(imap: &mut Imap, uid: u32, uses_trash: bool) -> io::Result<()> {
    if uses_trash {
        return imap.ok(&format!("UID MOVE {uid} Trash")).map(drop);
    }
    imap.ok(&format!("UID STORE {uid} +FLAGS (\\Deleted)"))?;
    imap.ok("EXPUNGE").map(drop)
}

/// Domain of the address in `From`, if it is a host name.
fn author_domain(text: &[u8]) -> Option<String> {
    let from = header::value(text, "from")?.to_lowercase();
    let address = from.rsplit_once('<').map_or(from.as_str(), |(_, address)| address);
    let domain = address.split_once('@')?.1.split(['>', ' ', '(', ',']).next()?;
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let has_name = domain.rsplit_once('.')?.1.bytes().all(|byte| byte.is_ascii_alphabetic());
    (has_name && domain.split('.').all(is_label)).then(|| domain.to_owned())
}

/// Finds these messages among the newest of a mailbox, without reading them.
fn find<'a>(imap: &mut Imap, mailbox: &str, mail: &[&'a Mail]) -> io::Result<Vec<Delivery<'a>>> {
    let count = imap.ok(&format!("EXAMINE {mailbox}"))?.exists().unwrap_or(0);
    // A UID is at least its sequence number.
    let first = (count as usize).saturating_sub(mail.len()) + 1;
    let mut found = Vec::new();
    for fetch in imap.uid_fetch(&format!("{first}:*"), "BODY.PEEK[HEADER]")? {
        let (Some(uid), Some(text)) = (fetch.uid(), fetch.get("BODY[HEADER]")) else {
            continue;
        };
        let field = |name| {
            header::value(text.bytes(), name)
                .ok_or_else(|| wire_error(format!("no {name} in {}", text.text())))
        };
        let serial: usize = field("x-serial")?.parse().map_err(io::Error::other)?;
        if let Some(mail) = mail.iter().find(|mail| mail.serial == serial) {
            found.push(Delivery {
                mail,
                uid,
                is_junked: mailbox == "Junk",
                rules: rule_names(&field("x-spam-status")?),
            });
        }
    }
    Ok(found)
}

/// The upper-case words of an `X-Spam-Status`.
fn rule_names(status: &str) -> Vec<String> {
    let words = status.split(|c: char| !c.is_ascii_uppercase() && c != '_');
    words.filter(|word| word.len() > 1).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spam_sender_uses_the_domain_in_from() {
        for (from, domain) in [
            ("\"a@name.test\" <B@News.Shop.test>", Some("news.shop.test")),
            ("b@shop.test (Shop)", Some("shop.test")),
            ("<b@[192.0.2.1]>", None),
            ("nobody", None),
        ] {
            let found = author_domain(format!("From: {from}\r\n\r\n").as_bytes());
            assert_eq!(found.as_deref(), domain, "{from}");
        }
    }
}
