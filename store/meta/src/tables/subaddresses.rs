//! Subaddresses: `user+detail`, with the site's recipient delimiters.

use mailrook_kv::KvError;
use mailrook_types::{Address, RecipientDelimiters};

use super::Tables;
use crate::key;

impl Tables<'_> {
    pub(crate) fn delimiters(&self) -> Result<RecipientDelimiters, KvError> {
        let stored = self.setting(RecipientDelimiters::SETTING)?;
        Ok(RecipientDelimiters::from_stored(stored.as_deref()))
    }

    /// Returns the detail of `address` as a subaddress of `user`, who need not exist. `None` if it is
    /// none, or if an account or alias with a longer name takes it.
    pub(crate) fn detail_for<'a>(
        &self,
        address: &'a Address,
        user: &Address,
    ) -> Result<Option<&'a str>, KvError> {
        let domain = self.primary_domain(&address.domain)?;
        let has_backend = domain.is_some_and(|domain| domain.backend.is_some());
        for (base, detail) in self.delimiters()?.in_domain(has_backend).splits(address) {
            if key::folded(&base) == key::folded(user) {
                return Ok(Some(detail));
            }
            if self.is_taken(&base)? {
                break;
            }
        }
        Ok(None)
    }
}
