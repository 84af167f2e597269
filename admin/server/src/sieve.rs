//! Requests about Sieve scripts, vacation and forwarding.

use base64::{Engine, engine::general_purpose::STANDARD};
use chrono::DateTime;
use mailrook_admin_api::{
    AccountSieveInfo, AdminReply, AdminRequest, ForwardingInfo, ScriptOwner, SieveScriptInfo,
    VacationInfo,
};
use mailrook_sieve_store::{
    AFTER, AccountSieve, BEFORE, Forwarding, ScriptRef, SharedScript, SieveChanged, SieveError,
    Vacation,
};
use mailrook_store_api::meta::MetaRefusal;
use mailrook_types::{AccountId, Address, Domain, Timestamp};

use crate::request_handler::{AdminError, AdminResult, DONE, RequestHandler, no_handler};

/// Place where an owner's scripts are stored.
enum Scope<'a> {
    Account(AccountId),
    /// A domain, or the site.
    Shared(Option<&'a Domain>),
}

impl RequestHandler {
    pub(super) async fn handle_sieve(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::SieveShow { address } => {
                let account = self.known_account(&address).await?.id;
                self.sieve_reply(account, false).await
            }
            AdminRequest::SieveList { owner } => {
                Ok(AdminReply::SieveScripts { scripts: self.list_scripts(&owner).await? })
            }
            AdminRequest::SieveGet { owner, name } => self.get_script(&owner, &name).await,
            AdminRequest::SievePut { owner, name, script } => {
                self.put_script(&owner, &name, &script).await
            }
            AdminRequest::SieveActivate { address, name } => self.activate(address, name).await,
            AdminRequest::SieveRemove { owner, name } => self.remove_script(&owner, &name).await,
            AdminRequest::VacationSet { address, vacation, .. } => {
                let account = self.known_account(&address).await?.id;
                let vacation = parse_vacation(vacation)?;
                let changed = self.sieve.set_vacation(account, vacation, None).await?;
                self.sieve_reply(account, had_effect(changed)).await
            }
            AdminRequest::VacationOff { address } => {
                let account = self.known_account(&address).await?.id;
                let changed = self.turn_off_vacation(account).await?;
                self.sieve_reply(account, changed).await
            }
            AdminRequest::ForwardSet { address, targets, keep_copy, suspend } => {
                let account = self.prepare_forwarding(&address, &targets, suspend).await?;
                let keep_copy = keep_copy && !targets.is_empty();
                let was_off = self.sieve.list(account).await?.forwarding.targets.is_empty();
                let is_off = targets.is_empty();
                let stays_off = was_off && is_off;
                let forwarding = Forwarding { targets, keep_copy, ..Forwarding::default() };
                let changed = self.sieve.set_forwarding(account, forwarding, None).await?;
                let resumed = !is_off && !suspend && self.resume_forwarding(account).await?;
                self.sieve_reply(account, resumed || (had_effect(changed) && !stays_off)).await
            }
            other => Err(no_handler(&other)),
        }
    }

    /// Does all for `forward-set` but write to the account's shard.
    pub(super) async fn check_forward_set(&self, request: &AdminRequest) -> AdminResult {
        let AdminRequest::ForwardSet { address, targets, suspend, .. } = request else {
            return Err(no_handler(request));
        };
        let account = self.prepare_forwarding(address, targets, *suspend).await?;
        let stored = match self.sieve.list(account).await {
            // The account exists only in a draft.
            Err(SieveError::NoSuchAccount) => Vec::new(),
            listed => self.sieve.current_forwarding(&listed?.forwarding).await?.targets,
        };
        self.sieve.check_forwarding(account, targets.clone(), &stored).await?;
        Ok(DONE)
    }

    /// Checks that an account may send to the targets, and suspends them if asked to.
    async fn prepare_forwarding(
        &self,
        address: &Address,
        targets: &[Address],
        suspend: bool,
    ) -> Result<AccountId, AdminError> {
        let record = self.known_account(address).await?;
        self.check_may_forward(&record, targets).await?;
        if suspend && !record.enabled {
            Box::pin(self.suspend_forwarding(record.id, targets)).await?;
        }
        Ok(record.id)
    }

    /// Turns off an account's forwarding, Sieve script and vacation reply. Adds a description of
    /// each stopped part to `stopped`.
    pub(super) async fn stop_sieve(
        &self,
        account: AccountId,
        stopped: &mut Vec<String>,
    ) -> Result<(), AdminError> {
        let stored = self.sieve.list(account).await?;
        let current = self.sieve.current_forwarding(&stored.forwarding).await?;
        let mut before = account_sieve_info(stored);
        if !before.forwarding.targets.is_empty() {
            before.forwarding.targets = [current.targets, current.removed].concat();
            let off = Forwarding::default();
            self.sieve.set_forwarding(account, off, None).await?;
            stopped.push(format!("forwarding {}", before.forwarding));
        }
        if let Some(name) = before.active_script() {
            self.sieve.activate(account, None, None).await?;
            stopped.push(format!("Sieve script {name:?}"));
        }
        if self.turn_off_vacation(account).await? {
            stopped.push("vacation reply".to_owned());
        }
        Ok(())
    }

    /// Disables the vacation reply, keeping its text. Returns false if it was off.
    async fn turn_off_vacation(&self, account: AccountId) -> Result<bool, AdminError> {
        let mut vacation = self.sieve.list(account).await?.vacation;
        if !vacation.is_enabled {
            return Ok(false);
        }
        vacation.is_enabled = false;
        self.sieve.set_vacation(account, vacation, None).await?;
        Ok(true)
    }

    /// Reads an account's Sieve data, and checks its forwarding targets.
    pub(super) async fn describe_sieve(
        &self,
        account: AccountId,
    ) -> Result<AccountSieveInfo, AdminError> {
        let stored = self.sieve.list(account).await?;
        let current = self.sieve.current_forwarding(&stored.forwarding).await?;
        let mut info = account_sieve_info(stored);
        info.forwarding.targets = current.targets;
        for target in current.removed {
            let problem = format!("the target account {target} was removed");
            info.forwarding_problems.push(problem);
        }
        for target in &info.forwarding.targets {
            let problem = self.sieve.forwarding_obstacle(account, target).await?;
            info.forwarding_problems.extend(problem.map(|problem| problem.to_string()));
        }
        info.forwarding_problems.dedup();
        let suspension = self.forwarding_suspension(account, &info.forwarding.targets);
        info.forwarding_problems.extend(suspension.await?);
        Ok(info)
    }

    /// Name of a script that runs at delivery and includes the owner's script `name`.
    async fn includer(&self, scope: &Scope<'_>, name: &str) -> Result<Option<String>, SieveError> {
        match scope {
            Scope::Account(account) => self.sieve.includer(*account, name).await,
            Scope::Shared(None) => self.sieve.site_includer(name).await,
            Scope::Shared(Some(_)) => Ok(None),
        }
    }

    async fn sieve_reply(&self, account: AccountId, changed: bool) -> AdminResult {
        let sieve = Box::new(self.describe_sieve(account).await?);
        Ok(AdminReply::Sieve { sieve, changed })
    }

    async fn scope<'a>(&self, owner: &'a ScriptOwner) -> Result<Scope<'a>, AdminError> {
        Ok(match owner {
            ScriptOwner::Account(address) => Scope::Account(self.known_account(address).await?.id),
            ScriptOwner::Domain(domain) => match self.directory.has_domain(domain).await? {
                true => Scope::Shared(Some(domain)),
                false => return Err(MetaRefusal::NoSuchDomain(domain.clone()).into()),
            },
            ScriptOwner::Site => Scope::Shared(None),
        })
    }

    async fn list_scripts(&self, owner: &ScriptOwner) -> Result<Vec<SieveScriptInfo>, AdminError> {
        Ok(match self.scope(owner).await? {
            Scope::Account(account) => account_sieve_info(self.sieve.list(account).await?).scripts,
            Scope::Shared(domain) => {
                let scripts = self.sieve.shared_scripts(domain).await?;
                scripts.iter().map(shared_script_info).collect()
            }
        })
    }

    async fn get_script(&self, owner: &ScriptOwner, name: &str) -> AdminResult {
        let text = match self.scope(owner).await? {
            Scope::Account(account) => {
                let script = self.sieve.get(account, ScriptRef::Name(name.to_owned()));
                script.await.map(|script| script.text)
            }
            Scope::Shared(domain) => {
                let mut scripts = self.sieve.shared_scripts(domain).await?.into_iter();
                let found = scripts.find(|script| script.name == name);
                found.map(|script| script.text).ok_or(SieveError::NoSuchScript)
            }
        };
        let text = text.map_err(|error| script_error(error, owner, name))?;
        Ok(AdminReply::SieveScript { script: STANDARD.encode(text) })
    }

    async fn put_script(&self, owner: &ScriptOwner, name: &str, script: &str) -> AdminResult {
        let text = decode_script(script)?;
        let scope = self.scope(owner).await?;
        let included_by = self.includer(&scope, name).await?;
        let (warnings, active) = match scope {
            Scope::Account(account) => {
                let saved = self.sieve.put(account, name, &text, None).await?;
                let active = self.sieve.list(account).await?.active == Some(saved.id);
                if active {
                    self.resume_scripts(account).await?;
                }
                (saved.warnings, active)
            }
            Scope::Shared(domain) => {
                let warnings = self.sieve.put_shared(domain, name, &text).await?;
                (warnings, runs_at_delivery(name))
            }
        };
        Ok(AdminReply::SieveStored {
            active,
            included_by,
            warnings: warnings.iter().map(ToString::to_string).collect(),
        })
    }

    async fn activate(&self, address: Address, name: Option<String>) -> AdminResult {
        let account = self.known_account(&address).await?.id;
        let (script, is_on) = (name.clone().map(ScriptRef::Name), name.is_some());
        let changed = self.sieve.activate(account, script, None).await;
        let (owner, name) = (ScriptOwner::Account(address), name.unwrap_or_default());
        let changed = changed.map_err(|error| script_error(error, &owner, &name))?;
        let resumed = is_on && self.resume_scripts(account).await?;
        self.sieve_reply(account, resumed || had_effect(changed)).await
    }

    async fn remove_script(&self, owner: &ScriptOwner, name: &str) -> AdminResult {
        let scope = self.scope(owner).await?;
        let included_by = self.includer(&scope, name).await?;
        let removed = match scope {
            Scope::Account(account) => {
                let script = ScriptRef::Name(name.to_owned());
                self.sieve.delete(account, script, None).await.map(drop)
            }
            Scope::Shared(domain) => self.sieve.delete_shared(domain, name).await,
        };
        removed.map_err(|error| script_error(error, owner, name))?;
        Ok(included_by.map_or(DONE, |includer| AdminReply::Noted {
            done: true,
            note: format!(
                "the script {includer:?} still includes {name:?}, and now fails unless that \
                 include is :optional; remove the include, or store {name:?} again"
            ),
        }))
    }
}

