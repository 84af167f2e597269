//! The rename of a domain: its plan, and the parts that lie outside the directory.
//!
//! The directory refuses a rename for the first conflict that it meets. The plan names them all.

use std::collections::HashSet;

use mailrook_account_sync::AddressGuard;
use mailrook_admin_api::{DomainRecordCounts, DomainRenamePlan, DomainRenameProgress};
use mailrook_directory::site_domain::default_aliases;
use mailrook_namespaces::BindingWindow;
use mailrook_shared_state::policies;
use mailrook_sharing::{SHARING_OWNERS_MAX, ShareAudience, SharingOwners};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{
        DomainAliasRefusal, DomainRecord, PolicyKind, PolicySelection, SETTING_ABUSE,
        SETTING_POSTMASTER, meta_command, meta_list,
    },
};
use mailrook_types::{Address, Domain};

use crate::request_handler::{AdminError, RequestHandler};

/// Maximum number of conflicts that a rename plan lists.
const CONFLICTS_MAX: usize = 50;

impl RequestHandler {
    pub(super) async fn plan_domain_rename(
        &self,
        from: &Domain,
        to: &Domain,
    ) -> Result<DomainRenamePlan, AdminError> {
        let old = self.require_domain_record(from).await?;
        if from == to {
            let refusal = DomainAliasRefusal::SameDomain(to.clone());
            return Err(AdminError::Refused(refusal.to_string()));
        }
        let new = self.directory.domain_record(to).await?;
        let mut planner = Planner {
            handler: self,
            from,
            to,
            plan: DomainRenamePlan {
                has_begun: old.alias_of.as_ref() == Some(to),
                ..DomainRenamePlan::default()
            },
            is_new_meaning: old.alias_of.as_ref() != Some(to) && !old.alias_domains.contains(to),
        };
        if !planner.plan.has_begun {
            planner.check_domains(&old, new.as_ref()).await?;
            planner.check_grants().await?;
            let claims = self.domain_claims(from, to).await?;
            let held = self.address_holds().holds(claims).await?;
            planner.plan.conflicts.extend(held.into_values());
        }
        planner.check_accounts().await?;
        planner.check_aliases().await?;
        planner.check_fallbacks().await?;
        planner.check_patterns().await?;
        let mut plan = planner.plan;
        if plan.conflicts.len() > CONFLICTS_MAX {
            let more = plan.conflicts.split_off(CONFLICTS_MAX).len();
            plan.conflicts.push(format!("and {more} more"));
        }
        if let Some(backend) = &old.backend {
            plan.warnings.push(format!(
                "Back end {backend} gets mail and logins for {to} instead of {from}: make it accept \
                 the new domain first."
            ));
        }
        Ok(plan)
    }

    /// Begins a rename unless it has conflicts, or continues one that is in progress.
    pub(super) async fn advance_domain_rename(
        &self,
        from: Domain,
        to: Domain,
    ) -> Result<DomainRenameProgress, AdminError> {
        if self.require_domain_record(&from).await?.alias_of.as_ref() != Some(&to) {
            let conflicts = self.plan_domain_rename(&from, &to).await?.conflicts;
            if !conflicts.is_empty() {
                return Err(AdminError::Refused(conflicts.join("\n")));
            }
        }
        self.copy_sharing_owners(&from, &to).await?;
        self.record_rename(&to).await?;
        BindingWindow::record_domain_rename(&*self.directory, &to).await?;
        let call = meta_command::rename_domain(from.clone(), to.clone());
        let step = self.directory.write(call).await??;
        if !step.is_complete {
            // A concurrent rename may have pruned the name before this step.
            self.record_rename(&to).await?;
        }
        let mut warnings = self.ensure_dkim_keys(&to).await?;
        if let Some(seconds) = self.dkim_schedule(&from).await?.and_then(|old| old.every_seconds)
            && self.dkim_schedule(&to).await?.is_none()
        {
            warnings.push(format!(
                "The DKIM keys of {from} rotate, but those of {to} do not: run `mailrook domain dkim rotate \
                 {to} --every {}d`.",
                seconds / 86_400
            ));
        }
        Ok(DomainRenameProgress {
            moved: DomainRecordCounts {
                accounts: step.accounts,
                aliases: step.aliases,
                targets: step.targets,
                scripts: step.scripts,
                policies: step.policies,
            },
            complete: step.is_complete,
            warnings,
        })
    }

    /// Makes the mailboxes that are shared with all users of `from` visible under the new name. The
    /// index grants nothing, so entries are harmless if the rename is refused after all.
    async fn copy_sharing_owners(&self, from: &Domain, to: &Domain) -> Result<(), AdminError> {
        let [old, new] = [from, to].map(|domain| ShareAudience::Domain(domain.clone()));
        let known = SharingOwners::read(&*self.tables, &new).await?;
        let known: HashSet<_> = known.owners().collect();
        let owners = SharingOwners::read(&*self.tables, &old).await?;
        let missing = Vec::from_iter(owners.owners().filter(|owner| !known.contains(owner)));
        for owner in missing {
            if !SharingOwners::record_owner(&*self.tables, &new, owner).await? {
                return Err(AdminError::Refused(format!(
                    "{SHARING_OWNERS_MAX} accounts already share mailboxes with {to}, which is the limit"
                )));
            }
        }
        Ok(())
    }
}

