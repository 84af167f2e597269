//! IMAP4rev1, IMAP4rev2 and POP3 without I/O: bytes in, events out.
//!
//! - [`framing`] splits client input into commands with their literals, and streams APPEND
//!   messages.
//! - [`command`] defines the commands; `parse` parses them, with one file per command group.
//! - [`response`] defines the responses; [`writer`] serializes them.
//! - [`utf7`] is the encoding of mailbox names before IMAP4rev2.
//! - [`pop3`] provides the same for POP3.
//!
//! *Architecture Invariant:* this crate knows nothing of sockets, clocks, async runtimes or the
//! store. It never buffers more than one command, and no client input can make it panic, allocate
//! without a named limit, or take more than linear time.

pub mod command;
pub mod error;
pub mod framing;
mod parse;
pub mod pop3;
pub mod response;
pub mod utf7;
pub mod writer;
