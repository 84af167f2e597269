//! Notices to the sender of a spooled mail: bounces, and the result of `sendmail -bv`.
//!
//! The same input gives the same octets, so that the server recognises a retry after a crash.

use std::path::Path;

use mailrook_types::Domain;

use crate::spool::{SpoolEnvelope, SpooledMail};

/// Octets of a header that a bounce returns without its message: half of the lowest size limit.
const RETURNED_HEADER_MAX: usize = 32_000;

const BOUNCE_SUBJECT: &str = "Mail was not delivered";

/// Facts for a notice about one spooled mail.
pub struct SpoolNotice<'a> {
    pub hostname: &'a Domain,
    /// Domain that the notice comes from.
    pub domain: &'a Domain,
    /// Name of the mail's file.
    pub name: &'a str,
    /// Replies of the server.
    pub results: &'a [String],
}

impl SpoolNotice<'_> {
    /// Bounce with the message attached.
    pub fn bounce_with_message(&self, to: &str, message: &[u8]) -> SpooledMail {
        let text = self.bounce_text("The message is attached.");
        self.write(to, BOUNCE_SUBJECT, &text, Some(("message/rfc822", message)))
    }

    /// Bounce with the header only. `kept_at` is the file that holds the message.
    pub fn bounce_with_header(
        &self,
        to: &str,
        message: &[u8],
        kept_at: Option<&Path>,
    ) -> SpooledMail {
        let mut len = 0;
        for field in mailrook_mime::parse_header_fields(message) {
            if len + field.raw.len() > RETURNED_HEADER_MAX {
                break;
            }
            len += field.raw.len();
        }
        let text = self.bounce_text(&match kept_at {
            Some(path) => format!(
                "Its header is attached. The whole message is kept on that machine in\r\n\r\n  {}",
                path.display()
            ),
            None => "Its header is attached.".to_owned(),
        });
        self.write(
            to,
            BOUNCE_SUBJECT,
            &text,
            Some(("text/rfc822-headers", &message[..len])),
        )
    }

    /// Result of an address verification.
    pub fn verification(&self, to: &str) -> SpooledMail {
        let text = format!(
            "sendmail -bv on {} checked these addresses. Remote servers were not asked.\r\n\r\n  {}\r\n",
            self.hostname,
            self.results.join("\r\n  "),
        );
        self.write(to, "Address verification", &text, None)
    }

    fn bounce_text(&self, closing: &str) -> String {
        format!(
            "A program on {} has sent a message, which was not delivered:\r\n\r\n  {}\r\n\r\n{closing}\r\n",
            self.hostname,
            self.results.join("\r\n  "),
        )
    }

    /// Builds the notice. `attachment` is a media type and its content.
    fn write(
        &self,
        to: &str,
        subject: &str,
        text: &str,
        attachment: Option<(&str, &[u8])>,
    ) -> SpooledMail {
        let SpoolNotice {
            hostname,
            domain,
            name,
            ..
        } = self;
        // Content cannot contain its own digest.
        let mut digest = blake3::Hasher::new();
        digest
            .update(text.as_bytes())
            .update(attachment.unwrap_or_default().1);
        let boundary = digest.finalize().to_hex();
        let part = |kind: &str| {
            format!(
                "\r\n--{boundary}\r\nContent-Type: {kind}\r\nContent-Transfer-Encoding: 8bit\r\n\r\n"
            )
        };
        let mut message = format!(
            "From: Mail server <MAILER-DAEMON@{domain}>\r\nTo: {to}\r\nSubject: {subject}\r\n\
             Message-ID: <{name}.notice@{hostname}>\r\nAuto-Submitted: auto-replied\r\nMIME-Version: 1.0\r\n\
             Content-Type: multipart/mixed;\r\n boundary={boundary}\r\nContent-Transfer-Encoding: 8bit\r\n{}{text}",
            part("text/plain; charset=utf-8"),
            to = to.replace(char::is_control, ""),
        )
        .into_bytes();
        if let Some((kind, content)) = attachment {
            message.extend_from_slice(part(kind).as_bytes());
            message.extend_from_slice(content);
        }
        message.extend_from_slice(format!("\r\n--{boundary}--\r\n").as_bytes());
        let envelope = SpoolEnvelope {
            version: 1,
            to: vec![to.to_owned()],
            ..SpoolEnvelope::default()
        };
        SpooledMail { envelope, message }
    }
}
