//! Commands that produce an [`Action`](crate::Action).

use super::arguments::Arguments;
use super::comparisons::MatchOptions;
use super::lints::check_mailbox_encoding;
use super::strings::check_literals;
use super::{Compiled, Compiler};
use crate::address::parse_outgoing;
use crate::flags::parse_special_use;
use crate::mailto::{parse_importance, parse_method};
use crate::program::{
    ActionCommand, NotifyCommand, OldNotifyCommand, StoreCommand, Text, VacationCommand,
};

const SECONDS_PER_DAY: u64 = 86_400;

/// Priorities of the old `notify`, in the order of `:importance`.
const PRIORITIES: [&str; 3] = ["high", "normal", "low"];

impl Compiler {
    pub(super) fn action(&mut self, arguments: &mut Arguments<'_>) -> Compiled<ActionCommand> {
        Ok(match arguments.name() {
            "keep" | "fileinto" => ActionCommand::Store(self.store(arguments)?),
            "discard" => ActionCommand::Discard,
            "redirect" => self.redirect(arguments)?,
            name @ ("reject" | "ereject") => ActionCommand::Reject {
                reason: self.text(arguments, "the reason")?,
                extended: name == "ereject",
            },
            "vacation" => ActionCommand::Vacation(self.vacation(arguments)?),
            "notify" if self.has("notify") => ActionCommand::OldNotify(self.old_notify(arguments)?),
            "notify" => ActionCommand::Notify(self.notify(arguments)?),
            "denotify" => self.denotify(arguments)?,
            name => return Err(arguments.at.problem(format!("unknown command '{name}'"))),
        })
    }

    /// Checks that the script has required the extension that defines the tag read last.
    pub(super) fn need_for_tag(&self, extension: &str, arguments: &Arguments<'_>) -> Compiled<()> {
        self.need(extension, arguments.at, &arguments.last_tag())
    }

    fn store(&mut self, arguments: &mut Arguments<'_>) -> Compiled<StoreCommand> {
        let is_fileinto = arguments.name() == "fileinto";
        let mut store = StoreCommand::default();
        while let Some(tag) = arguments.tag()? {
            match tag {
                "flags" => {
                    self.need_for_tag("imap4flags", arguments)?;
                    store.flags = Some(self.flag_list(arguments)?);
                }
                "copy" if is_fileinto => self.need_for_tag("copy", arguments)?,
                "create" if is_fileinto => self.need_for_tag("mailbox", arguments)?,
                "specialuse" if is_fileinto => {
                    self.need_for_tag("special-use", arguments)?;
                    store.special_use =
                        Some(self.checked_text(arguments, "the attribute", parse_special_use)?);
                }
                _ => return Err(arguments.unknown_tag()),
            }
        }
        store.copy = arguments.has_tag("copy");
        store.create = arguments.has_tag("create");
        if is_fileinto {
            store.mailbox = Some(self.text(arguments, "the mailbox")?);
            self.warn_unless(arguments.at, store.mailbox.as_slice(), check_mailbox_encoding);
        }
        Ok(store)
    }

    fn redirect(&mut self, arguments: &mut Arguments<'_>) -> Compiled<ActionCommand> {
        let line = arguments.at.line;
        while let Some(tag) = arguments.tag()? {
            match tag {
                "copy" => self.need_for_tag("copy", arguments)?,
                _ => return Err(arguments.unknown_tag()),
            }
        }
        let address = self.checked_text(arguments, "the address", parse_outgoing)?;
        if let (Some(Ok(target)), false) =
            (address.literal().map(parse_outgoing), self.is_unreachable)
        {
            self.script.redirects.push((line, target));
        }
        self.script.has_computed_target |= address.literal().is_none();
        let copy = arguments.has_tag("copy");
        Ok(ActionCommand::Redirect { address, copy })
    }

