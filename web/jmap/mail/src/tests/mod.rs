//! Requests to the methods over the in-memory store, as a client sends them.

mod bad_input;
mod changes;
mod clients;
mod emails;
mod listings;
mod mailboxes;
mod queries;
mod rfc_examples;
mod rig;
mod sharing;
mod snippets;
mod trash;

pub(crate) use rig::{MESSAGE_BYTES_MAX, Rig};
