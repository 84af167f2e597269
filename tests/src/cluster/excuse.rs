//! Errors that a client may see while nodes fail: temporary ones only. A permanent refusal is a
//! broken promise.
//!
//! An existing user, mailbox or password must never be reported as unknown or wrong, however many
//! nodes have failed.

use std::io::{Error, ErrorKind};

/// Response codes of IMAP and POP3 for "try again later" (RFC 5530 §3, RFC 3206 §4, RFC 2449 §8.1.1).
const NOT_NOW: [&str; 4] = ["[UNAVAILABLE]", "[SYS/TEMP]", "[IN-USE]", "[INUSE]"];

/// True if a client may see this error while nodes fail.
pub fn is_excused(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::ConnectionRefused
        | ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted
        // No node has the address at this moment.
        | ErrorKind::HostUnreachable
        | ErrorKind::BrokenPipe
        | ErrorKind::TimedOut
        | ErrorKind::WouldBlock
        | ErrorKind::UnexpectedEof => true,
        _ => is_not_now(&error.to_string()),
    }
}

fn is_not_now(said: &str) -> bool {
    // RFC 5321 §4.2.1: 4yz is transient.
    let transient =
        said.split_once("server said ").is_some_and(|(_, reply)| reply.starts_with('4'));
    transient
        || NOT_NOW.iter().any(|code| said.contains(code))
        // A node that stops announces it before it closes the connection.
        || said.starts_with("* BYE")
        || said.contains("stream ended within")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::wire_error;

    #[test]
    fn temporary_failures_are_tolerated_and_permanent_ones_are_not() {
        for said in [
            "t3 NO [UNAVAILABLE] not now",
            "-ERR [SYS/TEMP] not now",
            "expected 250, server said 451 4.3.0 try again",
            "* BYE shutting down",
        ] {
            assert!(is_excused(&wire_error(said)), "{said}");
        }
        for said in [
            "t3 NO [AUTHENTICATIONFAILED] wrong",
            "t3 NO [NONEXISTENT] no such mailbox",
            "t3 BAD what",
            "-ERR [AUTH] wrong",
            "expected 250, server said 550 5.1.1 no such user",
        ] {
            assert!(!is_excused(&wire_error(said)), "{said}");
        }
        assert!(is_excused(&ErrorKind::ConnectionReset.into()));
    }
}
