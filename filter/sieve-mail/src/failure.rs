//! Notice to the owner of a failed script (RFC 5228 §2.10.6).

use std::slice;

use mailrook_types::{Address, LocalPart};

use crate::{
    Trigger,
    writer::{HeaderWriter, digest, one_line, text_entity},
};

/// Account setting that is implemented as a generated script, hidden from the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// Forwarding of all mail.
    Forwarding,
    /// Vacation reply.
    Vacation,
}

/// Failure of a user's script during a delivery.
#[derive(Clone, Copy, Debug)]
pub struct ScriptFailure<'a> {
    /// Name of the script.
    pub script: &'a str,
    /// Setting from which the script was generated, if any.
    pub setting: Option<Setting>,
    /// Error text, with a line number unless the script is generated.
    pub error: &'a str,
}

impl ScriptFailure<'_> {
    /// Key under which the account remembers, for a day, that the owner has been notified. It
    /// leaves out the error, whose text can differ for every message.
    pub fn tracking_key(&self) -> [u8; 32] {
        let kind: &[u8] = match self.setting {
            Some(_) => b"setting failure",
            None => b"failure",
        };
        digest(&[kind, self.script.as_bytes()])
    }

    /// Builds the notice, to be stored in the owner's INBOX without running any script.
    pub fn notice(&self, trigger: &Trigger<'_>) -> Vec<u8> {
        let (script, error) = (one_line(self.script), one_line(self.error));
        let field = |name| trigger.text(name).unwrap_or_else(|| "(none)".to_owned());
        let (subject, advice) = match self.setting {
            None => (format!("Your mail filter \"{script}\" failed"), "correct the filter"),
            Some(Setting::Forwarding) => (
                "A message to you could not be forwarded".to_owned(),
                "check your forwarding addresses",
            ),
            Some(Setting::Vacation) => {
                ("Your vacation reply could not be sent".to_owned(), "check your vacation reply")
            }
        };
        let text = format!(
            "{subject}:\n\n  {error}\n\n\
             No mail was lost. The error occurred with this message, which was kept:\n\n  \
             From: {}\n  Subject: {}\n\n\
             Please {advice}, or ask your administrator for help.\n\
             You get this notice at most once a day.\n",
            field("From"),
            field("Subject"),
        );
        let postmaster = Address {
            local: LocalPart::parse("postmaster").expect("a plain word is a valid local part"),
            domain: trigger.owner.domain.clone(),
        };
        HeaderWriter::new(trigger, "Mail Delivery System", &postmaster)
            .addresses("To", slice::from_ref(trigger.owner))
            .text("Subject", &subject)
            .raw("Auto-Submitted", "auto-generated")
            .finish(&text_entity("plain", &text))
    }
}
