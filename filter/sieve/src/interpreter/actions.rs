//! Collects one script's actions, merges repeated ones and refuses those that conflict
//! (RFC 5228 §2.10, RFC 5429 §2.4, RFC 5230 §4.7).

use super::Interpreter;
use crate::address::parse_outgoing;
use crate::budget::Fallible;
use crate::bytes::{lossy, quoted};
use crate::flags::{self, parse_special_use};
use crate::limits::REDIRECTS_MAX;
use crate::program::{ActionCommand, StoreCommand, Text, VacationCommand};
use crate::{Action, ActionKind, Store, Vacation};

pub(super) const INBOX: &str = "INBOX";

/// Maximum length of a mailbox name that is passed on; the store's own limit is lower.
const MAILBOX_NAME_BYTES_MAX: usize = 4 << 10;

/// Action of a script that is still running.
pub(super) struct PendingAction {
    pub action: Action,
    /// `:id` of the old `notify`, by which `denotify` cancels it.
    pub notify_id: Vec<u8>,
}

impl Interpreter<'_, '_> {
    pub(super) fn act(&mut self, command: &ActionCommand) -> Fallible<()> {
        let (kind, cancels_keep) = match command {
            ActionCommand::Store(store) => (ActionKind::Store(self.store(store)?), !store.copy),
            ActionCommand::Discard => (ActionKind::Discard, true),
            ActionCommand::Redirect { address, copy } => {
                let address = self.address(address)?;
                (ActionKind::Redirect { address }, !copy)
            }
            ActionCommand::Reject { reason, extended } => {
                let (reason, extended) = (self.expand_string(reason)?, *extended);
                (ActionKind::Reject { reason, extended }, true)
            }
            ActionCommand::Vacation(vacation) => {
                (ActionKind::Vacation(self.vacation(vacation)?), false)
            }
            ActionCommand::Notify(notify) => return self.notify(notify),
            ActionCommand::OldNotify(notify) => return self.old_notify(notify),
            ActionCommand::Denotify { id, importance } => {
                return self.denotify(id.as_ref(), *importance);
            }
        };
        self.cancels_implicit_keep |= cancels_keep;
        self.add_action(kind, Vec::new())
    }

    pub(super) fn address(&self, text: &Text) -> Fallible<String> {
        let text = self.expand(text)?;
        self.budget.charge_parsing(text.len())?;
        parse_outgoing(&text)
    }

    /// Expands a `:from`. An invalid one is ignored (RFC 5230 §4.3, RFC 5436 §2.3).
    pub(super) fn sender(&self, from: Option<&Text>) -> Fallible<Option<String>> {
        let from = self.expand_optional(from)?;
        self.budget.charge_parsing(from.as_ref().map_or(0, String::len))?;
        Ok(from.filter(|from| parse_outgoing(from.as_bytes()).is_ok()))
    }

    fn store(&self, command: &StoreCommand) -> Fallible<Store> {
        let flags = match &command.flags {
            Some(lists) => self.expand_list(lists)?.join(&b' '),
            None => self.variables.flags.clone(),
        };
        let special_use = self.expand_optional(command.special_use.as_ref())?;
        Ok(Store {
            mailbox: match &command.mailbox {
                Some(name) => mailbox_name(&self.expand(name)?)?,
                None => INBOX.into(),
            },
            keep: command.mailbox.is_none(),
            flags: flags::to_names(&self.normalize_flags(&flags, b"")?),
            create: command.create,
            special_use: special_use.map(|name| parse_special_use(name.as_bytes())).transpose()?,
        })
    }

    fn vacation(&self, command: &VacationCommand) -> Fallible<Vacation> {
        Ok(Vacation {
            reason: self.expand_string(&command.reason)?,
            mime: command.mime,
            subject: self.expand_optional(command.subject.as_ref())?,
            from: self.sender(command.from.as_ref())?,
            addresses: self
                .expand_list(&command.addresses)?
                .iter()
                .map(|address| lossy(address))
                .collect(),
            period_seconds: command.period_seconds,
            handle: self.expand_string(&command.handle)?,
        })
    }

