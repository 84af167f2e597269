//! Tests with the in-memory store, against Debian's servers and the mocks of hosted services.

mod bad_input;
mod dovecot_manual;
mod exceptions;
mod interruptions;
mod obstacles;
mod providers;
mod relay;
mod removal;
mod rig;
mod rollback_readers;
mod round_trip;
mod shared_folders;
