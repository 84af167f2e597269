//! Applies users' reports and rescues to their histories and to the reputation.

use std::sync::Arc;

use futures::future::BoxFuture;
use mailrook_bayes::{TrainingVerdict, VerdictSink, VerdictSource};
use mailrook_hooks::smtp_filter::STATUS_FIELD;
use mailrook_mime::parse_header_fields;
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, TrainingLabel};

use super::{
    author::{Author, truncate},
    history::{SenderHistory, StoredVerdict, VerdictDetails},
    results::RecordedResults,
    store::edit_history,
};
use crate::{
    ReputationStore, ReputationSubject, original_client::OriginalClient, reputation::current_key,
};

/// Consumer of verdicts that maintains senders' standing and reputation.
pub struct StandingSink {
    tables: Arc<dyn SharedTables>,
    reputation: Arc<ReputationStore>,
}

impl StandingSink {
    /// Creates a sink that writes to the cluster-wide tables.
    pub fn new(tables: Arc<dyn SharedTables>, reputation: Arc<ReputationStore>) -> StandingSink {
        StandingSink { tables, reputation }
    }

    async fn record(
        &self,
        account: AccountId,
        verdicts: &[TrainingVerdict],
    ) -> Result<(), StoreError> {
        let (mut changes, mut subjects) = (Vec::new(), Vec::new());
        for verdict in verdicts {
            let stored = to_stored(account, verdict, &mut subjects);
            changes.push((truncate(&verdict.message.0), stored));
        }
        let change = |history: &mut SenderHistory| {
            let before = history.corrections();
            for (message, verdict) in &changes {
                history.set_verdict(*message, verdict.clone());
            }
            (before, history.corrections())
        };
        let (before, after) = edit_history(&*self.tables, account, change).await?;
        self.reputation.correct(&before, &after, &subjects).await;
        Ok(())
    }
}

impl VerdictSink for StandingSink {
    fn apply<'a>(
        &'a self,
        account: Option<AccountId>,
        verdicts: &'a [TrainingVerdict],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            match account {
                Some(account) => self.record(account, verdicts).await,
                None => Ok(()),
            }
        })
    }
}

/// Returns the stored form of a verdict, or `None` for a withdrawal. Adds the domain and network of
/// its message to `touched`.
fn to_stored(
    account: AccountId,
    verdict: &TrainingVerdict,
    touched: &mut Vec<ReputationSubject>,
) -> Option<StoredVerdict> {
    let results = RecordedResults::parse(&verdict.prefix);
    let status = parse_header_fields(&verdict.prefix).find(|field| field.has_name(STATUS_FIELD));
    let status = String::from_utf8_lossy(status.map_or(&b""[..], |field| field.value));
    // Behind a gateway, the status names the original client.
    let mut words = status.split_ascii_whitespace();
    let client = match words.find_map(|word| word.strip_prefix("client=")) {
        Some(address) => address.parse().ok(),
        None => OriginalClient::latest(&verdict.prefix).map(|client| client.address),
    };
    let mut subjects = ReputationSubject::all_of(results.responsible_domain(), client);
    touched.extend_from_slice(&subjects);

    let is_report = verdict.label? == TrainingLabel::Junk;
    let author = Author::of(&verdict.content);
    let contradicts_filter = match is_report {
        // A list does not answer for its members' posts.
        true => status.trim_start().starts_with("No") && !author.is_post,
        false => status.trim_start().starts_with("Yes") && !status.contains("REPORTED_"),
    };
    if !contradicts_filter {
        subjects.clear();
    }
    // An upload's fields earn no trust, and affect no other user.
    let is_upload = verdict.prefix.is_empty() && verdict.source == VerdictSource::User;
    let results = match is_upload && is_report {
        true => RecordedResults::of_upload(&verdict.content),
        false => results,
    };
    let keys = author.keys(account);
    Some(StoredVerdict {
        message: truncate(&verdict.message.0),
        is_report,
        sender: keys.person.filter(|_| !(is_report && author.is_list_itself)),
        proof: results.proof_of(&author),
        is_superseded: false,
        details: Some(Box::new(VerdictDetails {
            text: verdict.tokens.sketch(),
            list: keys.list,
            domain: author.domain_key(account),
            counters: subjects.iter().map(current_key).collect(),
        })),
    })
}