    pub(super) fn add_action(&mut self, kind: ActionKind, notify_id: Vec<u8>) -> Fallible<()> {
        self.budget.charge_parsing(self.actions.len())?;
        self.trace(None, || describe(&kind));
        let mut is_repeated = false;
        for PendingAction { action: earlier, .. } in &mut self.actions {
            if conflicts(&earlier.kind, &kind) || conflicts(&kind, &earlier.kind) {
                let (new, old, line) = (name(&kind), name(&earlier.kind), earlier.line);
                return Err(format!("'{new}' cannot be combined with the '{old}' of line {line}"));
            }
            if !is_same_target(&earlier.kind, &kind) {
                continue;
            }
            match (&mut earlier.kind, &kind) {
                // The last flags win (RFC 5232 §3). A keep stays apart until the chain has ended.
                (ActionKind::Store(earlier), ActionKind::Store(store)) => {
                    earlier.flags.clone_from(&store.flags);
                    earlier.create |= store.create;
                    is_repeated |= earlier.keep == store.keep;
                }
                _ => is_repeated = true,
            }
        }
        if is_repeated {
            return Ok(());
        }
        self.check_limits(&kind)?;
        let action = Action {
            kind,
            chain_index: self.chain_index,
            line: self.line,
            header: self.round.header.edited(self.budget)?,
        };
        self.actions.push(PendingAction { action, notify_id });
        Ok(())
    }

    fn check_limits(&self, kind: &ActionKind) -> Fallible<()> {
        let limits = &self.round.input.limits;
        let count = |is: fn(&ActionKind) -> bool| {
            self.actions.iter().filter(|other| is(&other.action.kind)).count()
        };
        let redirects = count(|kind| matches!(kind, ActionKind::Redirect { .. }));
        match kind {
            ActionKind::Redirect { .. } if redirects >= REDIRECTS_MAX => {
                return Err(format!("more than {REDIRECTS_MAX} 'redirect' actions"));
            }
            ActionKind::Redirect { .. } => {}
            _ if self.actions.len() - redirects >= limits.actions_max => {
                return Err(format!("more than {} actions", limits.actions_max));
            }
            ActionKind::Notify(_)
                if count(|kind| matches!(kind, ActionKind::Notify(_)))
                    >= limits.notifications_max =>
            {
                return Err(format!("more than {} 'notify' actions", limits.notifications_max));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Checks a mailbox name as far as is possible without the store.
pub(super) fn mailbox_name(bytes: &[u8]) -> Fallible<String> {
    match std::str::from_utf8(bytes) {
        Ok(name) if name.eq_ignore_ascii_case(INBOX) => Ok(INBOX.into()),
        Ok(name) if name.len() <= MAILBOX_NAME_BYTES_MAX => Ok(name.into()),
        Ok(_) => Err(format!("the mailbox name {} is too long", quoted(bytes))),
        Err(_) => Err(format!("the mailbox name {} is not valid UTF-8", quoted(bytes))),
    }
}

/// True if both actions have the same target, so that the second would be a duplicate.
pub(super) fn is_same_target(first: &ActionKind, second: &ActionKind) -> bool {
    match (first, second) {
        (ActionKind::Store(first), ActionKind::Store(second)) => first.mailbox == second.mailbox,
        (ActionKind::Reject { .. }, ActionKind::Reject { .. })
        | (ActionKind::Vacation(_), ActionKind::Vacation(_)) => true,
        _ => first == second,
    }
}

fn conflicts(first: &ActionKind, second: &ActionKind) -> bool {
    match first {
        ActionKind::Reject { .. } => !matches!(second, ActionKind::Discard | ActionKind::Notify(_)),
        ActionKind::Vacation(_) => matches!(second, ActionKind::Vacation(_)),
        _ => false,
    }
}

fn name(kind: &ActionKind) -> &'static str {
    match kind {
        ActionKind::Store(store) if store.keep => "keep",
        ActionKind::Store(_) => "fileinto",
        ActionKind::Redirect { .. } => "redirect",
        ActionKind::Reject { extended: true, .. } => "ereject",
        ActionKind::Reject { .. } => "reject",
        ActionKind::Vacation(_) => "vacation",
        ActionKind::Notify(_) => "notify",
        ActionKind::Discard => "discard",
    }
}

fn describe(kind: &ActionKind) -> String {
    let target = match kind {
        ActionKind::Store(store) if !store.keep => &store.mailbox,
        ActionKind::Redirect { address } => address,
        ActionKind::Notify(notify) => &notify.method,
        _ => return name(kind).into(),
    };
    format!("{} {}", name(kind), quoted(target.as_bytes()))
}
