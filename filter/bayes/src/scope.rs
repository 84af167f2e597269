//! Owner of a model: the site or a user.

use mailrook_types::AccountId;

/// Owner of a model, which sets its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ModelScope {
    /// All users of the site.
    Site,
    /// One user.
    User(AccountId),
}

impl ModelScope {
    /// Maximum tokens per snapshot; beyond it the counts are halved. The site's 900,000 fit in a
    /// map of 2²⁰ slots (11 MiB). A user gets a sixteenth of that, enough for all words of a few
    /// hundred messages or the recurring words of thousands.
    pub(crate) fn tokens_max(self) -> usize {
        match self {
            ModelScope::Site => 900_000,
            ModelScope::User(_) => 56_000,
        }
    }

    /// Maximum tokens in the samples of one label: about 1,500 messages for the site (2.5 MB), and
    /// 200 for a user. It cannot depend on a node's memory, because all nodes must agree.
    pub(crate) fn sample_tokens_max(self) -> usize {
        match self {
            ModelScope::Site => 500_000,
            ModelScope::User(_) => 60_000,
        }
    }

    /// Journal length that triggers compaction regardless of the snapshot's size, because a process
    /// that loads the model must read the entries one by one.
    pub(crate) fn journal_entries_max(self) -> u64 {
        match self {
            ModelScope::Site => 1_000,
            ModelScope::User(_) => 64,
        }
    }
}
