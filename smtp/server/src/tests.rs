//! Whole conversations over in-process streams, against the in-memory twin of the store.

mod backends;
mod busy_clients;
mod custody;
mod delivery;
mod delivery_fields;
mod direct_submission;
mod envelope_changes;
mod faults;
mod forwards;
mod hostile;
mod journal;
mod listeners;
mod mail_filter;
mod memory;
mod outgoing;
mod outgoing_content;
mod quarantine;
mod queued;
mod relay_permission;
mod replayed_clients;
mod retries;
mod rig;
mod rules;
mod sieve;
mod submission;
mod tokens;
