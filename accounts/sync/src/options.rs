//! Sync options.

use mailrook_types::{Address, Domain};

/// Options of [`reconcile`](crate::reconcile()).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncOptions {
    /// True reports the changes without making them.
    pub dry_run: bool,
    /// True proceeds even if many accounts are disabled or many groups are emptied.
    pub force: bool,
    /// Local accounts and aliases to link to the entries that have their addresses.
    pub adopt: Selection,
    /// Maximum percentage of accounts that one sync may disable, and of groups that it may empty.
    pub disable_percent_max: u64,
    /// Domain in which groups without an address get one.
    pub group_domain: Option<Domain>,
}

impl Default for SyncOptions {
    fn default() -> SyncOptions {
        SyncOptions {
            dry_run: false,
            force: false,
            adopt: Selection::None,
            disable_percent_max: 10,
            group_domain: None,
        }
    }
}

/// Set of accounts and aliases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Selection {
    /// Nothing.
    #[default]
    None,
    /// Everything.
    All,
    /// Those with these addresses.
    Only(Vec<Address>),
}
