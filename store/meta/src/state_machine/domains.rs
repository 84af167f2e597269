//! Commands about domains and their catch-alls.

use mailrook_types::{Address, Domain};

use super::{CommandHandler, HandlerResult};
use crate::{
    DomainRecord, MetaRefusal, MetaReply, key,
    resolve::{FallbackRules, reaches_anyone},
    tables::{DomainRow, Referrer, ReferrerKind, delete, put},
};

impl CommandHandler<'_, '_> {
    pub(super) fn add_domain(&mut self, domain: Domain) -> HandlerResult {
        if domain.is_literal() {
            // An address literal names a host, and not a mail domain.
            return Err(MetaRefusal::NoSuchDomain(domain).into());
        }
        if self.tables().domain(&domain)?.is_none() {
            let record = DomainRecord {
                domain,
                catch_all: None,
                created: self.now,
                backend: None,
            };
            self.put_domain(&DomainRow {
                record,
                accounts: 0,
                aliases: 0,
            });
        }
        Ok(MetaReply::Done)
    }

    pub(super) fn remove_domain(&mut self, domain: Domain) -> HandlerResult {
        let row = self.require_domain(&domain)?;
        let (accounts, aliases) = (row.accounts, row.aliases);
        if accounts + aliases > 0 {
            return Err(MetaRefusal::DomainInUse {
                domain,
                accounts,
                aliases,
            }
            .into());
        }
        self.unlink_catch_all(&row);
        if row.record.backend.is_some() {
            self.recheck_all_sessions()?;
        }
        self.count_domain(row.record.backend.as_deref(), -1)?;
        self.remove_shared_scripts(&domain)?;
        delete(self.view, key::domain(&domain));
        Ok(MetaReply::Done)
    }

    pub(super) fn set_catch_all(
        &mut self,
        domain: Domain,
        target: Option<Address>,
    ) -> HandlerResult {
        let mut row = self.require_domain(&domain)?;
        if let Some(target) = &target {
            if row.record.backend.is_some() {
                return Err(MetaRefusal::CatchAllWithBackend(domain).into());
            }
            // The target must be reachable without catch-alls, as it could depend on this one.
            let rules = FallbackRules {
                catch_all: false,
                settings: true,
            };
            if !reaches_anyone(self.tables(), target, rules)? {
                return Err(MetaRefusal::NoSuchAccount(target.clone()).into());
            }
        }
        self.unlink_catch_all(&row);
        if let Some(target) = &target {
            let referrer = Referrer {
                target: target.clone(),
                from: ReferrerKind::CatchAll(domain.clone()),
            };
            let key = key::referrer(target, &key::catch_all_referrer(&domain));
            put(self.view, key, &referrer);
        }
        row.record.catch_all = target;
        self.put_domain(&row);
        Ok(MetaReply::Done)
    }

    fn unlink_catch_all(&mut self, row: &DomainRow) {
        if let Some(target) = &row.record.catch_all {
            let referrer = key::catch_all_referrer(&row.record.domain);
            delete(self.view, key::referrer(target, &referrer));
        }
    }
}
