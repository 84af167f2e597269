//! Interface between the SMTP server and a filter that inspects mail before delivery.
//!
//! An [`SmtpFilter`] opens a [`FilterSession`] for each connection that it wants to filter. The
//! session is notified of every SMTP stage in order and may reject it with a reply. For a complete
//! message it returns a [`MessageVerdict`]. It is dropped when the connection closes.
//!
//! The server fails open: if a filter step panics or times out, the mail is accepted and marked.
//!
//! This module contains only the interface and its counters. It knows
//! neither how a filter scores mail nor how the server delivers it, so the two do not depend on
//! each other.

mod client;
mod counter;
mod exemption;
mod session;
mod verdict;

pub use client::ClientFiltering;
pub use counter::{add, count};
pub use exemption::{SpamExemption, SpamExemptions};
pub use session::{
    EarlyTalk, FilterResult, FilterSession, HelloInfo, ReceivedMessage, RecipientInfo,
    SmtpConnectionInfo, SmtpFilter,
};
pub use verdict::{DeliveryInstructions, MessageVerdict, SenderAuthentication};

/// Header field that records the filter's result, or that the message was not filtered. It uses
/// SpamAssassin's field name, which clients and Sieve scripts recognise.
pub const STATUS_FIELD: &str = "X-Spam-Status";
