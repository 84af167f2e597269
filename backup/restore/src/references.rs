//! Restore of the shares, forwarding and redirects that lead from and to recreated accounts.
//!
//! They come last, because their other end may be recreated by the same restore.

use mailrook_admin_api::{AdminRequest, RestoredAccount, restore_calls};
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{AclEntry, Forwarding},
};
use mailrook_types::Address;

use super::{
    account::AccountRestore,
    account_state::AccountState,
    error::RestoreError,
    live_account::LiveAccount,
    policies::PolicyReport,
    redirects::Redirects,
    shares::PastShares,
    sieve::{activate_once, current_forwarding, forward_once, past_sieve},
};

/// Maximum number of restored accounts for which one request searches the forwarding.
const ACCOUNTS_PER_SEARCH: usize = 1_000;

/// Backed-up references of a recreated account to others.
pub(super) struct References {
    record: AccountRecord,
    /// Current address of the account.
    address: Address,
    /// ACL of each shared mailbox that the account has again.
    acls: Vec<(String, Vec<AclEntry>)>,
    forwarding: Forwarding,
    /// Name of the active Sieve script.
    script: Option<String>,
    redirects: Redirects,
}

impl References {
    pub(super) fn read(
        state: &AccountState<'_>,
        record: &AccountRecord,
        address: &Address,
        target: &LiveAccount<'_>,
    ) -> Result<References, RestoreError> {
        let mut acls = Vec::new();
        for info in state.mailboxes()?.mailboxes {
            let acl = state.acl(info.status.id)?;
            if !acl.is_empty() && target.folders.contains_key(info.name.as_str()) {
                acls.push((info.name.to_string(), acl));
            }
        }
        // The restore of the scripts has reported any loss.
        let (past, _) = past_sieve(state)?;
        Ok(References {
            record: record.clone(),
            address: address.clone(),
            acls,
            script: past.sieve.active_script().map(|info| info.name.clone()),
            redirects: Redirects::of_active_script(&past),
            forwarding: past.sieve.forwarding,
        })
    }

    fn restore(
        &self,
        restore: &AccountRestore<'_>,
        report: &mut PolicyReport,
    ) -> Result<(), RestoreError> {
        let user = &self.address;
        let target = LiveAccount::new(user.clone(), restore.server);
        let shares = PastShares::load(restore, &self.record, user)?;
        for (name, acl) in &self.acls {
            shares.grant(&target, name, acl, report)?;
        }
        self.activate_script(restore, report)?;
        let (forwarding, gone) = current_forwarding(restore, &self.forwarding, true)?;
        for address in gone {
            report.notes.push(format!(
                "Not restored for {user}: forwarding to {address}, whose recipients have changed."
            ));
        }
        if forwarding.targets.is_empty() {
            return Ok(());
        }
        let (live, _) = target.call(AdminRequest::sieve_show(user.clone()))?;
        if live.forwarding.targets.is_empty() {
            let what = format!("forwarding of {user} {forwarding}");
            report.record_state(&what, forward_once(restore, &self.record, user, forwarding))?;
        }
        Ok(())
    }

    fn activate_script(
        &self,
        restore: &AccountRestore<'_>,
        report: &mut PolicyReport,
    ) -> Result<(), RestoreError> {
        let (Some(name), user) = (&self.script, &self.address) else {
            return Ok(());
        };
        let (live, _) = restore.server.send(AdminRequest::sieve_show(user.clone()))?;
        if live.scripts.iter().any(|script| script.active) {
            return Ok(());
        }
        let what = format!("{name:?} as the active Sieve script of {user}");
        if let Some(reason) = self.redirects.review_reason(restore)? {
            report.notes.push(format!(
                "Not restored, because {reason}: {what}. Review it, then run \
                 `mailrook sieve activate`."
            ));
            return Ok(());
        }
        report.record_state(&what, activate_once(restore, &self.record, user, name))
    }
}

/// Restores the references from and to `accounts`, which `restore.live` must already contain.
pub(super) fn restore_references(
    restore: &AccountRestore<'_>,
    accounts: &[References],
) -> Result<PolicyReport, RestoreError> {
    let mut report = PolicyReport::default();
    for account in accounts {
        account.restore(restore, &mut report)?;
    }
    if let Some(source) = restore.directory.source
        && !accounts.is_empty()
        && source.precedes_rollback()?
    {
        let note = "The server was rolled back since, and may have reused account IDs. Check other \
                    users' shares and forwarding to the recreated accounts, and resend any mail \
                    that is still queued for them: see `mailrook queue export`.";
        report.notes.push(note.to_owned());
        return Ok(report);
    }
    let mut linked = Vec::new();
    for account in accounts {
        let address = &account.address;
        let call = restore_calls::rebind_shares(address.clone(), account.record.id.0);
        let Some(rebound) = restore.server.send(call).transpose() else {
            report.notes.push(format!(
                "This cluster has no record of the removal of {address}. Check other users' shares \
                 and forwarding to it, and resend any mail that is still queued for it: see \
                 `mailrook queue export`."
            ));
            continue;
        };
        report.record(&format!("shares and queued mail for {address}"), rebound)?;
        linked.push(account);
    }
    for some in linked.chunks(ACCOUNTS_PER_SEARCH) {
        report.record("forwarding of other accounts", rebind_forwarding(restore, some))?;
    }
    Ok(report)
}

fn rebind_forwarding(
    restore: &AccountRestore<'_>,
    accounts: &[&References],
) -> Result<Vec<String>, RestoreError> {
    let restored =
        |of: &&References| RestoredAccount { removed: of.record.id.0, user: of.address.clone() };
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let (user, accounts) = (accounts[0].address.clone(), accounts.iter().map(restored));
        let call = restore_calls::rebind_forwarding(user, accounts.collect(), after);
        let (references, next) = restore.server.send(call)?;
        all.extend(references);
        if next.is_none() {
            return Ok(all);
        }
        after = next;
    }
}
