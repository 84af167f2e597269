//! Applies the [rules](super::rules) to replies.

use std::net::IpAddr;

use mailrook_types::{Address, Domain};

use super::{
    rules::{Cause, Meaning, RULES},
    scope::{MailTraits, PauseScope, Subject},
};
use crate::{AttemptResults, DeliveryDiagnostic, DeliveryResult};

/// True if a reply to the attempt is a limit.
pub(crate) fn has_limit(results: &AttemptResults) -> bool {
    results.results.iter().filter_map(failure).any(is_limit)
}

/// True if the reply asks for less mail of some kind.
pub(crate) fn is_limit(status: &DeliveryDiagnostic) -> bool {
    cause(status, None).is_some()
}

/// True if the reply to this recipient is a limit on more than one message or mailbox.
pub(crate) fn is_general_limit(status: &DeliveryDiagnostic, recipient: &Address) -> bool {
    let cause = cause(status, Some(&MailTraits::for_recipient(recipient)));
    !matches!(cause, None | Some(Cause::Message | Cause::Mailbox))
}

/// True if the reply says that this client has too many connections.
pub(crate) fn is_connection_limit(status: &DeliveryDiagnostic) -> bool {
    cause(status, None) == Some(Cause::Connections)
}

/// True if the reply says that the session has carried too many messages.
pub(crate) fn is_session_limit(reply: &str) -> bool {
    meanings(&normalise(reply, "", None)).any(|meaning| meaning == Meaning::SessionLimit)
}

/// Lists the scopes that the replies to an attempt limit, each once, with its reply.
pub(super) fn limited_scopes<'a>(
    results: &'a AttemptResults,
    mail: &MailTraits,
) -> Vec<(PauseScope, &'a DeliveryDiagnostic)> {
    let mut scopes: Vec<(PauseScope, _)> = Vec::new();
    for (result, mailbox) in results.results.iter().zip(&mail.mailboxes) {
        let Some(status) = failure(result) else { continue };
        let Some(cause) = cause(status, Some(mail)) else { continue };
        let reply = status.reply.as_deref().unwrap_or_default();
        let subject = match cause {
            Cause::Client | Cause::Connections | Cause::RecipientDomain => Some(Subject::All),
            Cause::SenderDomain => named_sender(reply, mail),
            Cause::Message => mail.origin.clone().map(|origin| Subject::Message(origin.message)),
            Cause::Mailbox => {
                // A 421, or a reply to the data, is the result of every recipient.
                let is_own = results.results.iter().filter(|other| *other == result).count() == 1;
                // Several RCPT commands can also get the same reply, as from Gmail. A mailbox
                // status (RFC 3463 §3.3) that names nobody is taken for that.
                let is_for_each = status.status.starts_with("4.2.")
                    && !reply.starts_with("421")
                    && !words(reply).any(|word| mail.mailboxes.contains(&word));
                let is_named = is_own || is_for_each || words(reply).any(|word| word == *mailbox);
                is_named.then(|| Subject::Mailbox(mailbox.clone()))
            }
        };
        let destination = (cause == Cause::RecipientDomain).then(|| mail.destination.clone());
        if let Some(scope) = subject.map(|subject| PauseScope { subject, destination })
            && scopes.iter().all(|(known, _)| *known != scope)
        {
            scopes.push((scope, status));
        }
    }
    scopes
}

pub(super) fn failure(result: &DeliveryResult) -> Option<&DeliveryDiagnostic> {
    match result {
        DeliveryResult::Deferred(status) | DeliveryResult::Refused(status) => Some(status),
        DeliveryResult::Delivered { .. } | DeliveryResult::NotAttempted => None,
    }
}

