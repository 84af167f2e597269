//! Counts of a server's answers.

use std::io;
use std::iter::Sum;
use std::time::{Duration, Instant};

/// Outcomes of some commands.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// Commands that succeeded.
    pub ok: usize,
    /// Commands answered with an error.
    pub refused: usize,
    /// Commands that timed out or lost their connection.
    pub unanswered: usize,
    /// Time of the slowest command, whatever its outcome.
    pub longest: Duration,
    /// Error of the first command that failed.
    pub first_error: Option<String>,
}

impl Tally {
    /// Runs a command, and records its time and outcome.
    pub fn record<T>(&mut self, command: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let started = Instant::now();
        let outcome = command();
        self.longest = self.longest.max(started.elapsed());
        match &outcome {
            Ok(_) => self.ok += 1,
            Err(error) => {
                match error.kind() {
                    // The kind of `wire_error`, with which the clients quote the server.
                    io::ErrorKind::InvalidData => self.refused += 1,
                    _ => self.unanswered += 1,
                }
                self.first_error.get_or_insert_with(|| match error.kind() {
                    io::ErrorKind::WouldBlock => "timed out".to_owned(),
                    _ => error.to_string(),
                });
            }
        }
        outcome
    }

    /// Outcome of a single command.
    pub fn of<T>(command: impl FnOnce() -> io::Result<T>) -> Self {
        let mut tally = Self::default();
        let _ = tally.record(command);
        tally
    }

    /// Number of commands that did not succeed.
    pub fn failed(&self) -> usize {
        self.refused + self.unanswered
    }
}

impl<'a> Sum<&'a Self> for Tally {
    fn sum<I: Iterator<Item = &'a Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |sum, next| Self {
            ok: sum.ok + next.ok,
            refused: sum.refused + next.refused,
            unanswered: sum.unanswered + next.unanswered,
            longest: sum.longest.max(next.longest),
            first_error: sum.first_error.or_else(|| next.first_error.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::wire_error;
    use crate::overload::Mismatches;

    #[test]
    fn only_an_unanswered_command_may_have_either_outcome() {
        let outcomes = [Ok(()), Err(wire_error("NO")), Err(io::ErrorKind::WouldBlock.into())];
        let answers: Tally = outcomes.map(|outcome| Tally::of(|| outcome)).iter().sum();
        assert_eq!(answers.first_error.as_deref(), Some("NO"));
        let found = [0, 1, 2, 3].map(|stored| Mismatches::of(&answers, stored));
        assert_eq!(found.map(|found| found.ok_without_effect), [1, 0, 0, 0]);
        assert_eq!(found.map(|found| found.refused_with_effect), [0, 0, 0, 1]);
    }
}
