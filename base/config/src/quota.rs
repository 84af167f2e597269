//! Table `[quota]`: warnings to users whose mailbox is filling up.

use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    value::{number, string},
};

settings! {
    /// [Warnings](../guides/accounts/quotas.md#warnings) to users whose mailbox is filling up.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct QuotaConfig for Plain("quota") {
        /// Usage at which the first warning is sent; 0 for none.
        first_warning_percent: u64 = 80, number(0, 100), agree(Store), reloadable;
        /// Usage at which the second warning is sent; 0 for none.
        second_warning_percent: u64 = 95, number(0, 100), agree(Store), reloadable;
        /// Text that replaces the English one. Its first line is the subject. `{address}`,
        /// `{percent}` and `{limit}` are filled in.
        warning_text: String = "", string, agree(Store), reloadable;
    }
}

impl Default for QuotaConfig {
    fn default() -> QuotaConfig {
        defaults(QuotaConfig::read)
    }
}
