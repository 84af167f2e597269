//! Statistical spam classifier, trained by the site's users.
//!
//! [`MessageTokens::from_message`] reduces a message to token hashes. A [`JunkClassifier`] keeps
//! the newest trained messages and the counts of all tokens, for the site and for each user, and
//! classifies new messages by logistic regression.
//!
//! The models are stored in the cluster-wide table [`BAYES`](mailrook_shared_state::table_ids::BAYES),
//! and every process caches a copy in memory. With one row per token, each training would be
//! hundreds of writes and loading a model a million reads. A model is therefore a *journal*: each
//! training appends one numbered entry, and each cache reads the entries that it has not seen.
//! Periodically a trainer *compacts* the journal into a *snapshot* of sorted pages (see [`rows`]
//! for the layout and its cost).
//!
//! - `tokens` extracts tokens from a message.
//! - `counts` holds the token counts, `model_copy` keeps a cached model up to date, and
//!   `compaction` writes snapshots.
//! - `training` labels messages, and `user_limit` caps one user's influence on the site model.
//! - `samples` holds the newest messages, and `fitting` keeps a `regression` fitted to them.
//! - `classification` computes a score, with `fisher` for training that exists only as counts.
//! - [`JunkTrainer`] trains in the background on users' mailbox actions, and `seeding` on
//!   migrated or imported mail. `dispatch` passes every verdict to the [`VerdictSink`]s, and
//!   `kept_mail` and `sender_ham` infer ham.
//!
//! *Architecture Invariant:* this crate knows no sessions and no filters. It never rejects mail,
//! and never delays it by more than [`REFRESH_TIMEOUT`]. If the store does not respond, the cached
//! model is used; without one, the message is not classified.

mod action_batch;
mod action_queue;
mod classification;
mod compaction;
mod counts;
mod dispatch;
mod fisher;
mod fitting;
#[doc(hidden)]
pub mod fuzzing;
mod inbox_scan;
mod kept_mail;
mod mailbox_role;
mod model;
mod model_copy;
mod regression;
mod reuploads;
mod rows;
mod samples;
mod scope;
mod seeding;
mod sender_ham;
mod stored_message;
mod trainer;
mod training;
mod user_action;
mod user_limit;
mod verdict;

#[cfg(test)]
mod tests;

pub use classification::{
    ClassificationError, GOOD_SCORE_MAX, JUNK_SCORE_MIN, JunkClassification, JunkVerdict,
    MESSAGES_MIN, TokenProbability,
};
pub use mailrook_filter_tokens::{MessageTokens, TokenHash, TokenVersionError, limits};
pub use model::{JunkClassifier, ModelStats};
pub use model_copy::{REFRESH_INTERVAL, REFRESH_TIMEOUT};
pub use sender_ham::SenderIdentifier;
pub use trainer::JunkTrainer;
pub use training::TrainingSample;
pub use user_action::{UserMailAction, is_junk_keyword};
pub use verdict::{TrainingVerdict, VerdictSink, VerdictSource};
