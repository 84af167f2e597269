//! An account's latest verdicts and correspondents.
//!
//! The standing and the corrections of reputation are derived from the verdicts, so replacing a
//! verdict undoes all its effects.

use std::{cell::LazyCell, collections::BTreeMap, time::Duration};

use mailrook_filter_tokens::TextSketch;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Standing, author::AuthorKeys, results::AuthorProof};
use crate::reputation::Correction;

/// Maximum reports, and maximum rescues. With the other limits, a history takes at most 140 KB.
const VERDICTS_MAX: usize = 1_000;

/// Maximum verdicts that keep their [`VerdictDetails`]. Spam campaigns are short.
const DETAILS_MAX: usize = 300;

const CORRESPONDENTS_MAX: usize = 2_000;

/// Time for which more mail to a correspondent causes no write.
const CORRESPONDENT_REFRESH: Duration = Duration::from_secs(7 * 24 * 3600);

/// Stored history of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SenderHistory {
    /// Time of the last change, which increases with every change.
    pub(super) revision: i64,
    /// Verdicts, newest first.
    pub(super) verdicts: Vec<StoredVerdict>,
    /// Time at which each address was last written to.
    correspondents: BTreeMap<u64, i64>,
}

/// Report or rescue of one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredVerdict {
    pub(super) message: u64,
    pub(super) is_report: bool,
    pub(super) sender: Option<u64>,
    pub(super) proof: AuthorProof,
    /// True if the user has written to the sender since.
    pub(super) is_superseded: bool,
    pub(super) details: Option<Box<VerdictDetails>>,
}

/// Part of a verdict that only the newest ones keep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VerdictDetails {
    pub(super) text: Option<TextSketch>,
    pub(super) list: Option<u64>,
    /// Key of the author's domain.
    pub(super) domain: Option<u64>,
    /// Keys of the reputation counters that the verdict corrects.
    pub(super) counters: Vec<[u8; 16]>,
}

/// Facts that may explain why a message resembles a reported one.
pub(super) struct TextOrigin {
    /// Key of the author's domain.
    pub(super) domain: Option<u64>,
    /// True if the authenticated author is reputable, or the organisation that the text speaks for.
    pub(super) is_owner: bool,
}

impl SenderHistory {
    /// Returns the standing of a message. Its sender counts before its text.
    pub(super) fn standing(
        &self,
        author: &AuthorKeys,
        proof: AuthorProof,
        text: Option<&TextSketch>,
        origin: impl FnOnce() -> TextOrigin,
    ) -> Option<Standing> {
        let mut rescued = Vec::new();
        for verdict in self.verdicts.iter().filter(|verdict| verdict.is_about(author)) {
            if !verdict.is_report {
                rescued.push(verdict.proof);
                continue;
            }
            let is_undone = verdict.is_superseded
                || rescued.contains(&proof)
                || rescued.contains(&verdict.proof);
            // A report of a possible forgery says nothing about better authenticated mail.
            if !is_undone && proof <= verdict.proof {
                return Some(Standing::ReportedSender);
            }
        }
        if proof == AuthorProof::Passed {
            if rescued.contains(&AuthorProof::Passed) {
                return Some(Standing::RescuedSender);
            }
            if (author.address).is_some_and(|key| self.correspondents.contains_key(&key)) {
                return Some(Standing::Correspondent);
            }
        }
        let (text, mut newest) = (text?, self.verdicts.iter().take(DETAILS_MAX));
        let origin = LazyCell::new(origin);
        let similar = newest.find(|verdict| {
            verdict.covers_text(author, proof, text) && !verdict.spares(&origin, text)
        })?;
        similar.is_report.then_some(Standing::ReportedText)
    }

    /// Replaces or withdraws the verdict on a message.
    pub(super) fn set_verdict(&mut self, message: u64, verdict: Option<StoredVerdict>) {
        self.verdicts.retain(|known| known.message != message);
        if let Some(verdict) = verdict {
            self.verdicts.insert(0, verdict);
        }
        // Each kind has its own limit, so that a flood of spam displaces no rescue.
        let mut counts = [0; 2];
        self.verdicts.retain(|known| {
            let count = &mut counts[usize::from(known.is_report)];
            *count += 1;
            *count <= VERDICTS_MAX
        });
        if let Some(old) = self.verdicts.get_mut(DETAILS_MAX) {
            old.details = None;
        }
    }

    /// True if writing to these addresses again would change nothing.
    pub(super) fn has_recorded(&self, addresses: &[u64], now: Timestamp) -> bool {
        let is_fresh = |at: &i64| now.saturating_since(Timestamp(*at)) <= CORRESPONDENT_REFRESH;
        let is_known = |address: &u64| self.correspondents.get(address).is_some_and(is_fresh);
        addresses.iter().all(is_known) && !self.verdicts.iter().any(|it| it.yields_to(addresses))
    }

