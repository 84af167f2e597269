//! Counts of a Bayes model: the number of spam and ham messages that contained each token.
//!
//! Changes are additive, so their order does not matter. A count is temporarily negative if a
//! removal arrives before its addition.

use std::collections::{BTreeMap, HashMap};

use mailrook_filter_tokens::{BuildTokenHasher, MessageTokens, TokenHash};
use mailrook_types::TrainingLabel;
use serde::{Deserialize, Serialize};

/// Maximum messages per label in a snapshot. Beyond it all counts are halved, which ages out old
/// training and keeps counts well below the `i16` limit of 32,767.
pub(crate) const MESSAGES_MAX: i32 = 24_000;

/// Base allowance of ham messages trained with labels inferred from user actions. The limit is 200,
/// plus two for each spam message: users file and answer mail constantly, and more such ham adds
/// nothing.
const GUESSED_MESSAGES_MIN: i32 = 200;

/// Spam and ham message counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenCount {
    pub(crate) junk: i16,
    pub(crate) good: i16,
}

impl TokenCount {
    fn add(&mut self, other: TokenCount) {
        self.junk = self.junk.saturating_add(other.junk);
        self.good = self.good.saturating_add(other.good);
    }

    /// Adds `by` to the count of a label.
    fn add_message(&mut self, label: TrainingLabel, by: i16) {
        let side = match label {
            TrainingLabel::Junk => &mut self.junk,
            TrainingLabel::Good => &mut self.good,
        };
        *side = side.saturating_add(by);
    }

    fn is_nothing(self) -> bool {
        self == TokenCount::default()
    }

    /// Halves the count. Odd counts round up for every other token; otherwise all rare words would
    /// vanish at once.
    fn halved(self, rounds_up: bool) -> TokenCount {
        let half = |count: i16| match rounds_up {
            true => count / 2 + count % 2,
            false => count / 2,
        };
        TokenCount { junk: half(self.junk), good: half(self.good) }
    }
}

/// Message totals and per-token counts of a Bayes model.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelCounts {
    messages: (i32, i32),
    tokens: HashMap<TokenHash, TokenCount, BuildTokenHasher>,
}

impl ModelCounts {
    /// Creates counts with these spam and ham message totals, and capacity for `tokens`.
    pub(crate) fn with_capacity(messages: (i32, i32), tokens: usize) -> ModelCounts {
        let tokens = HashMap::with_capacity_and_hasher(tokens, BuildTokenHasher::default());
        ModelCounts { messages, tokens }
    }

    /// Spam and ham message counts.
    pub(crate) fn messages(&self) -> (i32, i32) {
        self.messages
    }

    /// True while the model has too little ham relative to spam, so that labels inferred from user
    /// actions are useful.
    pub(crate) fn wants_guesses(&self) -> bool {
        let (junk, good) = self.messages;
        good < GUESSED_MESSAGES_MIN + 2 * junk
    }

    /// Number of known tokens.
    pub(crate) fn len(&self) -> usize {
        self.tokens.len()
    }

    /// Memory used by the map: token, count and a control byte for each slot.
    pub(crate) fn memory(&self) -> usize {
        let places = (self.tokens.capacity() * 8 / 7).next_power_of_two();
        places * (size_of::<(TokenHash, TokenCount)>() + 1)
    }

    /// Returns the numbers of spam and ham messages that contained the token.
    pub(crate) fn token_count(&self, token: TokenHash) -> TokenCount {
        self.tokens.get(&token).copied().unwrap_or_default()
    }

    /// Sets the count of a token, while reading a snapshot.
    pub(crate) fn insert(&mut self, token: TokenHash, count: TokenCount) {
        self.tokens.insert(token, count);
    }

    /// Applies a delta to the counts.
    pub(crate) fn add(&mut self, change: &CountsDelta) {
        self.messages.0 += change.messages.0;
        self.messages.1 += change.messages.1;
        for group in &change.groups {
            for token in &group.tokens {
                let count = self.tokens.entry(*token).or_default();
                count.add(group.delta);
                if count.is_nothing() {
                    self.tokens.remove(token);
                }
            }
        }
    }

