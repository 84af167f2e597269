//! Tests with real networks on loopback, including TCP and TLS.

#![allow(clippy::unwrap_used, reason = "tests may")]

mod calls;
mod hostile;
mod identity;
mod joining;
mod links;
mod probing;
mod proxy;
mod raw;
mod recovery;
mod relay;
mod rig;
mod slow_clock;
mod streams;
