//! Restore of Sieve scripts, vacation and forwarding into a running cluster.
//!
//! A recreated account gets everything back. In an existing account nothing is overwritten or
//! turned on, since it may have been changed on purpose: missing scripts are added inactive, and
//! other differences are reported.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AccountSieveInfo, AdminCall, AdminRequest, ForwardingInfo, RestoreReply, RestoreStep,
    ScriptOwner, SieveScriptInfo, VacationInfo,
};
use mailrook_store_api::{
    meta::meta_query,
    shard::{AccountSieve, Forwarding, SieveSnapshot},
};
use mailrook_types::{Address, Domain, Timestamp};

use super::{
    account::AccountRestore,
    account_report::AccountReport,
    account_state::AccountState,
    counterparts::Counterparts,
    error::{RestoreError, damaged},
    live_account::LiveAccount,
    losses::Losses,
};

/// Number of characters of a script name kept before a suffix is appended, so that the name stays
/// valid.
const NAME_CHARS_MAX: usize = 100;

/// Sieve restore of one account.
pub(super) struct SieveTransfer<'a> {
    pub(super) restore: &'a AccountRestore<'a>,
    pub(super) target: &'a LiveAccount<'a>,
    /// True if the account is recreated, or would be without `--dry-run`.
    pub(super) is_new: bool,
    /// Like `is_new`, but also true if an interrupted run has recreated the account.
    pub(super) is_recreated: bool,
    pub(super) report: &'a mut AccountReport,
}

