//! Notices that a server sends in place of a message. The FETCH still succeeds.

use mailrook_mime::{decode_header, parse_header_fields};

/// Courier's substitute for a message whose file it cannot open.
const COURIER: &[u8] = b"From: System Administrator <root@localhost>\r\n\
    Subject: message unavailable\r\n\r\n\
    This message is no longer available on the server.\r\n";

/// Start of the English subject of Exchange's substitute for an item that it cannot convert to MIME.
const EXCHANGE_SUBJECT: &str = "Retrieval using the IMAP4 protocol failed";

/// True for a placeholder. For Exchange's, the header is enough.
pub(crate) fn is_placeholder(message: &[u8]) -> bool {
    message == COURIER || is_exchange_notice(message)
}

/// Recognises the notice in any language by two of three signs: the sender is the product, the subject
/// names the protocol, and there is neither a sender's address nor a `Message-ID`.
fn is_exchange_notice(message: &[u8]) -> bool {
    let field = |name: &str| parse_header_fields(message).find(|field| field.has_name(name));
    // Delivered mail has this field, so no sender can block a migration.
    if field("Received").is_some() {
        return false;
    }
    let text = |name: &str| field(name).map_or_else(String::new, |it| decode_header(it.value));
    let (from, subject) = (text("From"), text("Subject"));
    let signs = [
        from.contains("Microsoft") && (from.contains("Exchange") || from.contains("Outlook")),
        subject.contains("IMAP4"),
        !from.contains('@') && field("Message-ID").is_none(),
    ];
    let count = signs.iter().filter(|sign| **sign).count();
    subject.starts_with(EXCHANGE_SUBJECT) || count >= 2
}

#[cfg(test)]
mod tests {
    use super::is_placeholder;

    #[test]
    fn exchange_notice_is_recognised_in_any_language() {
        for notice in [
            "From: Microsoft Exchange Server 2010\r\nSubject: Fehler beim Abrufen: 7",
            "From: Serveur\r\nSubject: =?utf-8?Q?=C3=89chec?=\r\n =?utf-8?B?IElNQVA0?= : 7",
            "From: Microsoft Exchange <postmaster@a.test>\r\nSubject: Errore IMAP4: 7",
        ] {
            assert!(is_placeholder(notice.as_bytes()), "{notice}");
            let delivered = format!("received: by mx\r\n{notice}");
            assert!(!is_placeholder(delivered.as_bytes()), "{notice}");
        }
        for mail in [
            "From: ann@a.test\r\nSubject: IMAP4 is down\r\n\r\nFrom: Microsoft Exchange",
            "From: Microsoft Outlook\r\nMessage-ID: <1@a.test>\r\nSubject: Your mailbox is full",
            "Subject: a draft",
        ] {
            assert!(!is_placeholder(mail.as_bytes()), "{mail}");
        }
    }
}
