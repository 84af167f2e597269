//! Rule for the classifier that the site's users have trained.

use mailrook_bayes::{
    ClassificationError, GOOD_SCORE_MAX, JUNK_SCORE_MIN, JunkClassification, JunkVerdict,
};

use crate::SpamScore;

/// Score for a Bayes verdict of spam. It reaches the spam threshold on its own, even with a good
/// sender reputation, because users' training takes priority.
const JUNK: SpamScore = SpamScore(60);

/// Score just below a verdict of spam. Other rules must add to it to reach the threshold.
const LIKELY_JUNK: SpamScore = SpamScore(35);

/// Classifier score above which a message gets points.
const LIKELY_SCORE_MIN: f64 = 0.55;

/// Classifier score from which its points may stop forwarding. No user can rescue such mail.
const CERTAIN_SCORE_MIN: f64 = 0.99;

/// Score for certain ham. It offsets the score of a misconfigured server.
const GOOD: SpamScore = SpamScore(-20);

/// Returns the rule name and score for a Bayes verdict. `None` if the classifier is undecided.
pub(crate) fn score_classification(
    opinion: &Result<JunkClassification, ClassificationError>,
) -> Option<(&'static str, SpamScore)> {
    let opinion = opinion.as_ref().ok()?;
    // Rises from nothing at the classifier score `from` to `full` at `to`.
    let graded = |full: SpamScore, from: f64, to: f64| {
        let share = ((opinion.score - from) / (to - from)).clamp(0.0, 1.0);
        SpamScore((f64::from(full.0) * share).round() as i32)
    };
    let (name, points) = match opinion.verdict() {
        JunkVerdict::Junk => ("BAYES_JUNK", JUNK),
        JunkVerdict::Unsure if opinion.score > LIKELY_SCORE_MIN => {
            ("BAYES_LIKELY_JUNK", graded(LIKELY_JUNK, LIKELY_SCORE_MIN, JUNK_SCORE_MIN))
        }
        JunkVerdict::Unsure | JunkVerdict::Good => {
            ("BAYES_GOOD", graded(GOOD, 2.0 * GOOD_SCORE_MAX, GOOD_SCORE_MAX))
        }
    };
    (points != SpamScore::ZERO).then_some((name, points))
}

/// Returns the points that count towards refusing to forward a message.
pub(crate) fn forwarding_score(
    opinion: &Result<JunkClassification, ClassificationError>,
) -> SpamScore {
    let is_certain = opinion.as_ref().is_ok_and(|one| one.score >= CERTAIN_SCORE_MIN);
    match score_classification(opinion) {
        Some((_, points)) if is_certain || points < SpamScore::ZERO => points,
        _ => SpamScore::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_verdict_stops_forwarding() {
        for (score, points) in [(0.99, JUNK), (0.98, SpamScore::ZERO), (0.01, GOOD)] {
            let opinion = JunkClassification {
                score,
                significant_tokens: Vec::new(),
                site_messages: (100, 100),
                user_messages: None,
                is_stale: false,
            };
            assert_eq!(forwarding_score(&Ok(opinion)), points);
        }
    }

    #[test]
    fn points_rise_with_the_probability() {
        let points = |score| {
            let opinion = JunkClassification {
                score,
                significant_tokens: Vec::new(),
                site_messages: (100, 100),
                user_messages: None,
                is_stale: false,
            };
            score_classification(&Ok(opinion)).map(|(_, points)| points)
        };
        assert_eq!(points(0.99), Some(JUNK));
        assert_eq!(points(0.8), Some(JUNK));
        assert_eq!(points(0.75), Some(SpamScore(28)));
        assert_eq!(points(0.6), Some(SpamScore(7)));
        assert_eq!(points(0.3), Some(SpamScore(-10)));
        assert_eq!(points(0.5), None);
        assert_eq!(points(0.01), Some(GOOD));
        assert_eq!(score_classification(&Err(ClassificationError::Unreachable)), None);
    }
}