    /// True if the counts exceed the limits of a snapshot.
    pub(crate) fn exceeds_limits(&self, tokens_max: usize) -> bool {
        let (junk, good) = self.messages;
        self.tokens.len() > tokens_max || junk.max(good) > MESSAGES_MAX
    }

    /// Halves all counts. `round` varies which tokens round up.
    pub(crate) fn halve(&mut self, round: u32) {
        self.messages = (self.messages.0 / 2, self.messages.1 / 2);
        self.tokens.retain(|token, count| {
            let rounds_up = (token.number() >> (round % 32)) & 1 == 1;
            *count = count.halved(rounds_up);
            !count.is_nothing()
        });
        self.tokens.shrink_to_fit();
    }

    /// Returns the counts sorted by token.
    pub(crate) fn sorted(&self) -> Vec<(TokenHash, TokenCount)> {
        let mut all: Vec<_> = self.tokens.iter().map(|(token, count)| (*token, *count)).collect();
        all.sort_unstable_by_key(|(token, _)| *token);
        all
    }
}

/// Change in counts caused by one or more messages. Tokens with the same change are grouped, so
/// that a message costs five bytes per token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CountsDelta {
    messages: (i32, i32),
    groups: Vec<DeltaGroup>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DeltaGroup {
    delta: TokenCount,
    tokens: Vec<TokenHash>,
}

impl CountsDelta {
    /// Sums the changes of relabelled messages: tokens, old label, new label.
    pub(crate) fn from_label_changes<'a>(
        relabelled: impl IntoIterator<
            Item = (&'a MessageTokens, Option<TrainingLabel>, Option<TrainingLabel>),
        >,
    ) -> CountsDelta {
        let mut messages = (0, 0);
        let mut by_token: HashMap<TokenHash, TokenCount, BuildTokenHasher> = HashMap::default();
        for (tokens, before, after) in relabelled {
            for (label, by) in [(before, -1), (after, 1)] {
                let Some(label) = label else {
                    continue;
                };
                match label {
                    TrainingLabel::Junk => messages.0 += i32::from(by),
                    TrainingLabel::Good => messages.1 += i32::from(by),
                }
                for token in tokens.training_tokens() {
                    by_token.entry(token).or_default().add_message(label, by);
                }
            }
        }
        let mut groups: BTreeMap<(i16, i16), Vec<TokenHash>> = BTreeMap::new();
        for (token, by) in by_token {
            if !by.is_nothing() {
                groups.entry((by.junk, by.good)).or_default().push(token);
            }
        }
        let group =
            |((junk, good), tokens)| DeltaGroup { delta: TokenCount { junk, good }, tokens };
        CountsDelta { messages, groups: groups.into_iter().map(group).collect() }
    }

    /// Number of token counts that this delta changes.
    pub(crate) fn len(&self) -> usize {
        self.groups.iter().map(|group| group.tokens.len()).sum()
    }

    /// True if nothing changes.
    pub(crate) fn is_empty(&self) -> bool {
        self.messages == (0, 0) && self.groups.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scope::ModelScope;

    #[test]
    fn the_largest_model_takes_eleven_megabytes_and_half_of_it_stays() {
        let all = ModelScope::Site.tokens_max();
        let mut counts = ModelCounts::with_capacity((1_001, 500), all);
        // Spreads the numbers like hashes.
        let spread = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24;
        for token in (0..all as u64).filter_map(|number| TokenHash::from_number(spread(number))) {
            counts.insert(token, TokenCount { junk: 1, good: 0 });
        }
        assert_eq!((counts.len(), counts.memory()), (all, 11 << 20));
        assert!(!counts.exceeds_limits(all));
        counts.halve(3);
        assert_eq!(counts.messages(), (500, 250));
        let left = counts.len() as f64 / all as f64;
        assert!((0.49..0.51).contains(&left), "{left} of the seldom words");
    }

    #[test]
    fn odd_counts_are_halved_to_both_sides() {
        let count = TokenCount { junk: 5, good: -3 };
        let (down, up) = (count.halved(false), count.halved(true));
        assert_eq!((down.junk, down.good), (2, -1));
        assert_eq!((up.junk, up.good), (3, -2));
        // Many messages learnt at once, all with the same word.
        let full = TokenCount { junk: i16::MAX, good: i16::MIN };
        assert_eq!(full.halved(true).junk, 16_384);
    }
}
