//! Users' forwardings and redirects that depend on other addresses.
//!
//! They are stored with the accounts and have no index, so a search reads every account.

use mailrook_directory::sweep::{READ_TIMEOUT, visit_accounts};
use mailrook_rules::{AliasAccess, AliasRestrictions, AliasSender};
use mailrook_sieve_store::{CurrentForwarding, Forwarding, SieveError, SieveStore};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{AccountRecord, RecipientResolution, meta_list},
};
use mailrook_types::{AccountId, Address, Domain};

use crate::request_handler::{AdminError, RequestHandler};

/// Maximum number of redirects that a refusal lists.
const LISTED_REDIRECTS_MAX: usize = 50;

/// Addresses to which an account sends its mail on.
#[derive(Default)]
pub(super) struct Onward {
    pub(super) forwarding: CurrentForwarding,
    /// Those targets of `forwarding` that are not bound to an account.
    pub(super) unbound: Vec<Address>,
    /// Script name and target of each `redirect`, if a script is active.
    pub(super) redirects: Vec<(String, Address)>,
}

impl Onward {
    async fn read(sieve: &SieveStore, account: AccountId) -> Result<Onward, AdminError> {
        let snapshot = match sieve.for_delivery(account).await {
            Ok(snapshot) => snapshot,
            Err(SieveError::NoSuchAccount) => return Ok(Onward::default()),
            Err(error) => return Err(error.into()),
        };
        let stored = &snapshot.sieve.forwarding;
        let mut unbound = stored.targets.clone();
        unbound.retain(|target| stored.binding(target).is_none());
        Ok(Onward {
            forwarding: sieve.current_forwarding(stored).await?,
            unbound,
            redirects: sieve.script_redirects(&snapshot).await?,
        })
    }

    /// Describes the redirects whose target `selects` accepts.
    pub(super) fn describe_redirects(
        &self,
        user: &Address,
        selects: &dyn Fn(&Address) -> bool,
    ) -> Vec<String> {
        let selected = self.redirects.iter().filter(|(_, target)| selects(target));
        let describe = |(script, target): &(String, Address)| {
            format!("the Sieve script {script:?} of {user} redirects to {target}")
        };
        selected.map(describe).collect()
    }

    fn has_target(&self, selects: &dyn Fn(&Address) -> bool) -> bool {
        let redirected = self.redirects.iter().map(|(_, target)| target);
        redirected.chain(&self.forwarding.targets).any(selects)
    }
}

/// Result of a search for forwardings.
#[derive(Default)]
pub(super) struct Forwardings {
    pub(super) found: Vec<(AccountRecord, Onward)>,
    /// Description of the first account that could not be read.
    pub(super) failure: Option<String>,
}

impl Forwardings {
    /// Finds the forwardings and scripts with a target that `selects` accepts.
    pub(super) async fn find(
        directory: &dyn AccountDirectory,
        sieve: &SieveStore,
        selects: &(dyn Fn(&Address) -> bool + Sync),
    ) -> Result<Forwardings, StoreError> {
        let (mut all, mut pages) =
            (Forwardings::default(), directory.list(meta_list::accounts(None)));
        while let Some(records) = pages.next_page().await? {
            let results =
                visit_accounts(&records, READ_TIMEOUT, |of| Onward::read(sieve, of.id)).await;
            for (record, result) in records.into_iter().zip(results) {
                match result {
                    Ok(onward) if onward.has_target(selects) => all.found.push((record, onward)),
                    Ok(_) => {}
                    Err(error) => {
                        let user = record.address;
                        let text = || format!("cannot read the forwarding of {user}: {error}");
                        all.failure.get_or_insert_with(text);
                    }
                }
            }
        }
        Ok(all)
    }
}

