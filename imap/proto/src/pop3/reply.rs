//! Replies of a POP3 server (RFC 1939 §3, RFC 2449 §8, RFC 3206).

use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::writer::{push_number, push_text};

/// Machine-readable response code of an error (RFC 2449 §8.1, RFC 3206 §4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pop3ResponseCode {
    /// `IN-USE`: the maildrop is locked by another session.
    InUse,
    /// `SYS/TEMP`: try again later.
    SysTemp,
    /// `SYS/PERM`: a permanent error, which the administrator has to fix.
    SysPerm,
    /// `AUTH`: the credentials are wrong or insufficient.
    Auth,
}

impl Pop3ResponseCode {
    /// The code on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Pop3ResponseCode::InUse => "IN-USE",
            Pop3ResponseCode::SysTemp => "SYS/TEMP",
            Pop3ResponseCode::SysPerm => "SYS/PERM",
            Pop3ResponseCode::Auth => "AUTH",
        }
    }
}

/// Capabilities that depend on the session state. CAPA also lists the unconditional ones: TOP,
/// UIDL, RESP-CODES, AUTH-RESP-CODE, PIPELINING, EXPIRE NEVER and UTF8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pop3Capabilities<'a> {
    /// `USER`: user names and passwords are accepted in the current state.
    pub user: bool,
    /// `STLS`: TLS can be started.
    pub stls: bool,
    /// `SASL`: the mechanisms; omitted if empty.
    pub sasl: &'a [&'a str],
    /// `IMPLEMENTATION`: the server name; omitted if empty.
    pub implementation: &'a str,
}

/// Serializes POP3 replies into a buffer.
#[derive(Debug)]
pub struct Pop3ReplyWriter<'b> {
    out: &'b mut Vec<u8>,
}

impl<'b> Pop3ReplyWriter<'b> {
    /// Creates a writer that appends to `out`.
    pub fn new(out: &'b mut Vec<u8>) -> Pop3ReplyWriter<'b> {
        Pop3ReplyWriter { out }
    }

    /// Output buffer, to which message data is appended after `+OK`.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.out
    }

    /// `+OK text`
    pub fn ok(&mut self, text: &str) {
        self.out.extend_from_slice(b"+OK");
        if !text.is_empty() {
            self.out.push(b' ');
            push_text(self.out, text, true);
        }
        self.end_line();
    }

    /// `-ERR [CODE] text`
    pub fn err(&mut self, code: Option<Pop3ResponseCode>, text: &str) {
        self.out.extend_from_slice(b"-ERR ");
        if let Some(code) = code {
            self.out.push(b'[');
            self.out.extend_from_slice(code.as_str().as_bytes());
            self.out.extend_from_slice(b"] ");
        }
        // RFC 2449 §8: a text that begins with a bracket would be read as a code.
        push_text(self.out, text.trim_start_matches('['), true);
        self.end_line();
    }

    /// `+ base64`: a SASL challenge, which may be empty.
    pub fn challenge(&mut self, challenge: &[u8]) {
        self.out.extend_from_slice(b"+ ");
        self.out.extend_from_slice(STANDARD.encode(challenge).as_bytes());
        self.end_line();
    }

    /// `+OK count bytes`: the reply to STAT.
    pub fn stat(&mut self, messages: u32, bytes: u64) {
        self.out.extend_from_slice(b"+OK ");
        self.pair(messages, bytes);
    }

    /// `+OK number bytes`: the reply to LIST with a message number.
    pub fn list_one(&mut self, message: u32, bytes: u64) {
        self.stat(message, bytes);
    }

    /// `number bytes`: one line of the reply to LIST.
    pub fn list_line(&mut self, message: u32, bytes: u64) {
        self.pair(message, bytes);
    }

    /// `+OK number id`: the reply to UIDL with a message number.
    pub fn uidl_one(&mut self, message: u32, id: &str) {
        self.out.extend_from_slice(b"+OK ");
        self.uidl_line(message, id);
    }

