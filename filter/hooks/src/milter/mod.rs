//! MTA side of the milter protocol, version 6.
//!
//! A milter has one session per SMTP connection, so a [`MilterConnection`] lives as long as the client's. The protocol
//! has no specification: numbers and names are from Sendmail's `mfdef.h`.

mod connection;
mod long_field;
mod macros;
mod milter_reply;
mod negotiation;
mod packet;
mod session;

pub(crate) use connection::{MilterConnection, probe};
pub(crate) use long_field::may_truncate_fields;
pub use packet::MilterProtocolError;
pub use session::{HookChanges, MilterSession, MilterStep, MilterVerdict};
