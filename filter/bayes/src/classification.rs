//! Combines the site model and a user's model into a message's spam score.
//!
//! The site model decides, and a personal model shifts the result only where it is confident. A
//! small personal model is confident only about mail like its samples, so it cannot mask the site's.

use std::{cmp::Ordering, fmt};

use mailrook_filter_tokens::{MessageTokens, TokenHash};
use mailrook_types::AccountId;
use thiserror::Error;

use crate::{
    counts::ModelCounts,
    fisher,
    regression::{Regression, probability},
};

/// Minimum score for spam.
pub const JUNK_SCORE_MIN: f64 = 0.8;

/// Maximum score for ham (as in SpamBayes).
pub const GOOD_SCORE_MAX: f64 = 0.2;

/// Minimum messages per label before a model is used on its own.
pub const MESSAGES_MIN: i32 = 25;

/// Log odds up to which a personal model leaves the site's result alone: a probability of 0.88.
const PERSONAL_DOUBT: f32 = 2.0;

/// Weight of a personal model's log odds beyond [`PERSONAL_DOUBT`].
const PERSONAL_WEIGHT: f32 = 2.0;

/// Maximum number of significant tokens reported.
const CLUES_MAX: usize = 30;

/// Verdict on a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JunkVerdict {
    /// Spam.
    Junk,
    /// Undecided.
    Unsure,
    /// Ham.
    Good,
}

/// Classification of a message, with its reasons.
#[derive(Clone, Debug)]
pub struct JunkClassification {
    /// Score from 0 (ham) to 1 (spam).
    pub score: f64,
    /// Tokens that contributed to the score, most significant first.
    pub significant_tokens: Vec<TokenProbability>,
    /// Spam and ham message counts of the site model.
    pub site_messages: (i32, i32),
    /// Spam and ham message counts of the user model, if it was used.
    pub user_messages: Option<(i32, i32)>,
    /// True if a stale cached model was used because the store was unreachable.
    pub is_stale: bool,
}

/// Token with its spam probability.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TokenProbability {
    /// The token.
    pub token: TokenHash,
    /// Probability that a message with this token is spam.
    pub probability: f64,
}

/// Reason why a message cannot be classified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ClassificationError {
    /// The model has been trained on too few messages.
    #[error("trained on {junk} spam and {good} ham messages; {MESSAGES_MIN} of each are required{}", unmet_condition(*.junk, *.good))]
    TooFewMessages {
        /// Number of spam messages.
        junk: i32,
        /// Number of ham messages.
        good: i32,
    },
    /// The store is unreachable and the model is not cached.
    #[error("cannot read the Bayes model")]
    Unreachable,
}

/// Explains why a site model with enough messages is not in use.
fn unmet_condition(junk: i32, good: i32) -> &'static str {
    match junk.min(good) >= MESSAGES_MIN {
        true => {
            ", from `bayes train` or several users, not counting training by Mailrook 0.3.0 or earlier"
        }
        false => "",
    }
}

impl JunkClassification {
    /// Returns the verdict for the score.
    pub fn verdict(&self) -> JunkVerdict {
        match self.score {
            score if score >= JUNK_SCORE_MIN => JunkVerdict::Junk,
            score if score <= GOOD_SCORE_MAX => JunkVerdict::Good,
            _ => JunkVerdict::Unsure,
        }
    }
}

impl fmt::Display for JunkVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JunkVerdict::Junk => "junk",
            JunkVerdict::Unsure => "unsure",
            JunkVerdict::Good => "good",
        })
    }
}

/// Format for a header field: `junk, score=0.998, clues=30, learnt=1893/4150, own=20/31`.
impl fmt::Display for JunkClassification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (junk, good) = self.site_messages;
        let (verdict, score, clues) = (self.verdict(), self.score, self.significant_tokens.len());
        write!(f, "{verdict}, score={score:.3}, clues={clues}, learnt={junk}/{good}")?;
        if let Some((junk, good)) = self.user_messages {
            write!(f, ", own={junk}/{good}")?;
        }
        match self.is_stale {
            true => f.write_str(", stale"),
            false => Ok(()),
        }
    }
}