    /// `number id`: one line of the reply to UIDL. The id has 1 to 70 characters from `!` to `~`
    /// (RFC 1939 §7).
    pub fn uidl_line(&mut self, message: u32, id: &str) {
        push_number(self.out, u64::from(message));
        self.out.push(b' ');
        push_text(self.out, id, false);
        self.end_line();
    }

    /// `.`: the end of a multi-line reply.
    pub fn end(&mut self) {
        self.out.extend_from_slice(b".\r\n");
    }

    /// Writes the complete reply to CAPA.
    pub fn capabilities(&mut self, capabilities: &Pop3Capabilities<'_>) {
        self.ok("Capability list follows");
        self.out
            .extend_from_slice(b"TOP\r\nUIDL\r\nRESP-CODES\r\nAUTH-RESP-CODE\r\nPIPELINING\r\n");
        self.out.extend_from_slice(b"EXPIRE NEVER\r\nUTF8\r\n");
        if capabilities.user {
            self.out.extend_from_slice(b"USER\r\n");
        }
        if capabilities.stls {
            self.out.extend_from_slice(b"STLS\r\n");
        }
        if !capabilities.sasl.is_empty() {
            self.out.extend_from_slice(b"SASL");
            for mechanism in capabilities.sasl {
                self.out.push(b' ');
                self.out.extend_from_slice(mechanism.as_bytes());
            }
            self.end_line();
        }
        if !capabilities.implementation.is_empty() {
            self.out.extend_from_slice(b"IMPLEMENTATION ");
            push_text(self.out, capabilities.implementation, false);
            self.end_line();
        }
        self.end();
    }

    fn pair(&mut self, message: u32, bytes: u64) {
        push_number(self.out, u64::from(message));
        self.out.push(b' ');
        push_number(self.out, bytes);
        self.end_line();
    }

    fn end_line(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(print: impl FnOnce(&mut Pop3ReplyWriter<'_>)) -> String {
        let mut out = Vec::new();
        print(&mut Pop3ReplyWriter::new(&mut out));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn prints_replies() {
        let seen = printed(|w| {
            w.ok("");
            w.ok("Mailrook ready");
            w.err(Some(Pop3ResponseCode::SysTemp), "try\r\nlater");
            w.err(None, "[AUTH] no");
            w.challenge(b"x");
            w.stat(2, 320);
            w.list_line(1, 120);
            w.uidl_one(2, "QhdPYR:00WBw1Ph7x7");
            w.end();
        });
        let lines = [
            "+OK",
            "+OK Mailrook ready",
            "-ERR [SYS/TEMP] try??later",
            "-ERR AUTH] no",
            "+ eA==",
            "+OK 2 320",
            "1 120",
            "+OK 2 QhdPYR:00WBw1Ph7x7",
            ".",
            "",
        ];
        assert_eq!(seen, lines.join("\r\n"));
    }

    #[test]
    fn prints_capabilities() {
        let sasl: &[&str] = &["PLAIN", "SCRAM-SHA-256"];
        let all = Pop3Capabilities { user: true, stls: true, sasl, implementation: "Mailrook" };
        let seen = printed(|w| w.capabilities(&all));
        let always =
            "TOP\r\nUIDL\r\nRESP-CODES\r\nAUTH-RESP-CODE\r\nPIPELINING\r\nEXPIRE NEVER\r\nUTF8\r\n";
        let rest = "USER\r\nSTLS\r\nSASL PLAIN SCRAM-SHA-256\r\nIMPLEMENTATION Mailrook\r\n.\r\n";
        assert_eq!(seen, format!("+OK Capability list follows\r\n{always}{rest}"));
        let few = printed(|w| w.capabilities(&Pop3Capabilities::default()));
        assert_eq!(few, format!("+OK Capability list follows\r\n{always}.\r\n"));
    }
}
