//! Merged counts of all front ends for a domain.

use std::{cmp::Reverse, collections::BTreeMap};

use super::{DmarcCounts, DmarcRow, counts::PolicyPublished};
use crate::settings::{ROWS_GATHERED_MAX, ROWS_PER_REPORT_MAX};

/// Counts of a domain's messages on one day.
#[derive(Default)]
pub(crate) struct DmarcDayTotal {
    published: Option<PolicyPublished>,
    rows: BTreeMap<DmarcRow, u64>,
}

impl DmarcDayTotal {
    /// Merges one stored batch of DMARC counts into the day's total.
    pub(crate) fn add(&mut self, page: DmarcCounts) {
        self.published = page.published.or(self.published.take());
        for (row, count) in page.rows {
            *self.rows.entry(row).or_default() += count;
            if self.rows.len() > ROWS_GATHERED_MAX {
                self.drop_rarest();
            }
        }
    }

    /// Keeps only the most frequent rows, up to the limit per report.
    fn drop_rarest(&mut self) {
        let mut rows: Vec<_> = std::mem::take(&mut self.rows).into_iter().collect();
        rows.select_nth_unstable_by_key(ROWS_PER_REPORT_MAX, |(_, count)| Reverse(*count));
        rows.truncate(ROWS_PER_REPORT_MAX);
        self.rows = rows.into_iter().collect();
    }

    /// Returns the policy and the rows, most frequent first; `None` if nothing was counted.
    pub(crate) fn finish(self) -> Option<(PolicyPublished, Vec<(DmarcRow, u64)>)> {
        let mut rows: Vec<_> = self.rows.into_iter().collect();
        rows.sort_by_key(|(_, count)| Reverse(*count));
        Some((self.published?, rows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::ROWS_PER_PAGE_MAX;

    /// More rows than an attacker gets into a day's pages. The cost per row must not grow.
    #[test]
    fn many_rows_are_put_together_at_once() {
        let mut total = DmarcDayTotal::default();
        let often = DmarcRow::made_up(0, 8);
        let pages = 2 * ROWS_GATHERED_MAX / ROWS_PER_PAGE_MAX;
        for page in 0..pages {
            let first = 1 + page * ROWS_PER_PAGE_MAX;
            let rare = (first..first + ROWS_PER_PAGE_MAX).map(|n| (DmarcRow::made_up(n, 8), 1));
            total.add(DmarcCounts {
                published: None,
                rows: rare.chain([(often.clone(), 1)]).collect(),
            });
        }
        assert!((ROWS_PER_REPORT_MAX..=ROWS_GATHERED_MAX).contains(&total.rows.len()));
        assert_eq!(total.rows[&often], pages as u64);
    }
}
