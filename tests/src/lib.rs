//! Tools of the whole-system tests and of the benchmark.
//!
//! - [`client`]: minimal SMTP, LMTP, IMAP and POP3 clients on blocking sockets.
//! - [`script`]: conversations (`C: …` / `S: …`) with wildcards, over several connections.
//! - [`corpus`]: realistic mail, generated from a seed.
//! - [`harness`]: processes, ports, `/proc`, and [`harness::Node`], a running `mailrook dev`.
//! - [`ledger`]: the server's acknowledgements, and the check that it kept them; [`worker`] fills
//!   it under a mixed load, [`kill9`] runs that on one node, and [`cluster`] on several, with all
//!   kinds of faults.
//! - [`ldap`]: slapd and Samba as sources of accounts.
//! - [`old_server`]: Dovecot, Cyrus and Courier as servers to migrate from.
//! - [`outside`]: other mail systems and the DNS, beside a cluster's nodes.
//! - [`overload`]: heavy loads, and quiet users beside them.
//! - [`peer`]: Postfix and Dovecot, as the servers to compare with.
//!
//! *Architecture Invariant:* this crate shares no code with the crates under test. It knows
//! Mailrook only by its sockets, its command line and its exit codes, so that a mistake in a shared
//! parser cannot hide itself.

pub mod client;
pub mod cluster;
pub mod corpus;
pub mod harness;
pub mod kill9;
pub mod ldap;
pub mod ledger;
pub mod old_server;
pub mod outside;
pub mod overload;
pub mod peer;
pub mod script;
pub mod worker;
