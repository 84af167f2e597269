//! Fuzz targets: one function for each parser, session and state machine, which accepts any bytes.
//!
//! Targets assert what is known of the result: a parsed value prints so that it parses to the same,
//! a session does not depend on how its input is cut, copies of a state machine stay equal, a
//! search finds every match, and the size of the output is bounded by that of the input. If an
//! assertion fails, the target panics, and [`driver`] prints the input.
//!
//! - `cargo test -p mailrook-fuzz` runs each for a short time on inputs that are the same everywhere;
//!   `MAILROOK_FUZZ_ROUNDS` makes it longer, `MAILROOK_FUZZ_SEED` chooses others.
//! - `./mailrook-dev fuzz` runs them under libFuzzer, which is guided by coverage: see `libfuzzer/`.
//!
//! *Architecture Invariant:* this crate uses the public interfaces of the others alone; nothing depends on it.

mod bayes;
mod choices;
mod config;
mod dns;
mod documents;
pub mod driver;
mod forwarded;
mod hooks;
mod imap;
mod key_files;
mod machines;
mod mail_files;
mod mailauth;
mod mime;
mod oauth;
mod proxy;
mod records;
mod sasl;
mod search;
mod segments;
mod sessions;
mod sieve;
mod site_file;
mod smtp;
mod smtp_client;
mod stored_message;
mod types;
mod wire;

/// A fuzz target with its initial inputs.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name by which the target is selected.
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
pub const TARGETS: [Target; 39] = [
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
    search::SEARCHED_TEXT,
    segments::INDEX_SEGMENT,
    stored_message::STORED_MESSAGE,
    bayes::SPAM_MODEL,
    forwarded::GATEWAY_RECEIVED,
    forwarded::FORWARDED_FOR,
    site_file::SITE_FILE,
    key_files::DKIM_KEY_FILE,
    key_files::TSIG_KEY_FILE,
    config::ENVIRONMENT,
    mailauth::RECORDED_RESULTS,
];
