//! Rules that score the evidence about a message, one in each file and without I/O.
//!
//! Each rule adds its score to the [`SpamReport`](crate::spam_report::SpamReport). The scale is
//! SpamAssassin's, where 5.0 is spam. Up to three misconfigurations typical of legitimate servers
//! stay below that.

pub(crate) mod authentication;
pub(crate) mod classification;
pub(crate) mod client;
pub(crate) mod content;
pub(crate) mod dmarc;
pub(crate) mod dns_lists;
pub(crate) mod header;
pub(crate) mod impersonation;
pub(crate) mod reputation;
