//! POP3 (RFC 1939) with CAPA (RFC 2449), STLS (RFC 2595), AUTH (RFC 5034), response codes (RFC
//! 2449, RFC 3206) and UTF8 (RFC 6856).
//!
//! - [`Pop3Framer`] splits client input into commands.
//! - [`Pop3ReplyWriter`] serializes replies; [`DotStuffer`] encodes message data.
//!
//! APOP is deliberately unsupported, because the server would have to store plaintext passwords.
//! LANG is unsupported because there is only one language.

mod command;
mod dot_stuff;
mod framing;
mod reply;

pub use self::{
    command::{Pop3Command, Pop3ParseError, Pop3State},
    dot_stuff::{DotStuffer, TopLineLimiter},
    framing::{AUTH_LINE_LEN_MAX, LINE_LEN_MAX, Pop3Framer, Pop3FramerEvent, SKIP_MAX},
    reply::{Pop3Capabilities, Pop3ReplyWriter, Pop3ResponseCode},
};
