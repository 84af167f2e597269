//! Restore of Sieve scripts, vacation and forwarding into a running cluster.
//!
//! A recreated account gets everything back. In an existing account nothing is overwritten or
//! turned on, since it may have been changed on purpose: missing scripts are added inactive, and
//! other differences are reported.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AccountSieveInfo, AdminRequest, ForwardingInfo, PolicyState, RestoreStep, RestoredSetting,
    ScriptOwner, SieveScriptInfo, VacationInfo,
};
use mailrook_store_api::{
    meta::{AccountRecord, SharedScript, meta_query},
    shard::{AccountSieve, Forwarding, SieveSnapshot},
};
use mailrook_types::{Address, Domain, Timestamp};

use super::{
    account::AccountRestore,
    account_state::AccountState,
    counterparts::{Counterparts, Recipients},
    error::{RestoreError, damaged},
    losses::Losses,
    mail_plan::Placement,
    mail_writer::MailWriter,
    recreated::Object,
    redirects::Redirects,
};

/// Number of characters of a script name kept before a suffix is appended, so that the name stays
/// valid.
const NAME_CHARS_MAX: usize = 100;

/// Name of all Sieve data in a report.
pub(super) const SIEVE_SUBJECT: &str = "Sieve scripts, vacation and forwarding";

/// Reads an account's Sieve scripts and settings. If they are damaged, returns none, and a description
/// of the loss.
pub(super) fn past_sieve(
    state: &AccountState<'_>,
) -> Result<(SieveSnapshot, Option<String>), RestoreError> {
    match state.sieve() {
        Err(RestoreError::Damaged(why)) => {
            Ok((SieveSnapshot::default(), Some(format!("{SIEVE_SUBJECT}: {why}"))))
        }
        past => Ok((past?, None)),
    }
}

impl MailWriter<'_, '_> {
    pub(super) fn restore_sieve(&mut self) -> Result<(), RestoreError> {
        let (past, loss) = past_sieve(self.state)?;
        self.report.losses.extend(loss);
        if past.sieve == AccountSieve::default() {
            return Ok(());
        }
        let live = match self.placement.is_staged {
            true => AccountSieveInfo::default(),
            false => {
                *self.restore.server.send(AdminRequest::sieve_show(self.target.address.clone()))?.0
            }
        };
        self.add_scripts(&past, &live.scripts)?;
        self.activate_script(&past, &live.scripts)?;
        self.set_settings(&past.sieve, &live)
    }

