//! `mailrook migrate`, from real servers behind the proxy.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

mod exceptions;
mod old_clients;
mod site;
mod under_load;
mod untidy_site;
mod user;
