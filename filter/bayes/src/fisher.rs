//! Computes a message's spam score from token counts. Releases up to 0.3.0 stored only counts, so
//! their training is used this way until newer training outweighs it.
//!
//! Robinson's f(w) estimates, for each token, the probability that a message containing it is spam.
//! It combines the counts with a prior, which dominates when counts are low. The prior is *one
//! half* for the site model, and the site's estimate for a user model, so a user's own mail gains
//! weight as it accumulates.
//!
//! Fisher's method combines the most significant tokens. It tests how unlikely so many spam tokens
//! are by chance, and likewise for ham, and the score lies between the two results. It is near one
//! half, *unsure*, if there is strong evidence for both or neither.
//!
//! G. Robinson, "A Statistical Approach to the Spam Problem", Linux Journal 107 (2003).

use mailrook_filter_tokens::MessageTokens;

use crate::{
    classification::{Estimate, JUNK_SCORE_MIN, TokenProbability},
    counts::{ModelCounts, TokenCount},
};

/// Weight of the prior, in messages (as in SpamBayes).
const PRIOR_WEIGHT: f64 = 0.45;

/// Weight of the site's estimate relative to the user's own counts, in messages.
const SITE_PRIOR_WEIGHT: f64 = 2.0;

/// Tokens closer to one half than this are ignored (as in SpamBayes).
const DEVIATION_MIN: f64 = 0.1;

/// Maximum number of significant tokens used (as in SpamBayes). With more, a long message could
/// dilute its spam tokens.
const SIGNIFICANT_TOKENS_MAX: usize = 150;

/// Combined score from which the site model finds spam.
const SITE_THRESHOLD: f64 = 0.95;

/// Combined score from which a user model on its own finds spam. Few messages give extreme scores.
const USER_ONLY_THRESHOLD: f64 = 0.99;

/// Minimum messages per label before the site model is used (as in SpamAssassin). With fewer, a new
/// site's first user would define spam for everyone.
const MESSAGES_MIN: i32 = 200;

/// Minimum messages per label for a user model to be used on its own.
const USER_ONLY_MESSAGES_MIN: i32 = 50;

/// Minimum messages per label for a user model to be combined with the site model.
const USER_MESSAGES_MIN: i32 = 10;

/// Scores a message on the scale of the regression. `None` if there is too little training.
pub(crate) fn estimate(
    site: &ModelCounts,
    own: Option<&ModelCounts>,
    tokens: &MessageTokens,
) -> Option<Estimate> {
    let has = |counts: &ModelCounts, least| {
        let (junk, good) = counts.messages();
        junk >= least && good >= least
    };
    let site_knows = has(site, MESSAGES_MIN);
    let own_min = if site_knows { USER_MESSAGES_MIN } else { USER_ONLY_MESSAGES_MIN };
    let own = own.filter(|own| has(own, own_min));
    if !site_knows && own.is_none() {
        return None;
    }
    let clue = |token| {
        let (assumed, strength) = match site_knows {
            true => {
                let by_site =
                    junk_probability(site.token_count(token), site.messages(), 0.5, PRIOR_WEIGHT);
                (by_site, SITE_PRIOR_WEIGHT)
            }
            false => (0.5, PRIOR_WEIGHT),
        };
        let probability = match own {
            Some(own) => {
                junk_probability(own.token_count(token), own.messages(), assumed, strength)
            }
            None => assumed,
        };
        TokenProbability { token, probability }
    };
    let deviation = |clue: &TokenProbability| (clue.probability - 0.5).abs();
    let mut clues: Vec<TokenProbability> = tokens.iter().map(clue).collect();
    clues.retain(|clue| deviation(clue) >= DEVIATION_MIN);
    if clues.len() > SIGNIFICANT_TOKENS_MAX {
        clues.select_nth_unstable_by(SIGNIFICANT_TOKENS_MAX, TokenProbability::by_significance);
        clues.truncate(SIGNIFICANT_TOKENS_MAX);
    }
    let threshold = if site_knows { SITE_THRESHOLD } else { USER_ONLY_THRESHOLD };
    Some(Estimate {
        score: rescale(combined_score(&clues), threshold),
        clues,
        is_personal: own.is_some(),
    })
}

/// Stretches scores above one half so that `threshold` becomes [`JUNK_SCORE_MIN`].
fn rescale(score: f64, threshold: f64) -> f64 {
    if score >= threshold {
        JUNK_SCORE_MIN + (1.0 - JUNK_SCORE_MIN) * (score - threshold) / (1.0 - threshold)
    } else if score > 0.5 {
        0.5 + (JUNK_SCORE_MIN - 0.5) * (score - 0.5) / (threshold - 0.5)
    } else {
        score
    }
}

/// Returns the probability that a message with this token is spam. `assumed` is the prior, with a
/// weight of `strength` messages.
fn junk_probability(count: TokenCount, messages: (i32, i32), assumed: f64, strength: f64) -> f64 {
    let share = |count: i16, messages: i32| {
        // A count is negative only when a removal arrived before its addition.
        let count = f64::from(count.max(0));
        (count, (count / f64::from(messages.max(1))).min(1.0))
    };
    let (junk, junk_share) = share(count.junk, messages.0);
    let (good, good_share) = share(count.good, messages.1);
    let seen = junk + good;
    if seen == 0.0 {
        return assumed;
    }
    let by_counts = junk_share / (junk_share + good_share);
    (strength * assumed + seen * by_counts) / (strength + seen)
}

/// Combines the token probabilities with Fisher's method for both hypotheses, and returns the
/// midpoint.
fn combined_score(clues: &[TokenProbability]) -> f64 {
    let sum = |of: fn(f64) -> f64| clues.iter().map(|clue| of(clue.probability).ln()).sum::<f64>();
    let good = chi_square_tail(-2.0 * sum(|probability| probability), clues.len());
    let junk = chi_square_tail(-2.0 * sum(|probability| 1.0 - probability), clues.len());
    // A low `good` means that so many spam tokens are unlikely by chance; a low `junk` means the
    // same for ham tokens.
    (1.0 + good - junk) / 2.0
}

/// Probability that a chi-square variable with `2 * half_freedom` degrees of freedom is at least `value`.
fn chi_square_tail(value: f64, half_freedom: usize) -> f64 {
    let half = value / 2.0;
    let mut term = (-half).exp();
    let mut sum = term;
    for at in 1..half_freedom {
        term *= half / at as f64;
        sum += term;
    }
    sum.min(1.0)
}
