//! Logistic regression over the tokens of a message, fitted to a [`SampleSet`].
//!
//! A token's feature is its inverse document frequency (IDF), and each message is scaled to unit
//! length. The optimiser is FTRL without regularisation, which equals AdaGrad: H. B. McMahan et al.,
//! "Ad Click Prediction: a View from the Trenches", KDD 2013. Spam and ham take turns, so that the
//! larger class does not drown the other.
//!
//! Every node computes the same weights: samples are visited in the order of their digests, and
//! the arithmetic uses only operations that IEEE 754 defines exactly.
//!
//! Users are divided into groups, and a *cross-check* is fitted without each
//! group's labels. A message is spam only if every cross-check leans that way, so one user cannot
//! turn other users' ham into spam. A user whose labels the cross-check mostly contradicts is left out.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use mailrook_filter_tokens::{MessageTokens, TokenHash};
use mailrook_types::AccountId;

use crate::samples::{Sample, SampleSet};

/// FTRL's α. Like the passes, it was chosen on mail of 2025; see `docs/design/filtering.md`.
const LEARNING_RATE: f32 = 2.0;

/// FTRL's β, about the size of one feature. A larger one keeps rare tokens from gaining weight, and
/// leaves the verdict to common words that newsletters share with spam.
const SMOOTHING: f32 = 0.1;

/// Passes over the samples. Stopping early keeps wrong labels from being memorised.
const PASSES: usize = 3;

/// Samples per label below which nothing is fitted.
const SAMPLES_MIN: usize = 10;

/// Maximum number of cross-checks. Each costs one more fit.
const CROSS_CHECKS_MAX: usize = 3;

/// Calibrated log odds from which a message is spam: ln 4, a probability of 0.8.
const SPAM_LOG_ODDS: f32 = 2.0 * std::f32::consts::LN_2;

/// Raw log odds from which a small model with equal classes finds spam.
const THRESHOLD_BASE: f32 = 1.2;

/// Lowest threshold, however much ham there is.
const THRESHOLD_MIN: f32 = 0.8;

/// Number of spam samples from which the threshold rises, because the weights grow with training.
const THRESHOLD_SAMPLES: f32 = 50.0;

/// Rise of the threshold with the logarithm of the number of spam samples.
const THRESHOLD_PER_SIZE: f32 = 0.24;

/// Rise of the threshold with the logarithm of spam per ham, if spam is the larger class: it has
/// then claimed many ordinary words. If ham is larger, the threshold falls by a third of this.
const THRESHOLD_PER_IMBALANCE: f32 = 0.8;

/// Contradicted labels of one class that may be mistakes or taste. A user with more, who is
/// contradicted on over a third of that class, is left out.
const CONTRADICTIONS_MAX: usize = 20;

/// Samples per label that a user contributes at full weight. Beyond that, they weigh at most half
/// as much as all others.
const FULL_WEIGHT_SAMPLES: usize = 50;

/// Maximum unknown tokens counted per known one, which limits the effect of random padding.
const DILUTION_MAX: usize = 3;

/// Bits that a 40-bit token leaves for its position among the tokens of all samples.
const POSITION_BITS: u32 = 24;

/// Fitted model.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Regression {
    /// Known tokens in ascending order. Weights have the same order.
    vocabulary: Vec<u64>,
    idf: Vec<f32>,
    unknown_idf: f32,
    /// Raw log odds from which a message is spam.
    threshold: f32,
    weights: Vec<f32>,
    cross_checks: Vec<CrossCheck>,
    /// Number of samples in the smaller class; zero if nothing was fitted.
    pub(crate) support: usize,
}

/// Weights fitted without the labels of some users.
#[derive(Debug, PartialEq)]
struct CrossCheck {
    omitted: Vec<AccountId>,
    weights: Vec<f32>,
}

/// Result of a regression for a message.
pub(crate) struct Prediction {
    /// Calibrated log odds of spam.
    pub(crate) log_odds: f32,
    /// Known tokens with their weights.
    pub(crate) tokens: Vec<(TokenHash, f32)>,
}