    fn vacation(&mut self, arguments: &mut Arguments<'_>) -> Compiled<VacationCommand> {
        let mut vacation = VacationCommand::default();
        let (mut subject, mut from) = (&[][..], &[][..]);
        while let Some(tag) = arguments.tag()? {
            match tag {
                // RFC 5230 §4.1: the minimum is at least a day.
                "days" => {
                    let days = arguments.number("the period")?.max(1);
                    vacation.period_seconds = Some(days.saturating_mul(SECONDS_PER_DAY));
                }
                "seconds" => {
                    self.need_for_tag("vacation-seconds", arguments)?;
                    vacation.period_seconds = Some(arguments.number("the period")?);
                }
                "subject" => {
                    subject = arguments.string("the subject")?;
                    vacation.subject = Some(self.template(arguments.at, subject)?);
                }
                "from" => {
                    from = arguments.string("the sender")?;
                    let text = self.template(arguments.at, from)?;
                    check_literals(arguments.at, std::slice::from_ref(&text), parse_outgoing)?;
                    vacation.from = Some(text);
                }
                "addresses" => vacation.addresses = self.texts(arguments, "the addresses")?,
                "handle" => vacation.handle = self.text(arguments, "the handle")?,
                "mime" => vacation.mime = true,
                _ => return Err(arguments.unknown_tag()),
            }
        }
        arguments.exclusive(&["days", "seconds"])?;
        let reason = arguments.string("the reason")?;
        vacation.reason = self.template(arguments.at, reason)?;
        if !arguments.has_tag("handle") {
            // Strings have no NUL, so different arguments give different handles (§4.2).
            let mime: &[u8] = if vacation.mime { b"mime" } else { b"" };
            vacation.handle = Text::Literal([subject, from, mime, reason].join(&0));
        }
        Ok(vacation)
    }

    fn notify(&mut self, arguments: &mut Arguments<'_>) -> Compiled<NotifyCommand> {
        let mut notify = NotifyCommand::default();
        while let Some(tag) = arguments.tag()? {
            match tag {
                "from" => {
                    notify.from =
                        Some(self.checked_text(arguments, "the sender", parse_outgoing)?)
                }
                "importance" => {
                    notify.importance =
                        Some(self.checked_text(arguments, "the importance", parse_importance)?);
                }
                // mailto has no options (RFC 5436 §2.5).
                "options" => drop(self.texts(arguments, "the options")?),
                "message" => notify.message = Some(self.text(arguments, "the message")?),
                _ => return Err(arguments.unknown_tag()),
            }
        }
        notify.method = self.checked_text(arguments, "the method", parse_method)?;
        match notify.method.literal().map(parse_method) {
            Some(Ok(uri)) => self.script.notified.extend([uri.to, uri.cc].concat()),
            _ => self.script.has_computed_target = true,
        }
        Ok(notify)
    }

    fn old_notify(&mut self, arguments: &mut Arguments<'_>) -> Compiled<OldNotifyCommand> {
        let mut notify = OldNotifyCommand::default();
        while let Some(tag) = arguments.tag()? {
            match tag {
                "method" => {
                    if !self.constant(arguments, "the method")?.eq_ignore_ascii_case(b"mailto") {
                        return Err(arguments
                            .at
                            .problem("only the method \"mailto\" is supported"));
                    }
                }
                "id" => notify.id = self.text(arguments, "the id")?,
                "options" => {
                    notify.recipients = self.texts(arguments, "the recipients")?;
                    check_literals(arguments.at, &notify.recipients, parse_outgoing)?;
                }
                "message" => notify.message = Some(self.text(arguments, "the message")?),
                _ if PRIORITIES.contains(&tag) => {}
                _ => return Err(arguments.unknown_tag()),
            }
        }
        for recipient in &notify.recipients {
            match recipient.literal().map(parse_outgoing) {
                Some(Ok(to)) => self.script.notified.push(to),
                _ => self.script.has_computed_target = true,
            }
        }
        notify.importance = priority(arguments)?;
        // The message may have `$text$`.
        self.read_body();
        Ok(notify)
    }

    fn denotify(&mut self, arguments: &mut Arguments<'_>) -> Compiled<ActionCommand> {
        let mut id = None;
        while let Some(tag) = arguments.tag()? {
            if !PRIORITIES.contains(&tag) {
                let mut options = MatchOptions::default();
                self.match_option(tag, arguments, &mut options)?;
                id = Some(self.matcher(arguments, options)?);
            }
        }
        let importance = priority(arguments)?;
        Ok(ActionCommand::Denotify { id, importance })
    }
}

fn priority(arguments: &Arguments<'_>) -> Compiled<Option<u8>> {
    arguments.exclusive(&PRIORITIES)?;
    let given = (1..).zip(PRIORITIES).find(|(_, tag)| arguments.has_tag(tag));
    Ok(given.map(|(importance, _)| importance))
}