impl SieveTransfer<'_> {
    pub(super) fn run(mut self, state: &AccountState<'_>) -> Result<(), RestoreError> {
        let past = match state.sieve() {
            Ok(past) if past.sieve == AccountSieve::default() => return Ok(()),
            Ok(past) => past,
            Err(RestoreError::Damaged(error)) => {
                let loss = format!("Sieve scripts, vacation and forwarding: {error}");
                self.report.losses.push(loss);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let live = self.live_sieve()?;
        self.add_scripts(&past, &live.scripts)?;
        self.set_settings(&past.sieve, &live)
    }

    fn live_sieve(&self) -> Result<AccountSieveInfo, RestoreError> {
        if self.is_new {
            return Ok(AccountSieveInfo::default());
        }
        let address = self.target.address.clone();
        let (sieve, _) = self
            .restore
            .server
            .send(AdminRequest::sieve_show(address))?;
        Ok(*sieve)
    }

    fn add_scripts(
        &mut self,
        past: &SieveSnapshot,
        live: &[SieveScriptInfo],
    ) -> Result<(), RestoreError> {
        let is_partial =
            !self.restore.selection.is_everything() || self.restore.into_folder.is_some();
        let past_names = Vec::from_iter(past.sieve.scripts.iter().map(|info| info.name.as_str()));
        for info in &past.sieve.scripts {
            let Some(name) = restored_name(&info.name, &hex(info.digest), live, &past_names) else {
                continue;
            };
            let mut what = format!("Sieve script {:?}", info.name);
            if is_partial && !self.is_new {
                let note = format!("Restored only with the whole account: {what}.");
                self.report.notes.push(note);
                continue;
            }
            if name != info.name {
                what += &format!(" as {name:?}, alongside the newer script");
            }
            let missing = || damaged(format!("the backup has no text for {what}"));
            let script = STANDARD.encode(past.text(info.id).ok_or_else(missing)?);
            self.report.creates = true;
            self.send(&what, self.step(RestoreStep::Script { name, script }))?;
        }
        Ok(())
    }

    fn set_settings(
        &mut self,
        past: &AccountSieve,
        live: &AccountSieveInfo,
    ) -> Result<(), RestoreError> {
        let address = &self.target.address;
        if let Some(info) = past.active_script() {
            let digest = hex(info.digest);
            if !live
                .scripts
                .iter()
                .any(|now| now.active && now.digest == digest)
            {
                let (address, name) = (address.clone(), Some(info.name.clone()));
                let what = format!("{:?} as the active Sieve script", info.name);
                self.change_setting(&what, AdminRequest::sieve_activate(address, name))?;
            }
        }
        let vacation = VacationInfo {
            enabled: past.vacation.is_enabled,
            from: past.vacation.from.map(Timestamp::rfc3339),
            until: past.vacation.until.map(Timestamp::rfc3339),
            subject: past.vacation.subject.clone(),
            text: past.vacation.text_body.clone(),
            html: past.vacation.html_body.clone(),
        };
        if vacation != live.vacation && (vacation.enabled || self.is_new) {
            let state = if vacation.enabled { "on" } else { "off" };
            let call = AdminRequest::vacation_set(address.clone(), vacation);
            self.change_setting(&format!("vacation reply ({state})"), call)?;
        }
        let (mut forwarding, gone) = current_forwarding(self.restore, &past.forwarding)?;
        if self.is_new && self.restore.dry_run {
            forwarding.targets.extend(gone);
        } else if self.is_recreated && !(self.is_new && gone.is_empty()) {
            // It is set with the references, because a target may be restored next.
            return Ok(());
        }
        if forwarding != live.forwarding && !forwarding.targets.is_empty() {
            let what = format!("forwarding {forwarding}");
            self.change_setting(&what, self.step(RestoreStep::Forwarding { forwarding }))?;
        }
        Ok(())
    }

    /// Changes a setting of a recreated account. For an existing account, reports the difference.
    fn change_setting<T>(&mut self, what: &str, call: AdminCall<T>) -> Result<(), RestoreError> {
        if self.is_new {
            return self.send(what, call);
        }
        let note = format!("Changed since the backup, and left unchanged: {what}.");
        self.report.notes.push(note);
        Ok(())
    }

    fn step(&self, step: RestoreStep) -> AdminCall<RestoreReply> {
        AdminRequest::restore(self.target.address.clone(), step)
    }

    /// Sends a call unless this is a dry run, and reports the outcome.
    fn send<T>(&mut self, what: &str, call: AdminCall<T>) -> Result<(), RestoreError> {
        if self.restore.dry_run {
            self.report.notes.push(format!("Missing: {what}."));
            return Ok(());
        }
        match self.restore.server.send(call) {
            Ok(_) => self.report.notes.push(format!("Restored: {what}.")),
            Err(RestoreError::Refused(why)) => self.report.losses.push(format!("{what}: {why}")),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns a backed-up forwarding with current addresses, and the targets whose accounts are gone.
pub(super) fn current_forwarding(
    restore: &AccountRestore<'_>,
    past: &Forwarding,
) -> Result<(ForwardingInfo, Vec<Address>), RestoreError> {
    let counterparts = Counterparts::load(restore)?;
    let (mut targets, mut gone) = (Vec::new(), Vec::new());
    for target in &past.targets {
        let current = match past.binding(target) {
            Some(binding) => counterparts.bound_target(binding)?,
            None => counterparts.target(target)?,
        };
        match current {
            Some(address) => targets.push(address),
            None => gone.push(target.clone()),
        }
    }
    let keep_copy = past.keep_copy;
    Ok((ForwardingInfo { targets, keep_copy }, gone))
}

/// Adds the Sieve scripts that a domain lacks. A script that has changed is only reported.
pub(super) fn restore_domain_scripts(
    restore: &AccountRestore<'_>,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<(), RestoreError> {
    let past = restore
        .directory
        .read(meta_query::shared_scripts(Some(domain.clone())))?;
    let domain = restore.live.primary_domain(domain);
    let (server, owner) = (restore.server, ScriptOwner::Domain(domain.clone()));
    let live = match !past.is_empty() && restore.live.has_domain(domain) {
        true => server.send(AdminRequest::sieve_list(owner.clone()))?,
        false => Vec::new(),
    };
    for script in past {
        let what = format!("Sieve script {:?} of {domain}", script.name);
        let verb = match live.iter().find(|now| now.name == script.name) {
            Some(now) if now.digest == blake3::hash(&script.text).to_string() => continue,
            Some(_) => "Changed since the backup, and left unchanged",
            None if restore.dry_run => "Missing",
            None => match server.send(AdminRequest::sieve_put(
                owner.clone(),
                script.name,
                STANDARD.encode(script.text),
            )) {
                Ok(_) => "Restored",
                Err(RestoreError::Refused(why)) => {
                    losses.add(domain, format!("{what}: {why}"));
                    continue;
                }
                Err(error) => return Err(error),
            },
        };
        restore
            .observer
            .notes(domain, &[format!("{verb}: {what}.")]);
    }
    Ok(())
}

/// Returns the name under which a script from the backup is added, or `None` if the account already
/// has the script. The suffix depends only on the text, so a repeated restore adds nothing.
fn restored_name(
    name: &str,
    digest: &str,
    live: &[SieveScriptInfo],
    past_names: &[&str],
) -> Option<String> {
    let stem: String = name.chars().take(NAME_CHARS_MAX).collect();
    let suffixed = format!("{stem}-restored-{digest:.8}");
    // The same text under a new name is a rename. Under another name of the backup, it is a
    // different script, which an `include` of this one would not find.
    let is_same = |now: &str| now == name || now == suffixed || !past_names.contains(&now);
    if live
        .iter()
        .any(|script| script.digest == digest && is_same(&script.name))
    {
        return None;
    }
    if live.iter().all(|script| script.name != name) {
        return Some(name.to_owned());
    }
    Some(suffixed)
}

fn hex(digest: [u8; 32]) -> String {
    blake3::Hash::from_bytes(digest).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_script_never_replaces_a_newer_one() {
        let live = [SieveScriptInfo {
            name: "rules".to_owned(),
            active: true,
            bytes: 5,
            digest: "aaaaaaaaaa".to_owned(),
        }];
        let name = |name, digest| restored_name(name, digest, &live, &[name]);
        let twin = restored_name("twin", "aaaaaaaaaa", &live, &["rules", "twin"]);
        assert_eq!(twin.unwrap(), "twin");
        assert_eq!(name("rules", "aaaaaaaaaa"), None);
        assert_eq!(name("renamed", "aaaaaaaaaa"), None);
        assert_eq!(name("other", "bbbbbbbbbb").unwrap(), "other");
        assert_eq!(
            name("rules", "bbbbbbbbbb").unwrap(),
            "rules-restored-bbbbbbbb"
        );
    }
}
