//! Describes the actions of a script run as a real delivery would perform them.

use mailrook_sieve::{Action, ActionKind, Message, Store, Vacation};
use mailrook_sieve_mail::{
    GeneratedMail, Suppression, Trigger, check_vacation, is_from_any, is_redirect_loop,
    notification, parse_mailbox, reject_notice, reject_reply_text, split_delivery_fields,
    vacation_period, vacation_reply,
};
use mailrook_types::{Address, RecipientDelimiters, ReversePath};

use super::{account::AssumedAccount, report::Effect};

pub(super) fn describe(
    actions: &[Action],
    message: &Message<'_>,
    trigger: &Trigger<'_>,
    account: &AssumedAccount<'_>,
    blocked: &[Address],
) -> Vec<Effect> {
    let is_junk = |action: &Action| {
        let ActionKind::Store(request) = &action.kind else {
            return false;
        };
        let mailbox = store(request, account).mailbox;
        mailbox.is_some_and(|name| name == "Junk" || name.starts_with("Junk/"))
    };
    let filed = Trigger { is_spam: trigger.is_spam || actions.iter().any(is_junk), ..*trigger };
    let describe = |action: &Action| {
        let header = action.header.as_deref().unwrap_or(message.header());
        let content = || Some([header, message.body()].concat());
        let effect = match &action.kind {
            ActionKind::Store(request) => Effect { content: content(), ..store(request, account) },
            ActionKind::Redirect { address } => {
                let obstacle = redirect_obstacle(address, trigger, account.delimiters, blocked);
                Effect {
                    action: "redirect",
                    to: vec![address.clone()],
                    sent: Some(obstacle.is_none()),
                    suppressed: obstacle.map(|(code, _)| code),
                    notes: Vec::from_iter(obstacle.map(|(_, why)| format!("not sent: {why}"))),
                    content: content().filter(|_| obstacle.is_none()),
                    ..Effect::default()
                }
            }
            ActionKind::Reject { reason, extended } => {
                let name = if *extended { "ereject" } else { "reject" };
                reject(name, reason, trigger, account.recipient)
            }
            ActionKind::Vacation(request) => vacation(request, &filed),
            ActionKind::Notify(request) => {
                with_author("notify", request.from.as_deref(), trigger, |trigger| {
                    notification(request, trigger)
                })
            }
            ActionKind::Discard => Effect { action: "discard", ..Effect::default() },
        };
        Effect { line: (action.line > 0).then_some(action.line), ..effect }
    };
    let mut effects: Vec<Effect> = actions.iter().map(describe).collect();
    if let Some(why) = reason_to_keep(&effects, trigger)
        && effects.iter().all(|effect| effect.mailbox.is_none())
    {
        let keep = Store { keep: true, ..Store::default() };
        effects.push(Effect {
            notes: vec![format!("kept because {why}")],
            content: Some(trigger.message.to_vec()),
            ..store(&keep, account)
        });
    }
    effects
}

/// Reason why delivery would keep a message that the script redirects.
fn reason_to_keep(effects: &[Effect], trigger: &Trigger<'_>) -> Option<&'static str> {
    let mut redirects = effects.iter().filter(|effect| effect.action == "redirect");
    redirects.find_map(|redirect| match (redirect.sent, trigger.sender) {
        (Some(false), _) => Some("a redirect is left out"),
        (_, ReversePath::Null) => Some("the sender is null, so a failed redirect could not bounce"),
        _ => None,
    })
}

/// Returns the reason why a real delivery would skip a redirect, as a code and a description.
fn redirect_obstacle(
    address: &str,
    trigger: &Trigger<'_>,
    delimiters: RecipientDelimiters,
    blocked: &[Address],
) -> Option<(&'static str, &'static str)> {
    let Ok(target) = Address::parse_lenient(address) else {
        return Some(("invalid_address", "the address is invalid"));
    };
    // Delivery asks the directory, which also knows the account's aliases.
    let users = delimiters.users(&target);
    let is_owner = |address: &Address| address.to_lowercase() == trigger.owner.to_lowercase();
    // A message saved from a mailbox begins with the fields of its own delivery.
    let (_, received) = split_delivery_fields(trigger.message);
    if trigger.is_spam {
        Some(("spam", "spam is not forwarded"))
    } else if is_from_any(received, blocked) {
        Some(("blocked_sender", "the sender is blocked"))
    } else if is_owner(&target) || users.iter().any(is_owner) {
        Some(("loop", "mail loop: the target is the account itself"))
    } else if is_redirect_loop(received, trigger.owner, &target) {
        Some(("loop", "mail loop, according to Delivered-To"))
    } else {
        None
    }
}

fn store(request: &Store, account: &AssumedAccount<'_>) -> Effect {
    let target = account.target(request);
    Effect {
        action: if request.keep { "keep" } else { "fileinto" },
        mailbox: Some(target.mailbox),
        flags: Some(request.flags.clone()),
        create: Some(target.is_created),
        notes: target.note.into_iter().collect(),
        ..Effect::default()
    }
}

fn reject(name: &'static str, reason: &str, trigger: &Trigger<'_>, recipient: &Address) -> Effect {
    let mut effect = mail(name, reject_notice(trigger, recipient, reason));
    let reply = format!("SMTP reply: 550 5.7.1 {}", reject_reply_text(reason));
    let notice = "a notice is needed only if the message was accepted for other recipients";
    effect.notes.splice(0..0, [reply, notice.to_owned()]);
    effect.reason = Some(reason.to_owned());
    effect
}

fn vacation(request: &Vacation, trigger: &Trigger<'_>) -> Effect {
    let to = check_vacation(request, trigger);
    let mut effect = with_author("vacation", request.from.as_deref(), trigger, |trigger| {
        Ok(vacation_reply(request, trigger, to?, &[]))
    });
    let seconds = vacation_period(request).as_secs();
    effect.period_seconds = Some(seconds);
    if effect.sent == Some(true) && seconds > 0 {
        let period = match seconds % 86_400 {
            0 => crate::counted(seconds / 86_400, "day", "days"),
            _ => crate::counted(seconds, "second", "seconds"),
        };
        effect.notes.push(format!("at most one reply to this sender in {period}"));
    }
    effect
}

/// Builds a message, assuming that `from` is one of the account's aliases. Only a server could
/// check that assumption.
fn with_author(
    action: &'static str,
    from: Option<&str>,
    trigger: &Trigger<'_>,
    build: impl FnOnce(&Trigger<'_>) -> Result<GeneratedMail, Suppression>,
) -> Effect {
    let author = from.and_then(parse_mailbox).map(|(_, address)| address);
    let assumed = author.filter(|author| !trigger.is_own(author));
    let aliases = [trigger.aliases, assumed.as_slice()].concat();
    let trigger = Trigger { aliases: &aliases, ..*trigger };
    let mut effect = mail(action, build(&trigger));
    if let Some(author) = assumed.filter(|_| effect.sent == Some(true)) {
        let note = format!("from {author} only if that is an address of the account");
        effect.notes.push(note);
    }
    effect
}

fn mail(action: &'static str, result: Result<GeneratedMail, Suppression>) -> Effect {
    match result {
        Ok(mail) => Effect {
            action,
            sent: Some(true),
            to: mail.recipients.iter().map(Address::to_string).collect(),
            content: Some(mail.content),
            ..Effect::default()
        },
        Err(reason) => Effect {
            action,
            sent: Some(false),
            suppressed: Some(reason.code()),
            notes: vec![format!("not sent: {reason}")],
            ..Effect::default()
        },
    }
}
