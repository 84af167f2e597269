//! IMAP on the wire: a conversation for every command and capability. RFC examples are adapted
//! where possible.
//!
//! All tests share one server; each has its own account.
#![allow(clippy::unwrap_used, reason = "a test")]

mod auth;
mod basics;
mod concurrent_sessions;
mod condstore;
mod fetch;
mod listing;
mod mailboxes;
mod searching;
mod sharing;
mod storing;
mod two_sessions;

use mailrook_tests::harness::{Fixture, Shared};
use mailrook_tests::script::Script;

/// A new account.
fn fixture() -> Fixture {
    Shared::get().fixture()
}

/// A session of a new account with this many messages, without a selected mailbox.
fn with_mail(count: usize) -> Script {
    let fixture = fixture();
    fixture.fill(count).unwrap();
    fixture.imap_in()
}

/// A session of a new account with this many messages in INBOX, which is selected (tag `s`).
fn selected(count: usize) -> Script {
    let mut script = with_mail(count);
    script.play("C: s SELECT INBOX\nS~ s OK ...");
    script
}
