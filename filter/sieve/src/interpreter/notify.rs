//! `notify` (RFC 5435), and `notify` and `denotify` of draft-martin-sieve-notify-01.

use percent_encoding::utf8_percent_encode;

use super::Interpreter;
use super::variables::check_expanded_len;
use crate::budget::Fallible;
use crate::bytes::{first_characters, lossy, truncated};
use crate::limits::VARIABLE_BYTES_MAX;
use crate::mailto::{IMPORTANCE_NORMAL, RESERVED, parse_importance, parse_method};
use crate::program::{Matcher, NotifyCommand, OldNotifyCommand};
use crate::{ActionKind, Notify};

const OLD_DEFAULT_MESSAGE: &[u8] = b"$from$: $subject$";

impl Interpreter<'_, '_> {
    pub(super) fn notify(&mut self, command: &NotifyCommand) -> Fallible<()> {
        let method = self.expand(&command.method)?;
        self.budget.charge_parsing(method.len())?;
        let notify = Notify {
            from: self.sender(command.from.as_ref())?,
            importance: match &command.importance {
                Some(importance) => parse_importance(&self.expand(importance)?)?,
                None => IMPORTANCE_NORMAL,
            },
            message: self.expand_optional(command.message.as_ref())?,
            ..parse_method(&method)?
        };
        self.add_notification(notify, Vec::new())
    }

    /// Runs the draft's `notify`, whose message becomes the body of the notification.
    pub(super) fn old_notify(&mut self, command: &OldNotifyCommand) -> Fallible<()> {
        let mut recipients = Vec::new();
        for recipient in &command.recipients {
            recipients.push(utf8_percent_encode(&self.address(recipient)?, RESERVED).to_string());
        }
        let method = format!("mailto:{}", recipients.join(",").replace("%40", "@"));
        let body = match &command.message {
            Some(message) => self.substitute(&self.expand(message)?)?,
            None => self.substitute(OLD_DEFAULT_MESSAGE)?,
        };
        let notify = Notify {
            importance: command.importance.unwrap_or(IMPORTANCE_NORMAL),
            body: Some(lossy(&body)),
            ..parse_method(method.as_bytes())?
        };
        let id = self.expand(&command.id)?.into_owned();
        self.add_notification(notify, id)
    }

    pub(super) fn denotify(
        &mut self,
        id: Option<&Matcher>,
        importance: Option<u8>,
    ) -> Fallible<()> {
        self.budget.charge_parsing(self.actions.len())?;
        let mut search = id.map(|matcher| self.search(matcher, false)).transpose()?;
        for pending in std::mem::take(&mut self.actions) {
            let is_cancelled = match &pending.action.kind {
                ActionKind::Notify(notify)
                    if importance.is_none_or(|wanted| wanted == notify.importance) =>
                {
                    search.as_mut().map_or(Ok(true), |search| search.matches(&pending.notify_id))?
                }
                _ => false,
            };
            if !is_cancelled {
                self.actions.push(pending);
            }
        }
        Ok(())
    }

    /// Adds a notification for those recipients that the script has not notified yet.
    fn add_notification(&mut self, mut notify: Notify, id: Vec<u8>) -> Fallible<()> {
        for pending in &self.actions {
            if let ActionKind::Notify(earlier) = &pending.action.kind {
                let is_new = |address: &String| {
                    !earlier.to.contains(address) && !earlier.cc.contains(address)
                };
                notify.to.retain(is_new);
                notify.cc.retain(is_new);
            }
        }
        if notify.to.is_empty() && notify.cc.is_empty() {
            self.trace(None, || "notify: no new recipient".into());
            return Ok(());
        }
        self.add_action(ActionKind::Notify(notify), id)
    }

    /// Replaces `$from$`, `$env-from$`, `$subject$`, `$text$` and `$text[n]$`.
    fn substitute(&self, mut rest: &[u8]) -> Fallible<Vec<u8>> {
        let mut result = Vec::new();
        while let Some(start) = memchr::memchr(b'$', rest) {
            result.extend(&rest[..start]);
            rest = &rest[start + 1..];
            let name = &rest[..memchr::memchr(b'$', rest).unwrap_or(0)];
            self.budget.charge_parsing(name.len())?;
            match self.placeholder(&lossy(name).to_ascii_lowercase())? {
                Some(value) => {
                    self.budget.charge(value.len())?;
                    check_expanded_len(result.len() + value.len())?;
                    result.extend(value);
                    rest = &rest[name.len() + 1..];
                }
                None => result.push(b'$'),
            }
        }
        result.extend(rest);
        Ok(result)
    }

    fn placeholder(&self, name: &str) -> Fallible<Option<&[u8]>> {
        let input = self.round.input;
        let characters = match name {
            "env-from" => return Ok(Some(input.envelope.from.as_bytes())),
            "from" | "subject" => {
                let field = self.round.header.find(name.as_bytes(), self.budget)?.next();
                return Ok(Some(field.map_or(&[], |(_, field)| field.text())));
            }
            "text" => Some(usize::MAX),
            _ => name.strip_prefix("text[").and_then(|rest| rest.strip_suffix(']')?.parse().ok()),
        };
        let Some(characters) = characters else {
            return Ok(None);
        };
        let parts = input.message.parts();
        self.budget.charge_parsing(parts.len())?;
        let text = parts
            .iter()
            .find(|part| part.is_text())
            .map_or(&[][..], |part| part.text(input.message.raw));
        Ok(Some(first_characters(truncated(text, VARIABLE_BYTES_MAX), characters)))
    }
}