pub(super) fn decode_script(script: &str) -> Result<Vec<u8>, AdminError> {
    let text = STANDARD.decode(script);
    text.map_err(|error| AdminError::Invalid(format!("the script is not in Base64: {error}")))
}

fn account_sieve_info(sieve: AccountSieve) -> AccountSieveInfo {
    let scripts = sieve.scripts.into_iter().map(|script| SieveScriptInfo {
        name: script.name,
        active: sieve.active == Some(script.id),
        bytes: script.size.into(),
        digest: hex::encode(script.digest),
    });
    let (vacation, forwarding) = (sieve.vacation, sieve.forwarding);
    AccountSieveInfo {
        scripts: scripts.collect(),
        vacation: VacationInfo {
            enabled: vacation.is_enabled,
            from: vacation.from.map(Timestamp::rfc3339),
            until: vacation.until.map(Timestamp::rfc3339),
            subject: vacation.subject,
            text: vacation.text_body,
            html: vacation.html_body,
        },
        forwarding: ForwardingInfo { targets: forwarding.targets, keep_copy: forwarding.keep_copy },
        forwarding_problems: Vec::new(),
    }
}

fn shared_script_info(script: &SharedScript) -> SieveScriptInfo {
    SieveScriptInfo {
        name: script.name.clone(),
        active: runs_at_delivery(&script.name),
        bytes: script.text.len() as u64,
        digest: blake3::hash(&script.text).to_string(),
    }
}

