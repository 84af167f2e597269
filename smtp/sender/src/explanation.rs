//! Plain-language explanation of a failure or delay for the sender, chosen by the enhanced status
//! code (RFC 3463), or by the reply if the code is missing or known to mislead.

use mailrook_types::Domain;

use crate::DeliveryDiagnostic;

/// Subject and detail of an enhanced status code (RFC 3463 §2).
type Cause = (u16, u16);

/// Permanent replies of large providers whose code is missing or has another meaning: the code
/// sent, a phrase of the reply in lower case, and the code meant.
const PROVIDER_REPLIES: &[(Cause, &str, Cause)] = &[
    // Microsoft 365, Exchange and Outlook.com. In RFC 7505 §4.1, X.1.10 is a null MX.
    ((4, 1), "recipient address rejected", (1, 1)),
    ((1, 10), "recipientnotfound", (1, 1)),
    ((1, 10), "recipient not found", (1, 1)),
    ((5, 0), "mailbox unavailable", (1, 1)),
    ((4, 14), "hop count exceeded", (4, 6)),
    ((2, 2), "submission quota", (0, 0)),
    // Yahoo and QQ Mail.
    ((0, 0), "mailbox not found", (1, 1)),
    ((0, 0), "this user doesn't have a", (1, 1)),
    ((0, 0), "mailbox is disabled", (2, 1)),
    ((0, 0), "message too large", (3, 4)),
    // Gmail.
    ((2, 1), "receiving mail at a rate", (0, 0)),
    // Exim, which sends no enhanced codes, and the standard text for 552 (RFC 5321 §4.2.3).
    ((0, 0), "message size exceeds", (3, 4)),
    ((0, 0), "exceeded storage allocation", (2, 2)),
    ((0, 0), "mailbox is full", (2, 2)),
    ((0, 0), "mailbox full", (2, 2)),
];

/// Explains a status. Returns `None` if the locally generated reason should be used instead.
/// `domain` is the recipient's domain, if it may be disclosed.
pub(crate) fn explain_status(
    status: &DeliveryDiagnostic,
    domain: Option<&Domain>,
) -> Option<String> {
    let place = domain.map_or("for this address".to_owned(), |domain| format!("for {domain}"));
    let is_ours = status.reply.is_none();
    let is_deferral = status.reply.as_ref().is_some_and(|reply| reply.starts_with('4'));
    let sentence = match cause(status) {
        (1, 1 | 3) => "There is no such address. Please check the spelling.",
        (1, 2) => "The recipient's domain was not found. Please check the spelling after the @.",
        (1, 6) => "This address is no longer in use.",
        (1, 7 | 8) => "The recipient's mail server does not accept the sender address.",
        (1, 10) => return Some(format!("The mail system {place} does not accept mail.")),
        (1, 0..=9) => "The recipient's mail server does not accept mail for this address.",
        (2, 2) => "The mailbox is full.",
        (2, 3) | (3, 4) => "The message is too large for the recipient's mail server.",
        (2, 0..=4) if !is_deferral => "This mailbox does not accept mail.",
        (3, _) if is_ours => "This mail system cannot deliver the message at the moment.",
        (3, _) => "The recipient's mail server cannot accept mail at the moment.",
        (4, 4) if is_ours => return Some(format!("There is no mail server {place}.")),
        (4, 6) => {
            "Mail to this address is caught in a forwarding loop. Only the administrator of the \
             address can fix this."
        }
        // A server that replied was reached.
        (4, _) if is_ours => return Some(format!("The mail server {place} could not be reached.")),
        (5, 3) => "The message has too many recipients for the recipient's mail server.",
        (6, _) => "The recipient's mail server cannot accept this type of message.",
        (7, 4 | 5 | 10 | 30) if is_ours => {
            return Some(format!(
                "The required secure connection to the mail server {place} could not be established."
            ));
        }
        (7, 8) => {
            "This mail system could not log in to its relay host. Please contact your mail administrator."
        }
        _ if is_ours => return None,
        _ if is_deferral => "The recipient's mail server cannot accept the message at the moment.",
        _ => "The recipient's mail server rejected this message.",
    };
    Some(sentence.to_owned())
}

/// Like [`explain_status`], for the status of a forwarding target. The sender wrote to another
/// address, which exists.
pub(crate) fn explain_forward_status(status: &DeliveryDiagnostic) -> Option<String> {
    let sentence = explain_status(status, None)?;
    Some(match cause(status) {
        (1, 1 | 2 | 3 | 6) => {
            "This address exists, but forwards its mail to an address that does not.".to_owned()
        }
        (4, 6) => sentence,
        _ => format!("{sentence} This concerns the address that the mail is forwarded to."),
    })
}

