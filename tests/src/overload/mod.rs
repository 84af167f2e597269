//! Heavy loads, and quiet users who must not notice them.
//!
//! A [`Load`] runs against a [`Site`], which is Mailrook or the peer. [`watch()`] repeats the commands
//! of a [`quiet_user()`], or any other check, for as long as the load runs.

mod bulk;
mod large_mail;
mod quiet_user;
mod site;
mod tally;
mod uploads;
mod watch;

use std::io;
use std::time::Duration;

pub use bulk::{Bulk, BulkCommand};
pub use large_mail::LargeMail;
pub use quiet_user::quiet_user;
pub use site::{Site, Users, status_item};
pub use tally::Tally;
pub use uploads::Uploads;
pub use watch::{Check, watch};

/// A heavy load, in three phases. Only the second is measured.
pub trait Load {
    /// Creates the mail and the sessions that the load needs.
    fn prepare(&mut self, _site: &Site) -> io::Result<()> {
        Ok(())
    }

    /// Runs the load, and counts the server's answers.
    fn run(&mut self, site: &Site) -> io::Result<Tally>;

    /// Compares the stored mail with these answers.
    fn verify(&self, _site: &Site) -> io::Result<Mismatches> {
        Ok(Mismatches::default())
    }

    /// Time of one COPY of the load's size on the idle server, if the load has measured it.
    fn lone_copy(&self) -> Option<Duration> {
        None
    }
}

/// Commands whose effect contradicts their answer. An unanswered command may have either outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mismatches {
    /// Acknowledged commands that did not take effect exactly once and in full.
    pub ok_without_effect: usize,
    /// Refused commands that took effect, in full or in part.
    pub refused_with_effect: usize,
}

impl Mismatches {
    /// Compares the answers to commands that store one message each with the messages stored.
    pub fn of(answers: &Tally, stored: usize) -> Self {
        Self {
            ok_without_effect: answers.ok.saturating_sub(stored),
            refused_with_effect: stored.saturating_sub(answers.ok + answers.unanswered),
        }
    }
}