/// Builder of the plan for a domain rename.
struct Planner<'a> {
    handler: &'a RequestHandler,
    from: &'a Domain,
    to: &'a Domain,
    plan: DomainRenamePlan,
    /// False if each address already resolves to the same recipients in both domains.
    is_new_meaning: bool,
}

impl Planner<'_> {
    async fn check_domains(
        &mut self,
        old: &DomainRecord,
        new: Option<&DomainRecord>,
    ) -> Result<(), AdminError> {
        let mut refusals = Vec::new();
        let new = new.filter(|_| self.is_new_meaning);
        for record in [Some(old), new].into_iter().flatten() {
            if let Some(primary) = record.alias_of.clone() {
                let alias = record.domain.clone();
                refusals.push(DomainAliasRefusal::IsAlias { alias, primary });
            }
            if let Some(from) = record.renaming_from.clone() {
                let to = record.domain.clone();
                refusals.push(DomainAliasRefusal::RenameInProgress { from, to });
            }
        }
        if let Some(new) = new {
            let scripts = self.handler.sieve.shared_scripts(Some(self.to)).await?;
            if new.catch_all.is_some() || new.backend.is_some() || !scripts.is_empty() {
                refusals.push(DomainAliasRefusal::HasSettings(self.to.clone()));
            }
        }
        let texts = refusals.iter().map(ToString::to_string);
        self.plan.conflicts.extend(texts);
        Ok(())
    }

    async fn check_grants(&mut self) -> Result<(), AdminError> {
        let (handler, from) = (self.handler, self.from);
        for key in handler.grants_widened_by_rename(from, self.to).await? {
            let grant = handler.describe_policy(&key).await?.text;
            self.plan.conflicts.push(format!(
                "{grant}, and would gain the accounts of {from}: remove that role, or extend it to {from}"
            ));
        }
        Ok(())
    }

    async fn check_accounts(&mut self) -> Result<(), AdminError> {
        for domain in [self.from, self.to] {
            let mut accounts =
                (self.handler.directory).list(meta_list::accounts(Some(domain.clone())));
            while let Some(record) = accounts.next_record().await? {
                self.plan.accounts += u64::from(domain == self.from);
                self.check_address("account", &record.address);
                if domain == self.from && !self.plan.has_begun {
                    match self.handler.check_rename_at_backend(&record).await {
                        Err(AdminError::Refused(why)) => self.plan.conflicts.push(why),
                        other => other?,
                    }
                }
            }
        }
        Ok(())
    }

    async fn check_aliases(&mut self) -> Result<(), AdminError> {
        let defaults = default_aliases(&*self.handler.directory).await?;
        let mut aliases = self.handler.directory.list(meta_list::aliases(None));
        while let Some(alias) = aliases.next_record().await? {
            if alias.address.domain == *self.to && defaults.contains(&alias.address) {
                continue;
            }
            self.plan.aliases += u64::from(alias.address.domain == *self.from);
            self.check_address("alias", &alias.address);
            for target in alias.targets {
                self.check_target(format_args!("the alias {}", alias.address), target);
            }
        }
        Ok(())
    }

    /// Checks the postmaster settings and the catch-alls for conflicts with the rename.
    async fn check_fallbacks(&mut self) -> Result<(), AdminError> {
        for name in [SETTING_POSTMASTER, SETTING_ABUSE] {
            let value = self.handler.directory.text_setting(name).await?;
            if let Some(target) = value.and_then(|text| Address::parse(&text).ok()) {
                self.check_target(format_args!("the setting {name}"), target);
            }
        }
        let mut domains = self.handler.directory.list(meta_list::domains());
        while let Some(record) = domains.next_record().await? {
            if let Some(target) = record.catch_all {
                self.check_target(format_args!("the catch-all of {}", record.domain), target);
            }
        }
        Ok(())
    }

    /// Warns of rules and relay hosts whose text names the old domain, which a rename cannot rewrite.
    async fn check_patterns(&mut self) -> Result<(), AdminError> {
        if self.plan.has_begun {
            return Ok(());
        }
        let (from, to) = (self.from, self.to);
        for (kind, what, list) in [
            (PolicyKind::RULE, "rules", "rule list"),
            (PolicyKind::SENDER_RELAY, "relay hosts", "sending relay list"),
        ] {
            let selection = PolicySelection::Kind(kind);
            let records = policies::records(&*self.handler.directory, selection).await?;
            let mut texts = (records.iter())
                .flat_map(|record| [record.key.name.as_bytes(), &record.value[..]])
                .map(String::from_utf8_lossy);
            if texts.any(|text| text.contains(from.as_str())) {
                self.plan.warnings.push(format!(
                    "Some {what} refer to {from}, and will not match addresses in {to}: review \
                     `mailrook {list}`."
                ));
            }
        }
        Ok(())
    }

    /// Records an account or alias in the new domain as a conflict. Merging two domains would widen
    /// catch-alls and shares.
    fn check_address(&mut self, kind: &str, address: &Address) {
        if self.is_new_meaning && address.domain == *self.to {
            self.plan.conflicts.push(format!(
                "the {kind} {address} exists, and the new domain must be empty: rename or remove it first"
            ));
        }
    }

    fn check_target(&mut self, referrer: std::fmt::Arguments<'_>, target: Address) {
        if self.is_new_meaning && target.domain == *self.to {
            let referrer = referrer.to_string();
            let refusal = DomainAliasRefusal::IsTarget { referrer, target };
            self.plan.conflicts.push(refusal.to_string());
        }
    }
}
