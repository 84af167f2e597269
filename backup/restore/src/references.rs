//! Restore of the shares, forwarding and redirects that lead from and to recreated accounts.
//!
//! They come last, because their other end may be recreated by the same restore.

use mailrook_admin_api::{AdminRequest, RestoredAccount, restore_calls};
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{AclEntry, Forwarding, SieveSnapshot},
};
use mailrook_types::Address;

use super::{
    account::AccountRestore,
    account_state::AccountState,
    error::RestoreError,
    live_account::LiveAccount,
    policies::PolicyReport,
    redirects::Redirects,
    routes::past_domains,
    shares::PastShares,
    sieve::{activate_once, current_forwarding, forward_once},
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
            if !acl.is_empty() && target.mailboxes.contains(info.name.as_str()) {
                acls.push((info.name.to_string(), acl));
            }
        }
        let past = match state.sieve() {
            // The restore of the scripts has reported it.
            Err(RestoreError::Damaged(_)) => SieveSnapshot::default(),
            result => result?,
        };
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
        let (live, _) = restore
            .server
            .send(AdminRequest::sieve_show(user.clone()))?;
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
    // In another cluster, the old IDs belonged to other people.
    let past = restore.directory.accounts()?;
    let domains = past_domains(restore.directory)?;
    let is_same_cluster = past.iter().any(|record| restore.live.has_original(record))
        || domains
            .iter()
            .any(|record| restore.live.has_original_domain(record));
    if !is_same_cluster {
        if !accounts.is_empty() {
            let note = "Any mail that is still queued for removed accounts will fail: save it with \
                        `mailrook queue export`, and resend it.";
            report.notes.push(note.to_owned());
        }
        return Ok(report);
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
    for References {
        record, address, ..
    } in accounts
    {
        let call = restore_calls::rebind_shares(address.clone(), record.id.0);
        report.record(
            &format!("shares and queued mail for {address}"),
            restore.server.send(call),
        )?;
    }
    for some in accounts.chunks(ACCOUNTS_PER_SEARCH) {
        report.record(
            "forwarding of other accounts",
            rebind_forwarding(restore, some),
        )?;
    }
    Ok(report)
}

fn rebind_forwarding(
    restore: &AccountRestore<'_>,
    accounts: &[References],
) -> Result<Vec<String>, RestoreError> {
    let restored = |of: &References| RestoredAccount {
        removed: of.record.id.0,
        user: of.address.clone(),
    };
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
