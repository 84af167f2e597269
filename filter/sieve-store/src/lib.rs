//! The one interface through which ManageSieve, JMAP, administrators and delivery read and change
//! Sieve scripts, vacation and forwarding: [`SieveStore`].
//!
//! | data | stored | methods |
//! |---|---|---|
//! | a user's scripts | with the account | `list`, `get`, `check`, `have_space`, `put`, `create`, `update`, `rename`, `activate`, `delete` |
//! | vacation, forwarding | with the account | `list`, `set_vacation`, `set_forwarding`, `current_forwarding` |
//! | scripts of the site and of domains | in the directory | `shared_scripts`, `put_shared`, `delete_shared` |
//!
//! Every change is validated first, is applied exactly once, and wakes the account's watchers.
//! Scripts, vacation and forwarding each have a state number in [`AccountSieve`]; in decimal it is
//! the JMAP state string. `if_in_state` makes a change conditional on it.
//!
//! Delivery reads [`SieveStore::for_delivery`] and caches the result by
//! [`AccountSieve::delivery_state`], and reads [`SieveStore::shared_scripts`] and caches it by
//! [`SieveStore::shared_version`]. [`vacation_script`] and [`forwarding_script`] turn the settings
//! into Sieve.
//!
//! [`SieveStore::bind_forwardings`] and [`NameSweep`] bind the addresses and folder names that earlier
//! releases and restores have stored to their accounts.
//!
//! *Architecture Invariant:* this crate knows no protocol and runs no script. It reaches the store
//! only through the traits of `store/api`.

mod bare_names;
mod bindings;
mod blocked_senders;
mod error;
mod forwarding_sweep;
mod generate;
mod includes;
mod mailbox_names;
mod name;
mod redirects;
mod restore;
mod rule_folders;
mod settings;
mod shared;
mod store;
mod subscription_sweep;
#[cfg(test)]
mod tests;

pub use bindings::CurrentForwarding;
pub use blocked_senders::blocked_senders;
pub use error::{SettingProblem, SieveError};
pub use forwarding_sweep::{FORWARDING_SWEEP_TICK, request_forwarding_sweep};
pub use generate::{forwarding_script, vacation_script};
pub use mailrook_config::SieveConfig;
pub use mailrook_sieve::{CompileErrors, Diagnostic};
pub use mailrook_store_api::{
    meta::SharedScript,
    shard::{
        AccountSieve, Forwarding, ScriptId, ScriptInfo, ScriptRef, ScriptSelection, SieveChanged,
        SieveSnapshot, Vacation,
    },
};
pub use name::{SCRIPT_NAME_BYTES_MAX, check_script_name};
pub use rule_folders::{RuleFolder, rule_folders};
pub use settings::{VACATION_BODY_BYTES_MAX, VACATION_SUBJECT_BYTES_MAX};
pub use shared::{AFTER, BEFORE};
pub use store::{SavedScript, SieveStore, StoredScript};
pub use subscription_sweep::{NameSweep, SUBSCRIPTION_SWEEP_TICK, prepare_name_sweep};