/// Sample prepared for fitting.
#[derive(Clone)]
struct Example {
    contributor: Option<AccountId>,
    /// Its part of the features of all samples.
    features: Range<usize>,
}

impl Regression {
    /// Fits a model. The largest takes a fraction of a second, so call this on a blocking thread.
    pub(crate) fn fit(set: &SampleSet) -> Regression {
        let mut occurrences = Vec::with_capacity(set.iter().map(|one| one.tokens.len()).sum());
        let spam = examples(&set.spam.samples, &mut occurrences);
        let ham = examples(&set.ham.samples, &mut occurrences);
        let (vocabulary, features) = index_tokens(occurrences);
        let model = Regression::fit_examples(&spam, &ham, &features, vocabulary);
        let Some(user) = model.dissenter(&spam, &ham, &features) else {
            return model;
        };
        let (spam, ham) = (without(&spam, &[user]), without(&ham, &[user]));
        Regression::fit_examples(&spam, &ham, &features, model.vocabulary)
    }

    fn fit_examples(
        spam: &[Example],
        ham: &[Example],
        features: &[u32],
        vocabulary: Vec<u64>,
    ) -> Regression {
        let groups = user_groups(spam, ham);
        let support = spam.len().min(ham.len());
        let is_sole_source = |group: &Vec<AccountId>| without(spam, group).len() < SAMPLES_MIN;
        if support < SAMPLES_MIN || groups.iter().any(is_sole_source) {
            return Regression::default();
        }
        let (idf, unknown_idf) = inverse_frequencies(spam, ham, features, vocabulary.len());
        let fit = |spam: &[Example], ham: &[Example]| fit_weights(spam, ham, features, &idf);
        let cross_check = |omitted: Vec<AccountId>| {
            let others = without(ham, &omitted);
            let ham = if others.len() < SAMPLES_MIN { ham } else { &others };
            CrossCheck { weights: fit(&without(spam, &omitted), ham), omitted }
        };
        Regression {
            weights: fit(spam, ham),
            cross_checks: groups.into_iter().map(cross_check).collect(),
            vocabulary,
            idf,
            unknown_idf,
            threshold: threshold(spam.len(), ham.len()),
            support,
        }
    }

    /// Finds the user whom the others contradict most, beyond [`CONTRADICTIONS_MAX`].
    fn dissenter(&self, spam: &[Example], ham: &[Example], features: &[u32]) -> Option<AccountId> {
        let by_others = |example: &Example| {
            let user = example.contributor?;
            let check = self.cross_checks.iter().find(|check| check.omitted.contains(&user))?;
            let features = &features[example.features.clone()];
            let sum: f32 = features.iter().map(|at| check.weights[*at as usize]).sum();
            Some(unit_scale(features, &self.idf) * sum)
        };
        let mut worst = None;
        for (examples, sign) in [(spam, -1.0), (ham, 1.0)] {
            let mut contradicted = examples.to_vec();
            contradicted
                .retain(|one| by_others(one).is_some_and(|odds| sign * odds > THRESHOLD_BASE));
            let totals = count_by_user(examples);
            for (user, count) in count_by_user(&contradicted) {
                if count > CONTRADICTIONS_MAX.max(totals[&user] / 3) {
                    worst = worst.max(Some((count, user)));
                }
            }
        }
        worst.map(|(_, user)| user)
    }