    /// Gives a staged account its scripts and contacts. No script is activated, since it may redirect mail.
    pub fn restore_inactive_data(&mut self) -> Result<(), RestoreError> {
        let (past, loss) = past_sieve(self.state)?;
        self.report.losses.extend(loss);
        self.add_scripts(&past, &[])?;
        self.restore_contacts()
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
            let Some(mut name) = restored_name(&info.name, &hex(info.digest), live, &past_names)
            else {
                continue;
            };
            let mut what = format!("Sieve script {:?}", info.name);
            if is_partial && !self.placement.is_staged {
                let note = format!("Restored only with the whole account: {what}.");
                self.report.notes.push(note);
                continue;
            }
            let missing = || damaged(format!("the backup has no text for {what}"));
            let text = past.text(info.id).ok_or_else(missing)?;
            if name != info.name {
                what += &format!(" as {name:?}, alongside the newer script");
            } else if !self.placement.is_staged
                && let Some(reason) = Redirects::of_script(text).review_reason(self.restore)?
            {
                // The active script may include the original name.
                name = suffixed_name(&name, &hex(info.digest));
                what += &format!(" as {name:?}, because {reason}");
            }
            let step = RestoreStep::Script { name, script: STANDARD.encode(text) };
            self.report.creates = true;
            self.report.attempt(&what, || self.target.step(step))?;
        }
        Ok(())
    }

    fn activate_script(
        &mut self,
        past: &SieveSnapshot,
        live: &[SieveScriptInfo],
    ) -> Result<(), RestoreError> {
        let Some(info) = past.sieve.active_script() else {
            return Ok(());
        };
        let (restore, record, address) = (self.restore, self.record, &self.target.address.clone());
        // It is then activated with the references, because a target may be restored next.
        if self.placement.is_staged
            && let Some(reason) = Redirects::of_active_script(past).review_reason(restore)?
        {
            if restore.dry_run {
                self.report.notes.push(format!(
                    "Would stay inactive, because {reason}: Sieve script {:?}.",
                    info.name
                ));
            }
            return Ok(());
        }
        let is_deferred = !self.placement.is_staged && self.placement.is_recreated;
        let digest = hex(info.digest);
        if is_deferred || live.iter().any(|now| now.active && now.digest == digest) {
            return Ok(());
        }
        let what = format!("{:?} as the active Sieve script", info.name);
        self.change_setting(&what, || activate_once(restore, record, address, &info.name))
    }

    fn set_settings(
        &mut self,
        past: &AccountSieve,
        live: &AccountSieveInfo,
    ) -> Result<(), RestoreError> {
        let (restore, record, address) = (self.restore, self.record, &self.target.address.clone());
        let Placement { is_staged, is_recreated, .. } = self.placement;
        let vacation = VacationInfo {
            enabled: past.vacation.is_enabled,
            from: past.vacation.from.map(Timestamp::rfc3339),
            until: past.vacation.until.map(Timestamp::rfc3339),
            subject: past.vacation.subject.clone(),
            text: past.vacation.text_body.clone(),
            html: past.vacation.html_body.clone(),
        };
        if vacation != live.vacation && (vacation.enabled || is_staged) {
            let state = if vacation.enabled { "on" } else { "off" };
            // The backup's reply is restored even if it is blank or has expired.
            let (what, force) = (format!("vacation reply ({state})"), true);
            self.change_setting(&what, || {
                restore.server.send(AdminRequest::vacation_set(
                    address.clone(),
                    vacation.clone(),
                    force,
                ))
            })?;
        }
        let (mut forwarding, gone) = current_forwarding(restore, &past.forwarding, is_recreated)?;
        if is_staged && self.restore.dry_run {
            let counterparts = Counterparts::load(restore)?;
            for to in gone {
                match counterparts.live_name(&to) {
                    Some(_) => self.report.notes.push(format!(
                        "Would not be restored: forwarding to {to}, whose recipients have changed."
                    )),
                    None => forwarding.targets.push(to),
                }
            }
        } else if is_recreated && !(is_staged && gone.is_empty()) {
            // It is set with the references, because a target may be restored next.
            return Ok(());
        }
        if forwarding != live.forwarding && !forwarding.targets.is_empty() {
            let what = format!("forwarding {forwarding}");
            self.change_setting(&what, || forward_once(restore, record, address, forwarding))?;
        }
        Ok(())
    }

    /// Changes a setting of a recreated account. For an existing account, reports the difference.
    fn change_setting<T>(
        &mut self,
        what: &str,
        call: impl FnOnce() -> Result<T, RestoreError>,
    ) -> Result<(), RestoreError> {
        if self.placement.is_staged {
            return self.report.attempt(what, call);
        }
        let note = format!("Changed since the backup, and left unchanged: {what}.");
        self.report.notes.push(note);
        Ok(())
    }
}

/// Activates the script of a recreated account, unless an earlier run has done so.
pub(super) fn activate_once(
    restore: &AccountRestore<'_>,
    record: &AccountRecord,
    user: &Address,
    name: &str,
) -> Result<PolicyState, RestoreError> {
    let (objects, name) = (vec![Object::Account(record).key()], name.to_owned());
    let setting = RestoredSetting::ActiveScript { name };
    restore.recreated.restore_once(user, objects, "active script".to_owned(), setting)
}

/// Sets the forwarding of a recreated account, unless an earlier run has done so.
pub(super) fn forward_once(
    restore: &AccountRestore<'_>,
    record: &AccountRecord,
    user: &Address,
    forwarding: ForwardingInfo,
) -> Result<PolicyState, RestoreError> {
    let objects = vec![Object::Account(record).key()];
    let setting = RestoredSetting::Forwarding { forwarding };
    restore.recreated.restore_once(user, objects, "forwarding".to_owned(), setting)
}

/// Returns a backed-up forwarding with current addresses, and the targets whose accounts are gone.
/// For a recreated account, the latter include aliases that are gone or have new recipients.
pub(super) fn current_forwarding(
    restore: &AccountRestore<'_>,
    past: &Forwarding,
    is_recreated: bool,
) -> Result<(ForwardingInfo, Vec<Address>), RestoreError> {
    let counterparts = Counterparts::load(restore)?;
    let (mut targets, mut gone) = (Vec::new(), Vec::new());
    for target in &past.targets {
        let current = match past.binding(target) {
            Some(binding) => counterparts.bound_target(binding)?,
            None => match counterparts.target(target)? {
                Some(same) if is_recreated && same == *target => {
                    (counterparts.recipients(target)? == Recipients::Known).then_some(same)
                }
                other => other,
            },
        };
        match current {
            Some(address) => targets.push(address),
            None => gone.push(target.clone()),
        }
    }
    let keep_copy = past.keep_copy;
    Ok((ForwardingInfo { targets, keep_copy }, gone))
}

