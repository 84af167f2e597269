//! Size limit for a state machine's response to a query.
//!
//! A response is sent to other nodes as one message of bounded size. A query that lists records
//! counts their bytes and ends its page early; the caller requests further pages until one is
//! empty.

/// Maximum size of one query response: 4 MiB, half the size limit of a message between nodes
/// (`mailrook_transport::ITEM_BYTES_MAX`). The other half allows for record fields that the budget
/// does not count.
pub const ANSWER_BYTES_MAX: usize = 4 << 20;

/// Upper bound for the fixed-size fields of one record.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// Remaining byte budget of a query response, initially [`ANSWER_BYTES_MAX`].
#[derive(Debug)]
pub struct AnswerBudget {
    bytes_left: usize,
    is_unused: bool,
}

impl Default for AnswerBudget {
    fn default() -> AnswerBudget {
        AnswerBudget { bytes_left: ANSWER_BYTES_MAX, is_unused: true }
    }
}

impl AnswerBudget {
    /// Creates an unlimited budget, for responses that cannot be paginated.
    pub fn unbounded() -> AnswerBudget {
        AnswerBudget { bytes_left: usize::MAX, ..AnswerBudget::default() }
    }

    /// Reserves space for a record with `bytes` of variable-length data. Returns false if the
    /// record does not fit in the response. The first record always fits, so that every page makes
    /// progress.
    pub fn try_reserve(&mut self, bytes: usize) -> bool {
        let left = self.bytes_left.checked_sub(bytes + RECORD_OVERHEAD_BYTES);
        let fits = left.is_some() || self.is_unused;
        // A record that does not fit ends the answer, even if a later one would fit.
        self.bytes_left = left.unwrap_or(0);
        self.is_unused = false;
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_record_always_fits_and_nothing_beyond_the_bound() {
        let mut budget = AnswerBudget::default();
        assert!(budget.try_reserve(2 * ANSWER_BYTES_MAX));
        assert!(!budget.try_reserve(0));

        let mut budget = AnswerBudget::default();
        let half = ANSWER_BYTES_MAX / 2 - RECORD_OVERHEAD_BYTES;
        assert!(budget.try_reserve(half) && budget.try_reserve(half));
        assert!(!budget.try_reserve(0));

        let mut budget = AnswerBudget::default();
        assert!(budget.try_reserve(half) && !budget.try_reserve(half + 1));
        assert!(!budget.try_reserve(0), "nothing after what was left out");
    }
}
