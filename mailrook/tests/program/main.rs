//! Tests of the program as its users run it: started, used, reloaded, killed.

#![allow(clippy::unwrap_used, reason = "tests may")]

mod account_import;
mod aliases;
mod app_passwords;
mod backup_damage;
mod backup_kills;
mod browser_logins;
mod bucket;
mod by_hand;
mod certificates;
mod clocks;
mod cluster;
mod cluster_care;
mod command_line;
mod dev;
mod devices;
mod draining;
mod erasure;
mod fronts;
mod harness;
mod health;
mod load;
mod mail;
mod migrate_config;
mod package;
mod released;
mod reload;
mod renumbering;
mod rescue;
mod scrub;
mod secrets;
mod serve;
mod sessions;
mod setup;
mod sieve_commands;
mod sieve_dry_run;
mod sites;
mod systemd;
mod tokens;
mod waiting;
