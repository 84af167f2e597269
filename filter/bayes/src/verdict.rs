//! Verdicts of users and administrators, and the interface of their consumers.

use std::sync::Arc;

use futures::future::BoxFuture;
use mailrook_filter_tokens::MessageTokens;
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, BlobHash, TrainingLabel};

use crate::TrainingSample;

/// Origin of a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerdictSource {
    /// A user reported or rescued the message.
    User,
    /// An administrator ran `bayes train` or `bayes untrain`.
    Command,
    /// An import or migration found the message in Junk. Another filter may have put it there, so
    /// the verdict is not explicit.
    Import,
}

/// Change of a message's label. Guesses, such as read mail, reach only the model.
#[derive(Clone, Debug)]
pub struct TrainingVerdict {
    /// Digest of the message, without its prefix.
    pub message: BlobHash,
    /// New label; `None` withdraws the previous one.
    pub label: Option<TrainingLabel>,
    /// Label of the account's previous verdict on the message. It differs from `label`, but see
    /// [`VerdictSink::wants_repeats`].
    pub previous: Option<TrainingLabel>,
    /// Origin of the verdict.
    pub source: VerdictSource,
    /// Header fields that this server added at delivery. Empty for appended and imported mail.
    pub prefix: Vec<u8>,
    /// Message as its sender wrote it, up to [`BODY_READ_MAX`](mailrook_store_api::BODY_READ_MAX)
    /// bytes.
    pub content: Arc<[u8]>,
    /// Tokens of `content`.
    pub tokens: MessageTokens,
}

impl TrainingVerdict {
    pub(crate) fn to_sample(&self) -> TrainingSample {
        TrainingSample {
            message: self.message,
            tokens: self.tokens.clone(),
            label: self.label,
            is_guess: false,
        }
    }
}

/// Consumer of verdicts, beside the model.
pub trait VerdictSink: Send + Sync {
    /// Applies verdicts on distinct messages of one account, or on files that were trained without
    /// an account.
    ///
    /// # Errors
    /// After [`StoreError::Unavailable`], this sink alone gets the batch again.
    fn apply<'a>(
        &'a self,
        account: Option<AccountId>,
        verdicts: &'a [TrainingVerdict],
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// True if the sink also gets verdicts that repeat the previous label, so that `bayes train`
    /// can supply what it has missed.
    fn wants_repeats(&self) -> bool {
        false
    }
}
