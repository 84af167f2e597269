//! Spam score.

use std::{fmt, iter::Sum, ops::Add};

/// Spam score in tenths of a point. Negative scores indicate ham.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpamScore(pub i32);

impl SpamScore {
    /// Score of zero.
    pub const ZERO: SpamScore = SpamScore(0);

    /// The score as a percentage of `threshold`, from 0 to 100.
    pub(crate) fn percent_of(self, threshold: SpamScore) -> u8 {
        let percent = i64::from(self.0) * 100 / i64::from(threshold.0.max(1));
        percent.clamp(0, 100) as u8
    }
}

impl Add for SpamScore {
    type Output = SpamScore;

    fn add(self, other: SpamScore) -> SpamScore {
        SpamScore(self.0.saturating_add(other.0))
    }
}

impl Sum for SpamScore {
    fn sum<I: Iterator<Item = SpamScore>>(all: I) -> SpamScore {
        all.fold(SpamScore::ZERO, SpamScore::add)
    }
}

impl fmt::Display for SpamScore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        let tenths = self.0.unsigned_abs();
        write!(f, "{sign}{}.{}", tenths / 10, tenths % 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_tenths() {
        let texts = [0, 5, -5, 12, -100].map(|tenths| SpamScore(tenths).to_string());
        assert_eq!(texts, ["0.0", "0.5", "-0.5", "1.2", "-10.0"]);
        let sum: SpamScore = [SpamScore(15), SpamScore(-20)].into_iter().sum();
        assert_eq!(sum, SpamScore(-5));
        let percents = [-10, 25, 90].map(|tenths| SpamScore(tenths).percent_of(SpamScore(50)));
        assert_eq!(percents, [0, 50, 100]);
    }
}