fn runs_at_delivery(shared_name: &str) -> bool {
    [BEFORE, AFTER].contains(&shared_name)
}

fn had_effect(changed: SieveChanged) -> bool {
    changed.new_state != changed.old_state
}

/// Adds the script's name and a remedy to an error.
fn script_error(error: SieveError, owner: &ScriptOwner, name: &str) -> AdminError {
    let scope = match owner {
        ScriptOwner::Account(address) => format!("--account {address}"),
        ScriptOwner::Domain(domain) => format!("--domain {domain}"),
        ScriptOwner::Site => "--site".to_owned(),
    };
    match error {
        SieveError::NoSuchScript => AdminError::Refused(format!(
            "{owner} has no script {name:?}; see `mailrook sieve list {scope}`"
        )),
        SieveError::ScriptIsActive => AdminError::Refused(format!(
            "the script {name:?} is active; first run `mailrook sieve deactivate {scope}`"
        )),
        other => other.into(),
    }
}

fn parse_vacation(vacation: VacationInfo) -> Result<Vacation, AdminError> {
    let time = |text: String| match DateTime::parse_from_rfc3339(&text) {
        Ok(time) => Ok(Timestamp::from_secs(time.timestamp())),
        Err(_) => Err(AdminError::Invalid(format!(
            "{text:?} is not a time such as 2026-12-24T00:00:00Z (RFC 3339)"
        ))),
    };
    Ok(Vacation {
        is_enabled: vacation.enabled,
        from: vacation.from.map(time).transpose()?,
        until: vacation.until.map(time).transpose()?,
        subject: vacation.subject,
        text_body: vacation.text,
        html_body: vacation.html,
    })
}
