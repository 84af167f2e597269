//! ManageSieve sessions (RFC 5804), in which mail clients edit a user's Sieve scripts.
//!
//! [`serve_managesieve`] runs one session to completion. All sessions share a
//! [`ManageSieveContext`].
//!
//! - `framing`, `command` and `response` are the grammar, without I/O.
//! - `session` reads commands and dispatches them. `login` implements those before login, and
//!   `scripts` those after it.
//!
//! *Architecture Invariant:* this crate knows neither the Sieve language nor how scripts are stored,
//! and a session holds no durable state. No client can make its memory exceed named limits.

mod command;
mod framing;
mod login;
mod response;
mod scripts;
mod session;
#[cfg(test)]
mod tests;

pub use session::{ManageSieveContext, serve_managesieve};