impl TokenProbability {
    /// Orders the most significant token first.
    pub(crate) fn by_significance(&self, other: &TokenProbability) -> Ordering {
        let deviation = |clue: &TokenProbability| (clue.probability - 0.5).abs();
        deviation(other).total_cmp(&deviation(self)).then_with(|| self.token.cmp(&other.token))
    }
}

/// Parts of a model that classification reads.
#[derive(Clone, Copy)]
pub(crate) struct ModelView<'a> {
    pub(crate) counts: &'a ModelCounts,
    pub(crate) regression: &'a Regression,
    /// True if much of the training exists only as counts.
    pub(crate) needs_counts: bool,
}

/// Result of one method of classification.
pub(crate) struct Estimate {
    pub(crate) score: f64,
    pub(crate) clues: Vec<TokenProbability>,
    /// True if the personal model was used.
    pub(crate) is_personal: bool,
}

/// Classifies a message by its tokens.
pub(crate) fn classify(
    site: ModelView<'_>,
    own: Option<ModelView<'_>>,
    recipient: Option<AccountId>,
    tokens: &MessageTokens,
) -> Result<JunkClassification, ClassificationError> {
    let by_samples =
        regression_estimate(site.regression, own.map(|own| own.regression), recipient, tokens);
    let own_counts = own.map(|own| own.counts);
    let outweighs_site = |own: ModelView<'_>| {
        let (junk, good) = own.counts.messages();
        own.needs_counts && junk.min(good) > site.regression.support as i32
    };
    let by_counts = match site.needs_counts || own.is_some_and(outweighs_site) {
        true => fisher::estimate(site.counts, own_counts, tokens),
        false => None,
    };
    let (junk, good) = site.counts.messages();
    let mut estimate = match (by_samples, by_counts) {
        (Some(one), Some(other)) => reconcile(one, other),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => return Err(ClassificationError::TooFewMessages { junk, good }),
    };
    estimate.clues.sort_unstable_by(TokenProbability::by_significance);
    Ok(JunkClassification {
        score: estimate.score,
        significant_tokens: estimate.clues,
        site_messages: (junk, good),
        user_messages: own_counts.filter(|_| estimate.is_personal).map(ModelCounts::messages),
        is_stale: false,
    })
}

/// Keeps the verdict of the counts, which cover all training. The regression decides if they are
/// unsure.
fn reconcile(by_samples: Estimate, by_counts: Estimate) -> Estimate {
    match by_counts.score <= GOOD_SCORE_MAX || by_counts.score >= JUNK_SCORE_MIN {
        true => by_counts,
        false => by_samples,
    }
}

fn regression_estimate(
    site: &Regression,
    own: Option<&Regression>,
    recipient: Option<AccountId>,
    tokens: &MessageTokens,
) -> Option<Estimate> {
    let is_active = |model: &Regression| model.support >= MESSAGES_MIN as usize;
    let own = own.filter(|own| own.support > 0);
    let (main, correction) = match is_active(site) {
        true => (site, own),
        false => (own.filter(|own| is_active(own))?, None),
    };
    let mut prediction = main.predict(tokens, recipient);
    if let Some(own) = correction {
        let own = own.predict(tokens, None).log_odds;
        prediction.log_odds += PERSONAL_WEIGHT * (own - own.clamp(-PERSONAL_DOUBT, PERSONAL_DOUBT));
    }
    let mut known = prediction.tokens;
    if known.len() > CLUES_MAX {
        known.select_nth_unstable_by(CLUES_MAX, |a, b| b.1.abs().total_cmp(&a.1.abs()));
        known.truncate(CLUES_MAX);
    }
    let clue = |(token, weight)| TokenProbability { token, probability: probability(weight) };
    Some(Estimate {
        score: probability(prediction.log_odds),
        clues: known.into_iter().map(clue).collect(),
        is_personal: own.is_some(),
    })
}
