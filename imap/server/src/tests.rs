//! Tests of whole sessions on the in-memory store.

mod adopted;
mod rig;

mod append;
mod basics;
mod catenate;
mod ended;
mod fetch;
mod flaky;
mod hostile;
mod in_doubt;
mod junk;
mod mailboxes;
mod metadata;
mod model;
mod notify;
mod pop3;
mod pop3_lock;
mod preview;
mod progress;
mod queries;
mod replace;
mod search;
mod search_index;
mod several;
mod sharing;
mod size;
mod sort;
mod speed;
mod storing;
mod thread;
mod tokens;
mod transport;
mod uid_only;
mod unauthenticate;
mod utf8;