/// Adds the Sieve scripts that a domain lacks. A script that has changed is only reported. Returns
/// those with a target that has new recipients, because the old ones may be restored next.
pub(super) fn restore_domain_scripts(
    restore: &AccountRestore<'_>,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<Vec<SharedScript>, RestoreError> {
    let past = restore.directory.read(meta_query::shared_scripts(Some(domain.clone())))?;
    let domain = restore.live.primary_domain(domain);
    let (server, owner) = (restore.server, ScriptOwner::Domain(domain.clone()));
    let live = match !past.is_empty() && restore.live.has_domain(domain) {
        true => server.send(AdminRequest::sieve_list(owner))?,
        false => Vec::new(),
    };
    let mut deferred = Vec::new();
    for script in past {
        let what = format!("Sieve script {:?} of {domain}", script.name);
        let verb = match live.iter().find(|now| now.name == script.name) {
            Some(now) if now.digest == blake3::hash(&script.text).to_string() => continue,
            Some(_) => "Changed since the backup, and left unchanged",
            None if restore.dry_run => {
                match Redirects::of_domain_script(&script.text).review_reason(restore)? {
                    Some(_) => "Would not be restored, because a target may have new recipients",
                    None => "Missing",
                }
            }
            None => {
                if put_domain_script(restore, domain, &script, losses)?.is_some() {
                    deferred.push(script);
                }
                continue;
            }
        };
        restore.observer.notes(domain, &[format!("{verb}: {what}.")]);
    }
    Ok(deferred)
}

/// Adds the scripts that [`restore_domain_scripts`] has returned. A domain has no inactive scripts,
/// so one that still needs a review is reported with its text.
pub(super) fn restore_deferred_scripts(
    restore: &AccountRestore<'_>,
    domain: &Domain,
    scripts: Vec<SharedScript>,
    losses: &mut Losses,
) -> Result<(), RestoreError> {
    for script in scripts {
        if let Some(reason) = put_domain_script(restore, domain, &script, losses)? {
            let (name, text) = (&script.name, String::from_utf8_lossy(&script.text));
            let loss = format!(
                "Sieve script {name:?}, because {reason}. Review it, and add it \
                 with `mailrook sieve put`: {text:?}"
            );
            losses.add(domain, loss);
        }
    }
    Ok(())
}

/// Stores a script, or else returns the reason why it needs a review.
fn put_domain_script(
    restore: &AccountRestore<'_>,
    domain: &Domain,
    script: &SharedScript,
    losses: &mut Losses,
) -> Result<Option<String>, RestoreError> {
    if let Some(reason) = Redirects::of_domain_script(&script.text).review_reason(restore)? {
        return Ok(Some(reason));
    }
    let what = format!("Sieve script {:?} of {domain}", script.name);
    let owner = ScriptOwner::Domain(domain.clone());
    let call = AdminRequest::sieve_put(owner, script.name.clone(), STANDARD.encode(&script.text));
    match restore.server.send(call) {
        Ok(_) => restore.observer.notes(domain, &[format!("Restored: {what}.")]),
        Err(RestoreError::Refused(why)) => losses.add(domain, format!("{what}: {why}")),
        Err(error) => return Err(error),
    }
    Ok(None)
}

/// Returns the name under which a script from the backup is added, or `None` if the account already
/// has the script. The suffix depends only on the text, so a repeated restore adds nothing.
fn restored_name(
    name: &str,
    digest: &str,
    live: &[SieveScriptInfo],
    past_names: &[&str],
) -> Option<String> {
    let suffixed = suffixed_name(name, digest);
    // The same text under a new name is a rename. Under another name of the backup, it is a
    // different script, which an `include` of this one would not find.
    let is_same = |now: &str| now == name || now == suffixed || !past_names.contains(&now);
    if live.iter().any(|script| script.digest == digest && is_same(&script.name)) {
        return None;
    }
    if live.iter().all(|script| script.name != name) {
        return Some(name.to_owned());
    }
    Some(suffixed)
}

fn suffixed_name(name: &str, digest: &str) -> String {
    let stem: String = name.chars().take(NAME_CHARS_MAX).collect();
    format!("{stem}-restored-{digest:.8}")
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
        assert_eq!(name("rules", "bbbbbbbbbb").unwrap(), "rules-restored-bbbbbbbb");
    }
}