    /// Scores a message, if the model has support. The reports of its `recipient` need no cross-check.
    pub(crate) fn predict(
        &self,
        message: &MessageTokens,
        recipient: Option<AccountId>,
    ) -> Prediction {
        let find =
            |token: TokenHash| Some((token, self.vocabulary.binary_search(&token.number()).ok()?));
        let known: Vec<(TokenHash, usize)> = message.iter().filter_map(find).collect();
        let unknown = (message.iter().len() - known.len()).min(DILUTION_MAX * known.len());
        let squares: f32 = known.iter().map(|(_, at)| self.idf[*at] * self.idf[*at]).sum();
        let squares = squares + unknown as f32 * self.unknown_idf * self.unknown_idf;
        let scale = 1.0 / squares.max(1.0).sqrt();
        let score = |weights: &[f32]| scale * known.iter().map(|(_, at)| weights[*at]).sum::<f32>();
        let raw = self
            .cross_checks
            .iter()
            .filter(|check| check.omitted != recipient.as_slice())
            .map(|check| score(&check.weights) + self.threshold)
            .fold(score(&self.weights), f32::min);
        let log_odds = raw * SPAM_LOG_ODDS / self.threshold;
        let tokens = known.iter().map(|(token, at)| (*token, self.weights[*at]));
        Prediction { log_odds, tokens: tokens.collect() }
    }

    /// Memory used, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.vocabulary.len()
            * (size_of::<u64>() + (2 + self.cross_checks.len()) * size_of::<f32>())
    }
}

/// Converts log odds to a probability. `exp` differs between platforms, so eˣ is approximated by
/// (1 + x/2¹⁶) to the power of 2¹⁶.
pub(crate) fn probability(log_odds: f32) -> f64 {
    let base = 1.0 + f64::from(log_odds.clamp(-30.0, 30.0)) / 65_536.0;
    let odds = (0..16).fold(base, |power, _| power * power);
    odds / (1.0 + odds)
}

/// Natural logarithm, by the inverse of the approximation in [`probability`].
fn logarithm(value: f32) -> f32 {
    let root = (0..16).fold(f64::from(value), |root, _| root.sqrt());
    ((root - 1.0) * 65_536.0) as f32
}

/// Returns the raw log odds from which a model with these numbers of samples finds spam.
fn threshold(spam: usize, ham: usize) -> f32 {
    let size = logarithm(spam as f32 / THRESHOLD_SAMPLES).max(0.0);
    let imbalance = logarithm(spam as f32 / ham as f32);
    let rise = THRESHOLD_PER_SIZE * size + THRESHOLD_PER_IMBALANCE * imbalance.max(imbalance / 3.0);
    (THRESHOLD_BASE + rise).max(THRESHOLD_MIN)
}

/// Returns the smoothed IDF of each of `tokens` tokens, and that of an unknown token.
fn inverse_frequencies(
    spam: &[Example],
    ham: &[Example],
    features: &[u32],
    tokens: usize,
) -> (Vec<f32>, f32) {
    let mut counts = vec![0_u32; tokens];
    for example in spam.iter().chain(ham) {
        for feature in &features[example.features.clone()] {
            counts[*feature as usize] += 1;
        }
    }
    let total = spam.len() + ham.len();
    let idf = |count: usize| 1.0 + logarithm((total + 1) as f32 / (count + 1) as f32);
    let by_count = Vec::from_iter((0..=total).map(idf));
    let of_token = |count: u32| by_count[total.min(count as usize)];
    (counts.into_iter().map(of_token).collect(), by_count[0])
}

/// Returns the factor that scales a sample to unit length.
fn unit_scale(features: &[u32], idf: &[f32]) -> f32 {
    let values = features.iter().map(|at| idf[*at as usize]);
    1.0 / values.map(|value| value * value).sum::<f32>().max(1.0).sqrt()
}

/// Orders samples by digest, and appends each token with its position to `occurrences`.
fn examples(samples: &[Sample], occurrences: &mut Vec<u64>) -> Vec<Example> {
    let mut samples = Vec::from_iter(samples);
    samples.sort_unstable_by_key(|sample| sample.id);
    let example = |sample: &Sample| {
        let start = occurrences.len();
        for token in sample.tokens.iter() {
            occurrences.push((token.number() << POSITION_BITS) | occurrences.len() as u64);
        }
        Example { contributor: sample.contributor, features: start..occurrences.len() }
    };
    samples.into_iter().map(example).collect()
}

