//! Enforcement of legal holds.
//!
//! Invariant: an account under a legal hold, its own or its domain's, exists, has its mail in this
//! cluster, and stays under that legal hold until the record is deleted.
//!
//! Refusals of other changes do not name their cause, because they reach lesser roles in imports
//! and in the reports of the LDAP sync.

use std::fmt::Display;

use mailrook_kv::KvError;
use mailrook_types::{AccountId, Address, Domain, RESTORE_STAGING_PREFIX};

use super::{CommandHandler, HandlerError, domain_aliases::refuse_rename_in_progress, invalid};
use crate::{AccountHome, AccountRecord, LIST_MAX, PolicyKey, PolicyKind, PolicySubject};

type CheckResult = Result<(), HandlerError>;

impl CommandHandler<'_, '_> {
    /// Refuses a new legal hold on mail that is at an external back end, or on a domain whose
    /// accounts are still under its old name.
    pub(super) fn check_legal_hold(&self, owner: &PolicySubject) -> CheckResult {
        match owner {
            PolicySubject::Account(id) => {
                self.tables().account(*id)?.iter().try_for_each(require_home_here)
            }
            PolicySubject::Domain(domain) => {
                let record = self.require_domain(domain)?.record;
                refuse_rename_in_progress(&record)?;
                if let Some(backend) = &record.backend {
                    return Err(at_backend(domain, backend));
                }
                let (tables, mut after) = (self.tables(), None);
                loop {
                    let page = tables.accounts(Some(domain), after.as_ref(), LIST_MAX as usize)?;
                    page.iter().try_for_each(require_home_here)?;
                    let Some(last) = page.last() else {
                        return Ok(());
                    };
                    after = Some(last.address.clone());
                }
            }
            PolicySubject::Site | PolicySubject::Alias(_) => {
                Err(invalid("a legal hold applies to an account or a domain"))
            }
        }
    }

    /// Refuses any change of a domain under a legal hold.
    pub(super) fn refuse_held_domain(&self, domain: &Domain) -> CheckResult {
        refuse_if(self.has_legal_hold(PolicySubject::Domain(domain.clone()))?, domain)
    }

    /// Refuses to remove a held account, except the staging account of a restore.
    pub(super) fn check_held_removal(&self, record: &AccountRecord) -> CheckResult {
        refuse_if(self.is_held(record)? && !is_staging(&record.address), &record.address)
    }

    /// Refuses to give a held account an external home.
    pub(super) fn check_held_home(
        &self,
        record: &AccountRecord,
        home: &AccountHome,
    ) -> CheckResult {
        refuse_if(!home.is_here() && self.is_held(record)?, &record.address)
    }

    /// Refuses a rename that would end a legal hold, make a held account removable, or bring an
    /// account with an external home under a legal hold.
    pub(super) fn check_held_rename(&self, record: &AccountRecord, to: &Address) -> CheckResult {
        if record.address.domain != to.domain {
            self.refuse_held_domain(&record.address.domain)?;
            if !record.home.is_here() {
                self.refuse_held_domain(&to.domain)?;
            }
        }
        refuse_if(is_staging(to) && self.is_held(record)?, &record.address)
    }

    fn is_held(&self, record: &AccountRecord) -> Result<bool, KvError> {
        Ok(self.has_legal_hold(PolicySubject::Account(record.id))?
            || self.has_legal_hold(PolicySubject::Domain(record.address.domain.clone()))?)
    }

    fn has_legal_hold(&self, owner: PolicySubject) -> Result<bool, KvError> {
        Ok(self.tables().policy(&PolicyKey::of(PolicyKind::LEGAL_HOLD, owner))?.is_some())
    }
}

fn refuse_if(is_held: bool, name: &impl Display) -> CheckResult {
    match is_held {
        true => Err(invalid(format!("the site protects {name} against this change"))),
        false => Ok(()),
    }
}

fn require_home_here(record: &AccountRecord) -> CheckResult {
    record.home.external().map_or(Ok(()), |home| Err(at_backend(&record.address, &home.backend)))
}

fn at_backend(name: &impl Display, backend: &str) -> HandlerError {
    invalid(format!(
        "{name} has mail at the back end {backend}, where no legal hold can preserve it: migrate \
         it to this cluster first"
    ))
}

/// True for an address that a restore has formed from the ID of a removed account.
fn is_staging(address: &Address) -> bool {
    address.local.as_str().strip_prefix(RESTORE_STAGING_PREFIX).and_then(AccountId::parse).is_some()
}
