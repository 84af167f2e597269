//! Plain-language explanation of a failure or delay for the sender, chosen by the enhanced status
//! code (RFC 3463), or by the reply code if there is none.

use mailrook_types::Domain;

use crate::DeliveryDiagnostic;

/// Explains a status. Returns `None` if the locally generated reason should be used instead.
/// `domain` is the recipient's domain, if it may be disclosed.
pub(crate) fn explain_status(
    status: &DeliveryDiagnostic,
    domain: Option<&Domain>,
) -> Option<String> {
    let place = domain.map_or("for this address".to_owned(), |domain| {
        format!("for {domain}")
    });
    let is_ours = status.reply.is_none();
    let mut dependencies = status
        .status
        .split('.')
        .skip(1)
        .map(|part| part.parse().unwrap_or(0));
    let (subject, detail): (u16, u16) = (
        dependencies.next().unwrap_or(0),
        dependencies.next().unwrap_or(0),
    );
    let sentence = match (subject, detail) {
        (1, 1 | 3) => "There is no such address. Please check the spelling.",
        (1, 2) => "The recipient's domain was not found. Please check the spelling after the @.",
        (1, 6) => "This address is no longer in use.",
        (1, 7 | 8) => "The recipient's mail server does not accept the sender address.",
        (1, 10) => return Some(format!("The mail system {place} does not accept mail.")),
        (1, _) => "The recipient's mail server does not accept mail for this address.",
        (2, 2) => "The mailbox is full.",
        (2, 3) | (3, 4) => "The message is too large for the recipient's mail server.",
        (2, _) => "This mailbox does not accept mail.",
        (3, _) if is_ours => "This mail system cannot deliver the message at the moment.",
        (3, _) => "The recipient's mail server cannot accept mail at the moment.",
        (4, 4) => return Some(format!("There is no mail server {place}.")),
        (4, 6) => {
            "Mail to this address is caught in a forwarding loop. Only the administrator of the \
             address can fix this."
        }
        (4, _) => return Some(format!("The mail server {place} could not be reached.")),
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
        (7, _) if !is_ours => "The recipient's mail server rejected this message.",
        _ => match status
            .reply
            .as_deref()
            .map(|reply| reply.get(..3).unwrap_or_default())
        {
            None => return None,
            Some("552") => "The message exceeds the recipient's storage limit.",
            Some("421" | "450" | "451" | "452") => {
                "The recipient's mail server cannot accept the message at the moment."
            }
            Some(_) => "The recipient's mail server rejected this message.",
        },
    };
    Some(sentence.to_owned())
}

/// Like [`explain_status`], for the status of a forwarding target. The sender wrote to another
/// address, which exists.
pub(crate) fn explain_forward_status(status: &DeliveryDiagnostic) -> Option<String> {
    let sentence = explain_status(status, None)?;
    Some(match status.status.split_once('.').map(|(_, rest)| rest) {
        Some("1.1" | "1.2" | "1.3" | "1.6") => {
            "This address exists, but forwards its mail to an address that does not.".to_owned()
        }
        Some("4.6") => sentence,
        _ => format!("{sentence} This concerns the address that the mail is forwarded to."),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::domain;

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
        assert_eq!(
            by("5.0.0", "554 x"),
            "The recipient's mail server rejected this message."
        );
        assert!(by("4.0.0", "451 x").contains("at the moment"));
        let here = |status: &str| explain(DeliveryDiagnostic::local(status, "why"));
        assert_eq!(
            here("4.4.1"),
            "The mail server for remote.test could not be reached."
        );
        assert_eq!(
            here("5.1.10"),
            "The mail system for remote.test does not accept mail."
        );
        assert_eq!(here("5.0.0"), "");
        let hidden = explain_status(&DeliveryDiagnostic::local("4.4.1", "why"), None).unwrap();
        assert_eq!(
            hidden,
            "The mail server for this address could not be reached."
        );
    }
}