impl RequestHandler {
    /// Moves the forwarding targets in an alias domain to its primary domain. After the removal of
    /// the alias domain, that mail would leave the cluster. Returns notes for the administrator.
    /// Scripts are not rewritten, so a redirect into the domain is a reason to refuse. So is a rule
    /// on a former address in it, and any other use of the domain unless `force` is set.
    pub(crate) async fn prepare_alias_removal(
        &self,
        alias: &Domain,
        force: bool,
    ) -> Result<Vec<String>, AdminError> {
        let primary = self.directory.canonical_domain(alias).await?;
        if primary == *alias {
            return Ok(Vec::new());
        }
        let is_in_alias = |target: &Address| target.domain == *alias;
        let search = Forwardings::find(&*self.directory, &self.sieve, &is_in_alias).await?;
        if let Some(failure) = search.failure {
            return Err(AdminError::Unavailable(format!("{alias} was not removed: {failure}")));
        }
        let mut redirects = self.shared_redirects_into(alias).await?;
        for (record, onward) in &search.found {
            redirects.extend(onward.describe_redirects(&record.address, &is_in_alias));
        }
        if !redirects.is_empty() {
            redirects.truncate(LISTED_REDIRECTS_MAX);
            return Err(AdminError::Refused(format!(
                "{alias} was not removed, because redirected mail would leave the cluster; first \
                 change the scripts to use {primary}:\n{}",
                redirects.join("\n")
            )));
        }
        let inherited = Box::pin(self.describe_inherited_rules(alias)).await?;
        if !inherited.is_empty() {
            return Err(AdminError::Refused(format!(
                "{alias} was not removed, because rules would stop applying to renamed accounts; \
                 add each for the present address, then remove it or run `mailrook account release` \
                 for the former one:\n{}",
                inherited.join("\n")
            )));
        }
        let mut notes = self.describe_domain_uses(alias).await?;
        if !force && !notes.is_empty() {
            return Err(AdminError::Refused(format!(
                "{alias} was not removed, because it is still in use; change these to {primary}, or \
                 run `mailrook domain alias remove {alias} --force`:\n{}",
                notes.join("\n")
            )));
        }
        for (record, onward) in search.found {
            let mut forwarding = Forwarding {
                targets: onward.forwarding.targets,
                keep_copy: onward.forwarding.keep_copy,
                ..Forwarding::default()
            };
            if !forwarding.targets.iter().any(is_in_alias) {
                continue;
            }
            for target in &mut forwarding.targets {
                if target.domain == *alias {
                    target.domain = primary.clone();
                }
            }
            let user = record.address;
            match self.sieve.set_forwarding(record.id, forwarding, None).await {
                Ok(_) => notes.push(format!(
                    "the forwarding of {user} now points to {primary} instead of {alias}"
                )),
                Err(SieveError::InvalidSetting { reason, .. }) => {
                    return Err(AdminError::Refused(format!(
                        "{user} forwards to an address in {alias}, and {reason}: first run \
                         `mailrook account forward set` or `off` for that account"
                    )));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(notes)
    }

    /// Describes the redirects into a domain in the scripts of the site and of all domains.
    async fn shared_redirects_into(&self, domain: &Domain) -> Result<Vec<String>, AdminError> {
        let (holds, mut found) = (self.address_holds(), Vec::new());
        for (owner, script) in holds.shared_script_owners().await? {
            for target in self.sieve.shared_redirects(owner.as_ref()).await? {
                if target.domain == *domain {
                    found.push(format!("{script} redirects to {target}"));
                }
            }
        }
        Ok(found)
    }

    /// Refuses a forwarding target that is an alias to which the account may not send mail.
    pub(crate) async fn check_may_forward(
        &self,
        record: &AccountRecord,
        targets: &[Address],
    ) -> Result<(), AdminError> {
        let restrictions = AliasRestrictions::default();
        let user = &record.address;
        for target in targets {
            let access =
                restrictions.check(&*self.directory, target, AliasSender::User(record.id, user));
            if let AliasAccess::Denied(alias) = access.await? {
                return Err(AdminError::Refused(format!(
                    "{user} may not send mail to {alias}, so it cannot forward there; see `mailrook \
                     alias senders {alias}`"
                )));
            }
        }
        Ok(())
    }

    /// Refuses a forwarding target whose account keeps no copy and forwards back to the source.
    pub(super) async fn check_no_loop(
        &self,
        record: &AccountRecord,
        targets: &[Address],
    ) -> Result<(), AdminError> {
        for target in targets {
            let [other] = self.accounts_behind(target).await?[..] else {
                continue;
            };
            let forwarding = self.onward_of(other).await?.forwarding;
            if let [back] = &forwarding.targets[..]
                && !forwarding.keep_copy
                && self.accounts_behind(back).await? == [record.id]
            {
                return Err(AdminError::Refused(format!(
                    "{target} forwards its mail back to {back}: change that forwarding first"
                )));
            }
        }
        Ok(())
    }

    async fn accounts_behind(&self, address: &Address) -> Result<Vec<AccountId>, AdminError> {
        Ok(match self.directory.resolve(address).await? {
            RecipientResolution::Local { accounts, .. } => {
                accounts.into_iter().map(|to| to.account).collect()
            }
            _ => Vec::new(),
        })
    }

    /// Lists the targets of an account's forwarding and of its literal redirects.
    pub(crate) async fn onward_targets(
        &self,
        account: AccountId,
    ) -> Result<Vec<Address>, AdminError> {
        let onward = self.onward_of(account).await?;
        let redirected = onward.redirects.into_iter().map(|(_, target)| target);
        Ok(redirected.chain(onward.forwarding.targets).collect())
    }

    /// Reads an account's forwarding and redirects, of which a removed account has none.
    pub(super) async fn onward_of(&self, account: AccountId) -> Result<Onward, AdminError> {
        Onward::read(&self.sieve, account).await
    }
}
