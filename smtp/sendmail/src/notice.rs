//! Notifications to the sender of a spooled message: bounces, and the result of `sendmail -bv`.
//!
//! The output is deterministic, so that the server recognises a retry after a crash.

use std::path::Path;

use mail_builder::{
    headers::raw::Raw,
    mime::{BodyPart, MimePart},
};
use mailrook_mime::truncate_to_fields;
use mailrook_types::Domain;

use crate::spool::{SpoolEnvelope, SpooledMail};

/// Maximum size of the header in a header-only bounce: half of the lowest possible message size
/// limit.
const RETURNED_HEADER_MAX: usize = 32_000;

const BOUNCE_SUBJECT: &str = "Mail was not delivered";

/// Input for a notification about one spooled message.
pub struct SpoolNotice<'a> {
    pub hostname: &'a Domain,
    /// Domain that the notice comes from.
    pub domain: &'a Domain,
    /// Name of the spool file.
    pub name: &'a str,
    /// SMTP server replies that the notification quotes.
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
        let text = self.bounce_text(&match kept_at {
            Some(path) => format!(
                "The message header is attached. The full message is kept on that machine in\r\n\r\n  {}",
                path.display()
            ),
            None => "The message header is attached.".to_owned(),
        });
        self.write(
            to,
            BOUNCE_SUBJECT,
            &text,
            Some(("text/rfc822-headers", truncate_to_fields(message, RETURNED_HEADER_MAX))),
        )
    }

    /// Builds the notification with the result of an address verification (`sendmail -bv`).
    pub fn verification(&self, to: &str) -> SpooledMail {
        let text = format!(
            "sendmail -bv on {} checked these addresses. Remote servers were not contacted.\r\n\r\n  {}\r\n",
            self.hostname,
            self.results.join("\r\n  "),
        );
        self.write(to, "Address verification", &text, None)
    }

    fn bounce_text(&self, closing: &str) -> String {
        format!(
            "A message sent by a program on {} could not be delivered:\r\n\r\n  {}\r\n\r\n{closing}\r\n",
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
        let SpoolNotice { hostname, domain, name, .. } = self;
        // Use a digest as the boundary, because content cannot contain its own digest.
        let mut digest = blake3::Hasher::new();
        digest.update(text.as_bytes()).update(attachment.unwrap_or_default().1);
        let boundary = digest.finalize().to_hex();
        let part = |kind: &str, content| {
            MimePart::raw(content)
                .header("Content-Type", Raw::new(kind.to_owned()))
                .header("Content-Transfer-Encoding", Raw::new("8bit"))
        };
        let mut parts = vec![part("text/plain; charset=utf-8", BodyPart::from(text.as_bytes()))];
        parts.extend(attachment.map(|(kind, content)| part(kind, content.into())));
        let mut message = format!(
            "From: Mail server <MAILER-DAEMON@{domain}>\r\nTo: {to}\r\nSubject: {subject}\r\n\
             Message-ID: <{name}.notice@{hostname}>\r\nAuto-Submitted: auto-replied\r\nMIME-Version: 1.0\r\n",
            to = to.replace(char::is_control, ""),
        )
        .into_bytes();
        part(&format!("multipart/mixed; boundary=\"{boundary}\""), parts.into())
            .write_part(&mut message);
        let envelope =
            SpoolEnvelope { version: 1, to: vec![to.to_owned()], ..SpoolEnvelope::default() };
        SpooledMail { envelope, message }
    }
}
