//! Protocol conversations with one shared server.

mod clients;
mod imap;
mod pop3;
mod smtp;
