//! Selection of an account's messages by mailbox, words and time of deletion.

use clap::Args;
use mailrook_admin_cli::{CliError, Context};
use mailrook_types::Timestamp;

use super::{
    SourceArguments,
    account_state::{AccountState, PastMailbox, PastMessage},
    repository::RepositorySource,
};

/// Options that select messages.
#[derive(Debug, Args)]
pub struct SelectionArguments {
    /// Select only this mailbox and its children
    #[arg(long = "mailbox", alias = "folder", value_name = "MAILBOX")]
    folder: Option<String>,
    /// Select only messages with these words in the subject or an address
    #[arg(long, value_name = "WORDS")]
    search: Option<String>,
    /// Select only messages deleted between this time and --at, including those that arrived in
    /// between
    #[arg(long, value_name = "TIME")]
    deleted_since: Option<String>,
}

impl SelectionArguments {
    /// Opens the backup at a snapshot early enough to cover `--deleted-since`, if given.
    pub(super) fn open(
        &self,
        arguments: &SourceArguments,
        context: &Context,
    ) -> Result<(RepositorySource, Selection), CliError> {
        let since = self.deleted_since.as_ref();
        let since = since.map(|text| arguments.parse_time(text, context));
        let deleted_since = since.transpose()?;
        let mut source = arguments.open(context)?;
        if let Some(since) = deleted_since {
            source = source.rewound(since, context)?;
        }
        let words = self.search.as_deref().unwrap_or_default().to_lowercase();
        let selection = Selection {
            folder: self.folder.clone(),
            words: words.split_whitespace().map(str::to_owned).collect(),
            deleted_since,
        };
        Ok((source, selection))
    }
}

/// Selection of messages; by default all.
#[derive(Clone, Default)]
pub(super) struct Selection {
    pub(super) folder: Option<String>,
    /// Search words, lowercase.
    pub(super) words: Vec<String>,
    pub(super) deleted_since: Option<Timestamp>,
}

impl Selection {
    /// Returns the mailboxes with the messages that match the time options, before the other
    /// criteria are applied.
    pub(super) fn candidates(
        &self,
        state: &AccountState<'_>,
    ) -> Result<Vec<PastMailbox>, CliError> {
        let contents = state.contents()?;
        Ok(match self.deleted_since {
            Some(_) => state.replay.deletions.contents(&contents),
            None => contents,
        })
    }

    /// True if no option restricts the selection.
    pub(super) fn is_everything(&self) -> bool {
        self.folder.is_none() && self.words.is_empty() && self.deleted_since.is_none()
    }

    pub(super) fn takes_folder(&self, name: &str) -> bool {
        let Some(folder) = &self.folder else {
            return true;
        };
        let is_inbox = folder.eq_ignore_ascii_case("INBOX") && name == "INBOX";
        is_inbox || is_within(name, folder)
    }

    pub(super) fn takes_message(&self, message: &PastMessage) -> bool {
        message.has_words(&self.words)
    }
}

/// True if the mailbox `name` is `folder` or one of its descendants.
pub(super) fn is_within(name: &str, folder: &str) -> bool {
    let below = name.strip_prefix(folder);
    below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
