//! Discards the rest of a rejected command: its line and any non-synchronising literals.

use crate::parse::{LITERAL_HEAD_LEN_MAX, LiteralHead};

/// State for discarding the rest of a rejected command.
#[derive(Debug)]
pub(super) struct SkipState {
    /// Remaining bytes of the current literal.
    literal_left: u64,
    /// Last bytes of the line so far, enough to recognise a literal prefix.
    tail: [u8; LITERAL_HEAD_LEN_MAX],
    tail_len: usize,
    /// Bytes that may still be skipped.
    budget: u64,
}

/// Result of a skipping step.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SkipProgress {
    /// More input is needed.
    More,
    /// The whole command has been discarded.
    All,
    /// The input to discard exceeds the budget.
    TooMuch,
}

impl SkipState {
    /// Skips a literal and the text after it; `None` if the literal alone exceeds the budget.
    pub(super) fn literal(size: u64, budget: u64) -> Option<SkipState> {
        let budget = budget.checked_sub(size)?;
        Some(SkipState { literal_left: size, tail: [0; LITERAL_HEAD_LEN_MAX], tail_len: 0, budget })
    }

    /// Skips the rest of a line that begins with `start`.
    pub(super) fn line(start: &[u8], budget: u64) -> SkipState {
        let mut skip =
            SkipState { literal_left: 0, tail: [0; LITERAL_HEAD_LEN_MAX], tail_len: 0, budget };
        skip.keep_tail(start);
        skip
    }

    /// Discards bytes from `input`. Returns the number consumed and the progress.
    pub(super) fn next(&mut self, input: &[u8]) -> (usize, SkipProgress) {
        let mut used = 0;
        loop {
            let rest = &input[used..];
            if self.literal_left > 0 {
                let taken = usize::try_from(self.literal_left)
                    .map_or(rest.len(), |left| left.min(rest.len()));
                self.literal_left -= taken as u64;
                used += taken;
                if self.literal_left > 0 {
                    return (used, SkipProgress::More);
                }
                continue;
            }
            let end = memchr::memchr(b'\n', rest);
            let line = &rest[..end.map_or(rest.len(), |at| at + 1)];
            used += line.len();
            let Some(budget) = self.budget.checked_sub(line.len() as u64) else {
                return (used, SkipProgress::TooMuch);
            };
            self.budget = budget;
            self.keep_tail(line);
            if end.is_none() {
                return (used, SkipProgress::More);
            }
            let literal = LiteralHead::at_end_of(&self.tail[..self.tail_len]);
            self.tail_len = 0;
            // With a synchronising literal, the client sees the error response and sends its next
            // command instead.
            let Some(literal) = literal.filter(|literal| !literal.synchronising) else {
                return (used, SkipProgress::All);
            };
            let Some(budget) = self.budget.checked_sub(literal.size) else {
                return (used, SkipProgress::TooMuch);
            };
            self.budget = budget;
            self.literal_left = literal.size;
        }
    }

    fn keep_tail(&mut self, line: &[u8]) {
        let max = self.tail.len();
        if line.len() >= max {
            self.tail.copy_from_slice(&line[line.len() - max..]);
            self.tail_len = max;
            return;
        }
        let kept = self.tail_len.min(max - line.len());
        self.tail.copy_within(self.tail_len - kept..self.tail_len, 0);
        self.tail[kept..kept + line.len()].copy_from_slice(line);
        self.tail_len = kept + line.len();
    }
}
