//! Whole-system scenarios. Each module starts its own servers.

mod backends;
mod backup;
mod bad_input;
mod checker;
mod client_reconnect;
mod disks;
mod extraction;
mod failed_fsync;
mod hung_reads;
mod hung_writes;
mod import_export;
mod jmap;
mod kill9;
mod ldap;
mod migration;
mod moves;
mod outgoing;
mod overload;
mod reachable;
mod readers;
mod relaying;
mod runner;
mod sieve;
mod survival_clients;