    /// Records that the user wrote to these addresses, and returns the number of correspondents.
    pub(super) fn add_correspondents(&mut self, addresses: &[u64], now: Timestamp) -> usize {
        for address in addresses {
            let written = self.correspondents.entry(*address).or_insert(now.0);
            if now.saturating_since(Timestamp(*written)) > CORRESPONDENT_REFRESH {
                *written = now.0;
            }
            for verdict in &mut self.verdicts {
                verdict.is_superseded |= verdict.yields_to(&[*address]);
            }
        }
        if self.correspondents.len() > CORRESPONDENTS_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.correspondents));
            all.sort_unstable_by_key(|(_, written)| *written);
            self.correspondents = all.into_iter().rev().take(CORRESPONDENTS_MAX).collect();
        }
        self.correspondents.len()
    }

    /// Counts the verdicts for each reputation counter.
    pub(super) fn corrections(&self) -> BTreeMap<[u8; 16], Correction> {
        let mut all = BTreeMap::<[u8; 16], Correction>::new();
        for verdict in &self.verdicts {
            for key in verdict.details.iter().flat_map(|details| &details.counters) {
                let correction = all.entry(*key).or_default();
                correction.reports += u32::from(verdict.is_report);
                correction.rescues += u32::from(!verdict.is_report);
            }
        }
        all
    }

    /// Estimated memory in bytes.
    pub(super) fn memory(&self) -> usize {
        let verdicts = self.verdicts.len();
        256 + verdicts * 40 + verdicts.min(DETAILS_MAX) * 176 + self.correspondents.len() * 32
    }
}

impl StoredVerdict {
    fn is_about(&self, author: &AuthorKeys) -> bool {
        self.sender.is_some() && (self.sender == author.person || self.sender == author.address)
    }

    /// True if mail to these addresses supersedes the verdict. Writing to the victim of a forgery
    /// does not excuse the forger.
    fn yields_to(&self, addresses: &[u64]) -> bool {
        !self.is_superseded
            && self.proof == AuthorProof::Passed
            && self.sender.is_some_and(|key| addresses.contains(&key))
    }

    /// True if this is a report, and a similar text has an innocent explanation.
    fn spares(&self, origin: &TextOrigin, text: &TextSketch) -> bool {
        let Some(details) = self.details.as_deref().filter(|_| self.is_report) else {
            return false;
        };
        let is_same_domain = origin.domain.is_some() && origin.domain == details.domain;
        let was_imitated =
            origin.is_owner && !(is_same_domain && self.proof == AuthorProof::Passed);
        // Across domains, a new opening is no proof: spammers vary it too.
        let shares_only_footer =
            is_same_domain && details.text.is_some_and(|known| !text.opens_like(&known));
        was_imitated || shares_only_footer
    }

    fn covers_text(&self, author: &AuthorKeys, proof: AuthorProof, text: &TextSketch) -> bool {
        let Some(VerdictDetails { text: Some(known), list, .. }) = self.details.as_deref() else {
            return false;
        };
        // Phishing copies the text of its victim's mail.
        if (self.proof, proof) == (AuthorProof::Failed, AuthorProof::Passed)
            && self.is_about(author)
        {
            return false;
        }
        // A short post is mostly its list's footer, and a short reply mostly a quotation.
        let shares_text = author.is_reply || (list.is_some() && *list == author.list);
        match shares_text {
            true => known == text,
            false => known.resembles(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::store::HISTORIES, *};

    fn verdict(message: u64, is_report: bool) -> StoredVerdict {
        StoredVerdict {
            message,
            is_report,
            sender: Some(message),
            proof: AuthorProof::Passed,
            is_superseded: false,
            details: Some(Box::new(VerdictDetails {
                text: None,
                list: Some(9),
                domain: Some(8),
                counters: Vec::new(),
            })),
        }
    }

    #[test]
    fn correspondent_needs_a_write_only_if_new_stale_or_reported() {
        let (mut history, now) = (SenderHistory::default(), Timestamp(1));
        for _ in 0..2 {
            assert!(!history.has_recorded(&[7], now));
            history.add_correspondents(&[7], now);
            assert!(history.has_recorded(&[7], now));
            assert!(!history.has_recorded(&[7, 8], now));
            assert!(!history.has_recorded(&[7], now.saturating_add(CORRESPONDENT_REFRESH * 2)));
            history.set_verdict(7, Some(verdict(7, true)));
        }
    }

    #[test]
    fn history_is_bounded_and_keeps_rescues() {
        let mut history = SenderHistory::default();
        for n in 0..1_100 {
            history.set_verdict(n, Some(verdict(n, n > 0)));
        }
        assert_eq!(history.verdicts.len(), VERDICTS_MAX + 1);
        assert!(!history.verdicts[VERDICTS_MAX].is_report);
        let detailed = history.verdicts.iter().filter(|one| one.details.is_some());
        assert_eq!(detailed.count(), DETAILS_MAX);
        history.add_correspondents(&Vec::from_iter(1..2_100), Timestamp(1));
        assert_eq!(history.add_correspondents(&[0], Timestamp(2)), CORRESPONDENTS_MAX);
        assert!(history.correspondents.contains_key(&0));
    }

    #[test]
    fn stored_history_keeps_its_format() {
        let mut history = SenderHistory::default();
        history.set_verdict(7, Some(verdict(7, true)));
        history.add_correspondents(&[5], Timestamp(3));
        let stored = [0, 0, 1, 7, 1, 1, 7, 2, 0, 1, 0, 1, 9, 1, 8, 0, 1, 5, 6];
        assert_eq!(HISTORIES.encode(&history), stored);
    }
}