/// Returns the subject of a limit; `None` for any other reply.
fn cause(status: &DeliveryDiagnostic, mail: Option<&MailTraits>) -> Option<Cause> {
    let text = normalise(status.reply.as_deref()?, &status.status, mail);
    let verdict = meanings(&text).find(|meaning| !matches!(meaning, Meaning::Names(_)))?;
    let named = meanings(&text).find_map(|meaning| match meaning {
        Meaning::LimitOn(cause) | Meaning::Names(cause) => Some(cause),
        _ => None,
    });
    matches!(verdict, Meaning::Limit | Meaning::LimitOn(_)).then(|| named.unwrap_or(Cause::Client))
}

fn meanings(text: &str) -> impl Iterator<Item = Meaning> {
    let has_phrase = move |phrase: &&str| {
        phrase.split('*').try_fold(text, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    };
    let rows = RULES.iter().filter(move |(_, phrases)| phrases.iter().any(has_phrase));
    rows.map(|row| row.0).take_while(|meaning| *meaning != Meaning::Quotation)
}

/// Chooses among the addresses and domains of author and envelope, which differ in forwarded mail.
fn named_sender(reply: &str, mail: &MailTraits) -> Option<Subject> {
    let is_about_domain = words(reply).any(|word| {
        matches!(&*word, "domain" | "dkim" | "spf")
            || (!word.contains('@') && mail.sender_domains().any(|own| names(&word, own)))
    });
    if !is_about_domain && let Some(address) = words(reply).find(|it| mail.senders.contains(it)) {
        return Some(Subject::Sender(address));
    }
    let named = mail.sender_domains().find(|own| words(reply).any(|word| names(&word, own)));
    let has = |wanted: &str| words(reply).any(|word| word == wanted);
    let by_spf = mail.envelope_domain.as_ref().filter(|_| has("spf") && !has("dkim"));
    by_spf.or(named).or(mail.sender_domains().next()).cloned().map(Subject::SenderDomain)
}

/// True if the word is the domain, a parent of it, or an address in it.
fn names(word: &str, domain: &Domain) -> bool {
    let name = word.rsplit('@').next().unwrap_or(word);
    let rest = domain.as_str().strip_suffix(name).filter(|_| name.contains('.'));
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Brings a reply into the form of the rules, without the addresses, which a sender can choose.
fn normalise(reply: &str, status: &str, mail: Option<&MailTraits>) -> String {
    let detail = status.strip_prefix("4.7.").and_then(|detail| detail.parse().ok());
    let class = if matches!(detail, Some(500..=899_u16)) { "4.7.5xx" } else { status };
    let is_sender = |word: &str| {
        mail.is_some_and(|mail| mail.sender_domains().any(|domain| names(word, domain)))
    };
    let mut text = "^".to_owned();
    // Each line of a long reply repeats the status.
    for (at, word) in words(reply).filter(|word| word != status).enumerate() {
        let plain = word.replace(|c: char| !c.is_alphanumeric() && c != '.', " ");
        text += match word {
            _ if mail.is_some_and(|mail| mail.mailboxes.contains(&word)) => "<recipient>",
            _ if is_sender(&word) => "<sender>",
            _ if word.contains('@') => "<address>",
            _ if word.parse::<IpAddr>().is_ok() => "<ip>",
            // Of a URL, only the fragment counts: Comcast's code is there.
            _ if word.contains("://") => word.split_once('#').map_or("", |(_, code)| code),
            _ => &plain,
        };
        text.push(' ');
        if at == 0 && !class.is_empty() {
            text.extend([class, " "]);
        }
    }
    // Postfix puts this before any reply to RCPT, whatever its cause.
    text.replace("<recipient> recipient address rejected ", "")
}

fn words(reply: &str) -> impl Iterator<Item = String> {
    let words = reply.split(|c: char| c.is_whitespace() || "<>[](),;".contains(c));
    let words = words.map(|word| word.trim_matches(|c: char| ".:!?'\"".contains(c)));
    words.filter(|word| !word.is_empty()).map(str::to_lowercase)
}

#[cfg(test)]
mod tests;
