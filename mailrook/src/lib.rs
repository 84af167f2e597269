//! Mailrook: a mail cluster in one program.
//!
//! The program as a library, which the `mailrook` binary and the simulation both run. `server`
//! starts the configured roles, `cli` is the command line, which talks to a running server through
//! the admin API, and `dev` runs a throwaway server.
//!
//! *Architecture Invariant:* this crate contains no mail logic. It decides which components run,
//! with which settings and as which user; the other crates do the work.

mod allocator;
pub mod cli;
mod dev;
pub mod logging;
mod process;
pub mod serve;
mod server;
mod tls;