/// Returns the distinct tokens, and for each position the index of its token among them.
fn index_tokens(mut occurrences: Vec<u64>) -> (Vec<u64>, Vec<u32>) {
    occurrences.sort_unstable();
    let mut features = vec![0; occurrences.len()];
    let mut vocabulary = Vec::new();
    for occurrence in occurrences {
        let token = occurrence >> POSITION_BITS;
        if vocabulary.last() != Some(&token) {
            vocabulary.push(token);
        }
        features[(occurrence % (1 << POSITION_BITS)) as usize] = vocabulary.len() as u32 - 1;
    }
    vocabulary.shrink_to_fit();
    (vocabulary, features)
}

fn count_by_user(examples: &[Example]) -> BTreeMap<AccountId, usize> {
    let mut counts = BTreeMap::new();
    for user in examples.iter().filter_map(|example| example.contributor) {
        *counts.entry(user).or_default() += 1;
    }
    counts
}

/// Deals the users into groups, those with the most spam reports first.
fn user_groups(spam: &[Example], ham: &[Example]) -> Vec<Vec<AccountId>> {
    let mut reports = count_by_user(spam);
    for user in count_by_user(ham).into_keys() {
        reports.entry(user).or_default();
    }
    let mut users = Vec::from_iter(reports);
    users.sort_by_key(|(_, count)| Reverse(*count));
    let mut groups = vec![Vec::new(); users.len().min(CROSS_CHECKS_MAX)];
    for (rank, (user, _)) in users.into_iter().enumerate() {
        groups[rank % CROSS_CHECKS_MAX].push(user);
    }
    groups
}

fn without(examples: &[Example], users: &[AccountId]) -> Vec<Example> {
    let is_kept =
        |example: &&Example| example.contributor.is_none_or(|user| !users.contains(&user));
    examples.iter().filter(is_kept).cloned().collect()
}

/// Returns the importance of each example of a class. The mean is one.
fn importances(examples: &[Example]) -> Vec<f32> {
    let counts = count_by_user(examples);
    let of_user = |user: AccountId| {
        let own = counts[&user];
        let allowed = FULL_WEIGHT_SAMPLES.max((examples.len() - own) / 2);
        own.min(allowed) as f32 / own as f32
    };
    let capped = examples.iter().map(|example| example.contributor.map_or(1.0, of_user));
    let mean = capped.clone().sum::<f32>() / examples.len() as f32;
    capped.map(|importance| importance / mean).collect()
}

/// Fits the tokens' weights, which include their IDF. Neither class may be empty.
fn fit_weights(spam: &[Example], ham: &[Example], features: &[u32], idf: &[f32]) -> Vec<f32> {
    #[derive(Clone, Copy, Default)]
    struct Coordinate {
        weight: f32,
        squared_gradients: f32,
        /// Mean weight over the last pass, which depends less on the last few samples.
        mean: f32,
    }
    let mut coordinates = vec![Coordinate::default(); idf.len()];
    let classes = [(spam, importances(spam), 1.0), (ham, importances(ham), 0.0)];
    let pass = spam.len().max(ham.len());
    let steps = PASSES * pass;
    for step in 0..steps {
        let share_of_mean = (steps - step).min(pass) as f32 / pass as f32;
        for (examples, importances, target) in &classes {
            let at = step % examples.len();
            let features = &features[examples[at].features.clone()];
            let scale = unit_scale(features, idf);
            let sum: f32 = features.iter().map(|at| coordinates[*at as usize].weight).sum();
            let error = (probability(scale * sum) as f32 - target) * scale * importances[at];
            for feature in features {
                let coordinate = &mut coordinates[*feature as usize];
                let idf = idf[*feature as usize];
                let gradient = error * idf;
                coordinate.squared_gradients += gradient * gradient;
                let change = idf * LEARNING_RATE * gradient
                    / (SMOOTHING + coordinate.squared_gradients.sqrt());
                coordinate.weight -= change;
                coordinate.mean -= change * share_of_mean;
            }
        }
    }
    coordinates.iter().map(|coordinate| coordinate.mean).collect()
}
