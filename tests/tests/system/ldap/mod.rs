//! Accounts, groups and logins from real LDAP servers: Debian's slapd and Samba.
#![allow(clippy::unwrap_used, reason = "a test")]

mod active_directory;
mod killed;
mod logins;
mod manual;
mod outage;
mod site;
mod site_settings;
mod sync;
