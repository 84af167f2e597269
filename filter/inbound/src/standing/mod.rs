//! Standing of a sender with one user, from that user's reports, rescues, sent mail and contacts.
//!
//! - `author` and `results` determine who wrote a message, and whether that is proven.
//! - `history` is what is stored for an account, and decides the standing.
//! - `store` reads and writes histories; `sink` and `correspondents` fill them.
//! - `contacts` searches the address book.

mod author;
mod contacts;
mod correspondents;
mod history;
mod results;
mod sink;
mod store;

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, stream};
use mailrook_filter_tokens::{MessageContent, TextSketch};
use mailrook_mailauth::AuthenticationResults;
use mailrook_types::AccountId;
use tokio::time::{Instant, timeout_at};

use self::{author::Author, history::TextOrigin, results::AuthorProof};
pub(crate) use self::{
    contacts::ContactIndex,
    correspondents::CorrespondentRecorder,
    store::{HistoryCache, RecipientHistories},
};
pub use self::{
    results::{RecordedResults, authenticated_sender},
    sink::StandingSink,
    store::{forget_reports, remove_sender_history},
};
use crate::{SpamScore, filter::FilterState, rule::content::speaks_for, spam_report::SpamReport};

/// Maximum number of accounts that are read at once for a message.
const CONCURRENT_READS_MAX: usize = 128;

/// Time after which a message is judged without the remaining address books.
const CONTACTS_TIMEOUT: Duration = Duration::from_secs(2);

/// Reason for which a user's verdict on a message does not follow its score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    ReportedSender,
    ReportedText,
    RescuedSender,
    Correspondent,
    Contact,
}

impl Standing {
    /// True if the message is wanted, false if it is spam.
    pub(crate) fn is_trusted(self) -> bool {
        !matches!(self, Standing::ReportedSender | Standing::ReportedText)
    }

    /// Adds the rule to a complete report, with points that make the score agree with the verdict.
    pub(crate) fn add_to_report(self, threshold: SpamScore, report: &mut SpamReport) {
        let name = match self {
            Standing::ReportedSender => "REPORTED_SENDER",
            Standing::ReportedText => "REPORTED_TEXT",
            Standing::RescuedSender => "RESCUED_SENDER",
            Standing::Correspondent => "CORRESPONDENT",
            Standing::Contact => "CONTACT",
        };
        let score = report.score().0;
        let points = match self.is_trusted() {
            true => -(score.max(0)),
            false => threshold.0.saturating_sub(score.min(0)),
        };
        report.add_match(name, SpamScore(points));
    }
}

/// Message whose standing with its recipients is to be found.
pub(crate) struct StandingQuery<'a> {
    pub(crate) octets: &'a [u8],
    pub(crate) results: &'a AuthenticationResults,
    pub(crate) text: Option<&'a TextSketch>,
    pub(crate) content: Option<&'a MessageContent>,
    /// True if the sending domain has a good reputation.
    pub(crate) is_reputable: bool,
    pub(crate) histories: &'a RecipientHistories,
    /// Accounts for which the score would junk or delay the message.
    pub(crate) suspecting: Vec<AccountId>,
}

/// Standing of a message with those recipients who have one.
#[derive(Default)]
pub(crate) struct Standings {
    pub(crate) by_account: BTreeMap<AccountId, Standing>,
    /// True if a history or an address book could not be read.
    pub(crate) is_incomplete: bool,
}

impl StandingQuery<'_> {
    /// Finds the standings. Reads an address book only if it could change the outcome.
    pub(crate) async fn run(self, state: &FilterState) -> Standings {
        let mut standings =
            Standings { is_incomplete: self.histories.is_incomplete, ..Standings::default() };
        if self.histories.found.is_empty() && self.suspecting.is_empty() {
            return standings;
        }
        let author = Author::of(self.octets);
        // A report has only this field, and must come to the same conclusion.
        let field = state.authenticator.results_header(self.results);
        let proof = RecordedResults::parse(&field).proof_of(&author);
        let (found, mut suspecting) = (&mut standings.by_account, self.suspecting);
        for (account, history) in &self.histories.found {
            let origin = || TextOrigin {
                domain: author.domain_key(*account),
                is_owner: proof == AuthorProof::Passed
                    && author.domain_key(*account).is_some()
                    && (self.is_reputable
                        || self.content.zip(author.address.as_ref()).is_some_and(
                            |(content, from)| speaks_for(content, from.domain.as_str()),
                        )),
            };
            let keys = author.keys(*account);
            if let Some(standing) = history.standing(&keys, proof, self.text, origin) {
                found.insert(*account, standing);
            }
        }
        let (Some(address), AuthorProof::Passed) = (author.own_address(), proof) else {
            return standings;
        };
        suspecting.retain(|account| !found.contains_key(account));
        for (account, standing) in &*found {
            if *standing == Standing::ReportedText {
                suspecting.push(*account);
            }
        }
        let deadline = Instant::now() + CONTACTS_TIMEOUT;
        let mut lookups = stream::iter(suspecting)
            .map(|account| async move {
                let lookup = state.contacts.contains(account, address);
                (account, timeout_at(deadline, lookup).await)
            })
            .buffer_unordered(CONCURRENT_READS_MAX)
            .boxed();
        while let Some((account, result)) = lookups.next().await {
            standings.is_incomplete |= !matches!(result, Ok(Ok(_)));
            if matches!(result, Ok(Ok(true))) {
                standings.by_account.insert(account, Standing::Contact);
            }
        }
        standings
    }
}
