//! Checks the HELO name.
//!
//! RFC 5321 §4.1.4 forbids rejecting mail because the name cannot be verified, but does not require
//! accepting a client that claims this server's own name.

use mailrook_smtp_proto::{EnhancedCode, HelloName, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_types::Domain;

/// Checks a client's HELO name. `nearby` is true for a client on this machine, which may use this
/// server's own name.
pub(crate) fn check(
    service: SmtpServiceKind,
    name: &HelloName,
    hostname: &Domain,
    nearby: bool,
) -> Result<(), SmtpReply> {
    if service != SmtpServiceKind::Mx || nearby {
        return Ok(());
    }
    if name.as_str().eq_ignore_ascii_case(hostname.as_str()) {
        let text = "the HELO name is this server's own name";
        return Err(SmtpReply::new(
            ReplyCode::MailboxUnavailable550,
            EnhancedCode::NOT_AUTHORISED,
            text,
        ));
    }
    Ok(())
}
