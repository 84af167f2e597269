//! Mail from programs on this machine, handled as Postfix's `sendmail`, `postdrop` and `pickup` do.
//!
//! [`run`] is the `sendmail` command: it writes a message to a spool directory, and needs neither
//! privileges nor a running server. [`SpoolPickup`] runs in the server and submits the spooled
//! messages through ordinary SMTP sessions.
//!
//! *Architecture Invariant:* this crate does not know how mail is routed or stored. The SMTP server
//! decides that, as for any other client.

mod command;
mod notice;
mod pickup;
mod spool;

pub use command::{Mailq, run, run_by_name};
pub use pickup::{SpoolPickup, make_spool};
pub use spool::{FAILED_SUFFIX, SpoolHealth, all as all_spooled, own as own_spooled};
