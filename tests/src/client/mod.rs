//! Minimal mail clients on blocking sockets, for tests: they send exactly what the test states.

mod conn;
mod imap;
mod jmap;
mod pop3;
mod smtp;
mod value;

pub use conn::{Conn, set_patience, set_server, tls_config};
pub use imap::{Imap, Reply, literal_at_end, quoted, scram_sha_256};
pub use jmap::{Jmap, JmapChanges};
pub use pop3::Pop3;
pub use smtp::{Smtp, SmtpReply, dot_stuffed};
pub use value::{Fetch, Value, fetches, parse_values};

use std::io;

/// Error that quotes the server, or an unexpected answer.
pub fn wire_error(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}
