//! Bayes classifications of a message for each of its recipients.

use bytes::Bytes;
use futures::future::join_all;
use mailrook_bayes::{ClassificationError, JunkClassification, MessageTokens};
use mailrook_filter_tokens::{MessageContent, TextSketch};
use mailrook_types::AccountId;

use crate::{
    SpamScore, assessment::MessageAssessment, filter::FilterState, rule, spam_report::SpamReport,
};

/// Maximum number of recipients classified with their own model. The rest get the site model's
/// verdict.
const ACCOUNTS_CLASSIFIED_MAX: usize = 20;

/// Overall classification of a message, and per-account scores if it has several recipients.
pub(crate) struct MessageClassifications {
    site: Result<JunkClassification, ClassificationError>,
    by_account: Vec<(AccountId, SpamReport)>,
    pub(crate) text: Option<TextSketch>,
    /// Parsed message, for the content rules.
    pub(crate) content: Option<Box<MessageContent>>,
}

impl MessageClassifications {
    /// Returns an empty result, for a message that is not classified.
    pub(crate) fn none() -> MessageClassifications {
        MessageClassifications {
            site: Err(ClassificationError::TooFewMessages { junk: 0, good: 0 }),
            by_account: Vec::new(),
            text: None,
            content: None,
        }
    }

    /// Tokenises the message on a blocking thread and classifies it.
    pub(crate) async fn gather(
        state: &FilterState,
        octets: &Bytes,
        assessment: &MessageAssessment,
    ) -> MessageClassifications {
        let octets = octets.clone();
        let mut own = Vec::new();
        let Ok((tokens, content)) = state
            .blocking_pool
            .run_sized(octets.len(), move || MessageTokens::with_content(&octets))
            .await
        else {
            let site = Err(ClassificationError::Unreachable);
            return MessageClassifications { site, by_account: own, text: None, content: None };
        };
        let (model, tokens) = (&state.classifier, &tokens);
        let accounts = &assessment.accounts;
        if let [only] = accounts.as_slice()
            && !assessment.is_forwarded
        {
            let site = model.classify(Some(*only), tokens).await;
            return MessageClassifications {
                site,
                by_account: own,
                text: tokens.sketch(),
                content: Some(content),
            };
        }
        let each = accounts.iter().take(ACCOUNTS_CLASSIFIED_MAX);
        let each = each.map(async |account| {
            let opinion = model.classify(Some(*account), tokens).await;
            let mut report = SpamReport::default();
            add_classification(&opinion, &mut report);
            (*account, report)
        });
        let site;
        (site, own) = futures::join!(model.classify(None, tokens), join_all(each));
        MessageClassifications {
            site,
            by_account: own,
            text: tokens.sketch(),
            content: Some(content),
        }
    }

    /// Returns the Bayes score for an account.
    pub(crate) fn for_account(&self, account: AccountId) -> SpamScore {
        let own = self.by_account.iter().find(|(of, _)| *of == account);
        own.map_or_else(|| self.for_site(), |(_, report)| report.score())
    }

    /// Returns the site model's score, for accounts without their own model.
    pub(crate) fn for_site(&self) -> SpamScore {
        classification_score(&self.site)
    }

    /// Returns the part of the site model's score that may stop forwarding.
    pub(crate) fn for_forwarding(&self) -> SpamScore {
        rule::classification::forwarding_score(&self.site)
    }

    /// Returns the rule and note of each account that was classified separately.
    pub(crate) fn account_reports(&self) -> Vec<(AccountId, SpamReport)> {
        self.by_account.clone()
    }

    /// Adds the Bayes verdict for all recipients to the spam report.
    pub(crate) fn add_to_report(&self, report: &mut SpamReport) {
        add_classification(&self.site, report);
    }
}

fn add_classification(
    opinion: &Result<JunkClassification, ClassificationError>,
    report: &mut SpamReport,
) {
    if let Some((name, points)) = rule::classification::score_classification(opinion) {
        report.add_match(name, points);
    }
    match opinion {
        Ok(opinion) => report.add_note("bayes", opinion.to_string().replace(", ", ";")),
        Err(ClassificationError::Unreachable) => report.add_unknown("bayes"),
        Err(ClassificationError::TooFewMessages { .. }) => {}
    }
}

fn classification_score(opinion: &Result<JunkClassification, ClassificationError>) -> SpamScore {
    rule::classification::score_classification(opinion)
        .map_or(SpamScore::ZERO, |(_, points)| points)
}