/// Cause of a status, corrected by [`PROVIDER_REPLIES`].
fn cause(status: &DeliveryDiagnostic) -> Cause {
    let mut numbers = status.status.split('.').skip(1);
    let mut next = || numbers.next().and_then(|n| n.parse().ok()).unwrap_or(0);
    let sent: Cause = (next(), next());
    let reply = status.reply.as_deref().unwrap_or("").to_ascii_lowercase();
    PROVIDER_REPLIES
        .iter()
        .find(|(code, phrase, _)| *code == sent && reply.starts_with('5') && reply.contains(phrase))
        .map_or(sent, |&(_, _, meant)| meant)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::domain;

    /// Words of the explanation, and a reply. The providers' replies are shortened from those
    /// that the Sisimai bounce parser and Microsoft's support pages record.
    const REPLIES: &str = "\
        # Gmail
        no such address | 550 5.1.1 The email account that you tried to reach does not exist.
        mailbox does not accept | 550 5.2.1 The email account that you tried to reach is inactive.
        is full | 452 4.2.2 The recipient's inbox is out of storage space.
        too large | 552 5.3.4 Your message exceeded Google's message size limits.
        at the moment | 450 4.2.1 The user you are trying to contact is receiving mail too quickly.
        rejected | 550 5.2.1 The user you are trying to contact is receiving mail at a rate that
        at the moment | 421 4.4.5 Server busy
        rejected | 550 5.4.5 Daily SMTP relay limit exceeded for user.
        rejected | 552 5.7.0 This message was blocked because its content presents a potential
        # Microsoft
        no such address | 550 5.4.1 Recipient address rejected: Access denied. AS(201806281)
        no such address | 550 5.1.10 RESOLVER.ADR.RecipientNotFound; Recipient a@b.test not found
        no such address | 550 5.1.10 Recipient not found
        no such address | 550 5.5.0 Requested action not taken: mailbox unavailable
        loop | 554 5.4.14 Hop count exceeded - possible mail loop
        rejected | 550 5.1.90 Your message can't be sent because you've reached your daily limit
        rejected | 550 5.2.2 Submission quota exceeded
        rejected | 550 5.2.122 Recipient's per hour message receive limit exceeded
        at the moment | 451 4.4.3 Temporary server error. Please try again later ATTR18
        at the moment | 451 4.7.500 Server busy. Please try again later
        # Yahoo
        no such address | 552 1 Requested mail action aborted, mailbox not found
        no such address | 554 delivery error: dd This user doesn't have a yahoo.com account
        mailbox does not accept | 554 30 Sorry, your message cannot be delivered. This mailbox is disabled
        at the moment | 421 4.7.0 [TSS04] Messages from 192.0.2.25 temporarily deferred
        rejected | 554 5.7.9 Message not accepted for policy reasons.
        # iCloud
        no such address | 550 5.1.1 unknown or illegal alias
        no longer in use | 550 5.1.6 recipient no longer on server
        is full | 552 5.2.2 <a@b.test>: user is over quota
        rejected | 550 5.7.1 [CS01] Message rejected due to local policy.
        # QQ Mail
        no such address | 550 Mailbox not found
        too large | 550 Message too large
        rejected | 550 Mailbox unavailable or access denied
        # Servers without enhanced codes
        too large | 552 Message size exceeds maximum permitted
        is full | 552 Requested mail action aborted: exceeded storage allocation
        is full | 552 Mailbox is full
        is full | 552 Mailbox full
        # The same codes and phrases in other senses
        does not accept mail | 556 5.1.10 Recipient address has null MX
        rejected | 550 5.4.1 Relay Access Denied
        rejected | 554 5.7.1 Recipient address rejected: Access denied
        at the moment | 450 Mailbox not found
        rejected | 552 Requested mail action aborted";

    #[test]
    fn replies_of_large_providers_are_explained() {
        for line in REPLIES.lines().filter(|line| !line.contains('#')) {
            let (words, reply) = line.trim().split_once(" | ").unwrap();
            let status = DeliveryDiagnostic::parse(&format!("mx.test said: {reply}"));
            let sentence = explain_status(&status, None).unwrap();
            assert!(sentence.contains(words), "{reply}: {sentence}");
            if words == "no such address" {
                let sentence = explain_forward_status(&status).unwrap();
                assert!(sentence.starts_with("This address exists"), "{reply}");
            }
        }
    }

    #[test]
    fn a_status_becomes_a_sentence() {
        let of = domain("remote.test");
        let explain =
            |status: DeliveryDiagnostic| explain_status(&status, Some(&of)).unwrap_or_default();
        let by = |status: &str, reply: &str| {
            explain(DeliveryDiagnostic::from_remote("mx.test", status, reply))
        };
        assert!(by("5.1.1", "550 5.1.1 x").starts_with("There is no such address."));
        assert_eq!(by("4.2.2", "452 4.2.2 x"), "The mailbox is full.");
        assert_eq!(by("5.0.0", "554 x"), "The recipient's mail server rejected this message.");
        assert!(by("4.0.0", "451 x").contains("at the moment"));
        let here = |status: &str| explain(DeliveryDiagnostic::local(status, "why"));
        assert_eq!(here("4.4.1"), "The mail server for remote.test could not be reached.");
        assert_eq!(here("5.1.10"), "The mail system for remote.test does not accept mail.");
        assert_eq!(here("5.0.0"), "");
        let hidden = explain_status(&DeliveryDiagnostic::local("4.4.1", "why"), None).unwrap();
        assert_eq!(hidden, "The mail server for this address could not be reached.");
    }
}
