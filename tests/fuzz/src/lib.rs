//! Fuzz targets: one function for each parser, session and state machine, which accepts any bytes.
//!
//! Targets assert what is known of the result: a parsed value prints so that it parses to the same,
//! a session does not depend on how its input is cut, copies of a state machine stay equal, a
//! search finds every match, and the size of the output is bounded by that of the input. If an
//! assertion fails, the target panics, and [`driver`] prints the input.
//!
//! - `cargo test -p mailrook-fuzz` runs each for a short time on inputs that are the same everywhere;
//!   `MAILROOK_FUZZ_ROUNDS` makes it longer, `MAILROOK_FUZZ_SEED` chooses others.
//! - `libfuzzer/` has the same functions for `cargo fuzz`, which is guided by coverage.
//!
//! *Architecture Invariant:* this crate uses the public interfaces of the others alone; nothing depends on it.

mod bayes;
mod choices;
mod config;
mod dns;
mod documents;
pub mod driver;
mod hooks;
mod imap;
mod machines;
mod mail_files;
mod mailauth;
mod mime;
mod oauth;
mod proxy;
mod records;
mod sasl;
mod sessions;
mod sieve;
mod smtp;
mod smtp_client;
mod types;
mod wire;

pub use bayes::junk_tokens;
pub use config::configuration;
pub use dns::dns_texts;
pub use documents::document;
pub use hooks::filter_answers;
pub use imap::{imap_framing, pop3_framing};
pub use machines::{meta_commands, raw_commands, shard_commands};
pub use mail_files::{maildir, mbox};
pub use mailauth::mail_authentication;
pub use mime::mime_message;
pub use oauth::oauth_token;
pub use proxy::proxy_header;
pub use records::stored_records;
pub use sasl::{sasl_exchange, sasl_token};
pub use sessions::{imap_session, managesieve_session, pop3_session};
pub use sieve::sieve_script;
pub use smtp::smtp_session;
pub use smtp_client::smtp_client;
pub use types::{address, mailbox_name, uid_set};

/// A fuzz target with its initial inputs.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of the target's function.
    pub name: &'static str,
    /// Runs the target on one input.
    pub run: fn(&[u8]),
    /// Initial inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Words of the input's language.
    pub dictionary: &'static [&'static [u8]],
    /// Length of the longest mutant.
    pub len_max: usize,
    /// Mutants in a short run: about two seconds with optimisation.
    pub rounds: u32,
}

/// All targets.
pub const TARGETS: [Target; 28] = [
    types::ADDRESS,
    types::MAILBOX_NAME,
    types::UID_SET,
    mime::MIME_MESSAGE,
    documents::DOCUMENT,
    bayes::JUNK_TOKENS,
    mail_files::MBOX,
    mail_files::MAILDIR,
    imap::IMAP_FRAMING,
    imap::POP3_FRAMING,
    smtp::SMTP_SESSION,
    smtp_client::SMTP_CLIENT,
    sasl::SASL_EXCHANGE,
    sasl::SASL_TOKEN,
    oauth::OAUTH_TOKEN,
    dns::DNS_TEXTS,
    mailauth::MAIL_AUTHENTICATION,
    hooks::FILTER_ANSWERS,
    records::STORED_RECORDS,
    machines::SHARD_COMMANDS,
    machines::RAW_COMMANDS,
    machines::META_COMMANDS,
    sessions::IMAP_SESSION,
    sessions::POP3_SESSION,
    sessions::MANAGESIEVE_SESSION,
    proxy::PROXY_HEADER,
    config::CONFIGURATION,
    sieve::SIEVE_SCRIPT,
];
