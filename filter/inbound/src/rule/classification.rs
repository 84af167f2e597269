//! Rule for the classifier that the site's users have trained.

use mailrook_bayes::{ClassificationError, JunkClassification, JunkVerdict};

use crate::SpamScore;

/// Score for a Bayes verdict of spam. It reaches the spam threshold on its own, even with a good
/// sender reputation, because users' training takes priority.
const JUNK: SpamScore = SpamScore(60);

/// Score for a Bayes verdict of ham. It offsets the score of a misconfigured server.
const GOOD: SpamScore = SpamScore(-20);

/// Returns the rule name and score for a Bayes verdict. `None` if the classifier is undecided.
pub(crate) fn score_classification(
    opinion: &Result<JunkClassification, ClassificationError>,
) -> Option<(&'static str, SpamScore)> {
    match opinion.as_ref().ok()?.verdict() {
        JunkVerdict::Junk => Some(("BAYES_JUNK", JUNK)),
        JunkVerdict::Good => Some(("BAYES_GOOD", GOOD)),
        JunkVerdict::Unsure => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_is_sure_counts() {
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
        assert_eq!(points(0.5), None);
        assert_eq!(points(0.01), Some(GOOD));
        assert_eq!(
            score_classification(&Err(ClassificationError::Unreachable)),
            None
        );
    }
}
