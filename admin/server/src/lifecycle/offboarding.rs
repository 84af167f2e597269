//! Offboarding: a user is locked out permanently, and their mail is forwarded or handed over.
//!
//! The request describes a final state, and each step changes only what differs from it, so a
//! repetition interrupts nothing, and keeps what it omits. Unlike a lockout, it sets no new password
//! and holds no mail.

use mailrook_admin_api::{
    ForwardingInfo, Offboarding, OffboardingRequest, OffboardingStep, SessionsEnded, StepOutcome,
};
use mailrook_auth::{REVOCATION_DELAY_MAX, has_second_factor, turn_off_second_factor};
use mailrook_net::SessionEndMessage;
use mailrook_shared_state::policies;
use mailrook_sharing::{ShareAudience, SharingOwners, delegation::AccountShares};
use mailrook_sieve_store::{Forwarding, Vacation};
use mailrook_store_api::{
    meta::{AccountRecord, MetaCommand, PolicyKey, PolicyKind, PolicySelection, PolicySubject},
    shard::AclGrantee,
};
use mailrook_types::{Address, Rights};

use super::references::is_acl_group;
use crate::{
    access::{Reference, ReferenceKind::Setting},
    operator::Operator,
    request_handler::{AdminError, RequestHandler},
};

/// Result of an offboarding step: whether a change was needed, and the resulting state.
struct StepResult {
    differs: bool,
    detail: String,
}

/// One offboarding, after its request was validated.
struct Offboarder<'a> {
    handler: &'a RequestHandler,
    by: Operator<'a>,
    request: &'a OffboardingRequest,
    record: &'a AccountRecord,
    /// True if an earlier disable had suspended the account's remote forwarding.
    was_forwarding_suspended: bool,
    /// True if the account was disabled and without passwords already.
    is_repeated: bool,
}

impl RequestHandler {
    pub(super) async fn offboard(
        &self,
        by: Operator<'_>,
        request: &OffboardingRequest,
    ) -> Result<Offboarding, AdminError> {
        let address = self.directory.canonical_address(&request.address).await?;
        let record = self.known_account(&address).await?;
        let disablement = self.disablement(&record).await?;
        let run = Offboarder {
            handler: self,
            by,
            request,
            record: &record,
            was_forwarding_suspended: disablement.is_some_and(|of| of.suspends_forwarding),
            is_repeated: !record.enabled && record.credentials.is_empty(),
        };
        let forward_to = run.validate().await?;
        let successor = run.successor().await?;

        // A user who can still log in could undo every later step.
        let mut sessions = SessionsEnded::default();
        let login = run.end_logins(&mut sessions).await.map_err(|error| {
            AdminError::Unavailable(format!(
                "{address} may not be locked out completely; repeat the command: {error}"
            ))
        })?;
        let mut results = vec![("login", Ok(login))];
        results.extend(run.remove_role().await.transpose().map(|result| ("role", result)));
        let tokens = run.revoke_tokens().await.transpose();
        results.extend(tokens.map(|result| ("tokens", result)));
        if record.home.is_here() {
            results.push(("script", run.stop_script().await));
            results.push(("forwarding", run.forward(forward_to).await));
            results.push(("auto-reply", run.auto_reply().await));
        }
        if let Some(successor) = &successor {
            results.push(("hand-over", run.hand_over(successor).await));
        }
        let mut references = Vec::new();
        if let Err(error) = run.find_references(&mut references).await {
            results.push(("references", Err(error)));
        }
        let steps = results.into_iter();
        Ok(Offboarding {
            user: record.address.clone(),
            steps: steps.map(|(name, result)| run.step(name, result)).collect(),
            sessions,
            references: by.scope.visible_references(&*self.directory, references).await?,
        })
    }
}

impl Offboarder<'_> {
    /// Checks the forwarding and the auto-reply, and returns the distinct forwarding targets.
    async fn validate(&self) -> Result<Vec<Address>, AdminError> {
        let (request, record, sieve) = (self.request, self.record, &self.handler.sieve);
        let passes_mail_on = !request.forward_to.is_empty()
            || request.auto_reply.is_some()
            || request.hand_over_to.is_some();
        if passes_mail_on && let Some(home) = record.home.external() {
            return Err(AdminError::Refused(format!(
                "the mail of {} is at back end {}: set up forwarding, auto-reply and access there",
                record.address, home.backend
            )));
        }
        if (request.auto_reply.as_ref()).is_some_and(|text| text.trim().is_empty()) {
            return Err(AdminError::Invalid("the auto-reply is empty".to_owned()));
        }
        sieve.check_vacation(&self.vacation())?;
        let targets = sieve.check_forwarding(record.id, request.forward_to.clone(), &[]);
        let targets = targets.await?;
        self.handler.check_may_forward(record, &targets).await?;
        self.handler.check_no_loop(record, &targets).await?;
        Ok(targets)
    }

    /// Looks up the account that takes over the departing user's mailboxes.
    async fn successor(&self) -> Result<Option<Box<AccountRecord>>, AdminError> {
        let Some(address) = &self.request.hand_over_to else {
            return Ok(None);
        };
        let address = self.handler.directory.canonical_address(address).await?;
        let successor = self.handler.known_account(&address).await?;
        let obstacle = if successor.id == self.record.id {
            "is the account being offboarded"
        } else if !successor.enabled {
            "is disabled"
        } else if !successor.home.is_here() {
            "is hosted on an external back end"
        } else {
            return Ok(Some(successor));
        };
        Err(AdminError::Refused(format!(
            "{address} {obstacle}: hand the mail over to another account"
        )))
    }

    /// Disables the account and removes its credentials, so that enabling it lets nobody back in.
    async fn end_logins(&self, sessions: &mut SessionsEnded) -> Result<StepResult, AdminError> {
        let (handler, address) = (self.handler, &self.record.address);
        let has_factor = has_second_factor(&*handler.directory, self.record.id).await?;
        let result = StepResult {
            differs: self.record.enabled || has_factor || !self.record.credentials.is_empty(),
            detail: "disabled, without passwords or a second factor".to_owned(),
        };
        if self.request.dry_run {
            return Ok(result);
        }
        let end_sessions =
            || handler.end_sessions_of(address.clone(), SessionEndMessage::default());
        *sessions = end_sessions().await?;
        if !result.differs {
            handler.record_disabling(self.by, self.record.id).await?;
            return Ok(result);
        }
        handler.disable_account(self.by, address).await?;
        // Requests in flight could still add a password or a script.
        tokio::time::sleep(REVOCATION_DELAY_MAX).await;
        sessions.unreached = end_sessions().await?.unreached;
        if has_second_factor(&*handler.directory, self.record.id).await? {
            turn_off_second_factor(&*handler.directory, address).await?;
        }
        let record = handler.known_account(address).await?;
        for credential in &record.credentials {
            let remove = MetaCommand::RemoveCredential {
                address: address.clone(),
                name: credential.name.clone(),
            };
            handler.change(remove).await?;
        }
        Ok(result)
    }

    /// Removes the account's administrative role; `None` if it has none.
    async fn remove_role(&self) -> Result<Option<StepResult>, AdminError> {
        let grant = self.handler.revoke_role(self.record.id, self.request.dry_run);
        Ok(grant.await?.map(|grant| StepResult {
            differs: true,
            detail: format!("not an administrator (before: {grant})"),
        }))
    }

    /// Revokes the account's API tokens; `None` if it has none.
    async fn revoke_tokens(&self) -> Result<Option<StepResult>, AdminError> {
        let (owner, dry_run) = (self.record.id, self.request.dry_run);
        let count = self.handler.revoke_tokens(owner, dry_run).await?.len();
        Ok((count > 0).then(|| StepResult {
            differs: true,
            detail: format!("all API tokens are revoked (before: {count})"),
        }))
    }

    /// Deactivates the user's Sieve script, which may redirect, reject or discard mail.
    async fn stop_script(&self) -> Result<StepResult, AdminError> {
        let sieve = &self.handler.sieve;
        let before = sieve.list(self.record.id).await?;
        let is_active = |id| before.active == Some(id);
        let Some(script) = before.scripts.iter().find(|script| is_active(script.id)) else {
            let (differs, detail) = (false, "none is active".to_owned());
            return Ok(StepResult { differs, detail });
        };
        if !self.request.dry_run {
            sieve.activate(self.record.id, None, None).await?;
        }
        Ok(StepResult {
            differs: true,
            detail: format!("{:?} is inactive, with any redirects in it", script.name),
        })
    }

    async fn forward(&self, mut targets: Vec<Address>) -> Result<StepResult, AdminError> {
        let sieve = &self.handler.sieve;
        let stored = sieve.list(self.record.id).await?.forwarding;
        let before = sieve.current_forwarding(&stored).await?;
        let has_removed_target = !before.removed.is_empty();
        let before = ForwardingInfo {
            keep_copy: before.keep_copy && !before.targets.is_empty(),
            targets: before.targets,
        };
        // A forwarding that is still suspended is the user's own.
        let is_approved =
            self.is_repeated && !self.was_forwarding_suspended && !before.targets.is_empty();
        let is_given = !targets.is_empty();
        if is_approved && !is_given {
            targets.clone_from(&before.targets);
        }
        // Copies in a mailbox that nobody reads would only fill its quota.
        let was_read = match is_approved {
            true => before.keep_copy,
            false => self.is_repeated && is_given && self.is_shared().await?,
        };
        let keep_copy = !targets.is_empty() && (was_read || self.request.hand_over_to.is_some());
        let after = ForwardingInfo { targets, keep_copy };
        let differs = before != after || has_removed_target;
        let resumes = self.was_forwarding_suspended
            && self.handler.first_remote(&after.targets).await?.is_some();
        let detail = match differs && !before.targets.is_empty() {
            true => format!("{after} (before: {before})"),
            false if resumes && !differs => format!("{after} (resumed; before: suspended)"),
            false => after.to_string(),
        };
        if differs && !self.request.dry_run {
            let targets = after.targets;
            let forwarding = Forwarding { targets, keep_copy, ..Forwarding::default() };
            sieve.set_forwarding(self.record.id, forwarding, None).await?;
        }
        if is_given && !self.request.dry_run {
            self.handler.resume_forwarding(self.record.id).await?;
        }
        let differs = differs || resumes;
        Ok(StepResult { differs, detail })
    }

    /// True if someone has access to all mailboxes of the account.
    async fn is_shared(&self) -> Result<bool, AdminError> {
        let shares = AccountShares::read(&*self.handler.directory, self.record.id).await?;
        Ok(!shares.whole.is_empty())
    }

    fn vacation(&self) -> Vacation {
        Vacation {
            is_enabled: self.request.auto_reply.is_some(),
            text_body: self.request.auto_reply.clone(),
            ..Vacation::default()
        }
    }

    async fn auto_reply(&self) -> Result<StepResult, AdminError> {
        let sieve = &self.handler.sieve;
        let before = sieve.list(self.record.id).await?.vacation;
        let (after, detail) = match self.request.auto_reply {
            Some(_) => (self.vacation(), "on"),
            None if self.is_repeated && before.is_enabled => (before.clone(), "on"),
            None => {
                let mut off = before.clone();
                off.is_enabled = false;
                (off, "off")
            }
        };
        let (differs, detail) = (before != after, detail.to_owned());
        if differs && !self.request.dry_run {
            sieve.set_vacation(self.record.id, after, None).await?;
        }
        Ok(StepResult { differs, detail })
    }

    async fn hand_over(&self, successor: &AccountRecord) -> Result<StepResult, AdminError> {
        let (handler, owner) = (self.handler, &self.record.address);
        let differs = if self.request.dry_run {
            let shares = AccountShares::read(&*handler.directory, self.record.id).await?;
            let grantee = PolicySubject::Account(successor.id);
            let is_full = |rights: Rights| rights | Rights::ADMINISTER == Rights::ALL;
            let mut whole = shares.whole.into_iter();
            !whole.any(|(subject, rights)| subject == grantee && is_full(rights))
        } else {
            let share = handler.share_account(owner, &successor.address, Rights::ALL);
            share.await?
        };
        let detail = format!("{} has full access to all mailboxes", successor.address);
        Ok(StepResult { differs, detail })
    }

    fn step(&self, name: &str, result: Result<StepResult, AdminError>) -> OffboardingStep {
        let (outcome, detail) = match result {
            Ok(result) if !result.differs => (StepOutcome::Unchanged, result.detail),
            Ok(result) if self.request.dry_run => (StepOutcome::Planned, result.detail),
            Ok(result) => (StepOutcome::Changed, result.detail),
            Err(error) => (StepOutcome::Failed, error.to_string()),
        };
        OffboardingStep { step: name.to_owned(), outcome, detail }
    }

    /// Describes the grants, shares and settings that name the account.
    async fn find_references(&self, found: &mut Vec<Reference>) -> Result<(), AdminError> {
        let (handler, id, user) = (self.handler, self.record.id, &self.record.address);
        let selection = PolicySelection::Referring(PolicySubject::Account(id));
        for record in policies::records(&*handler.directory, selection).await? {
            if is_link(&record.key) {
                found.push(handler.describe_policy(&record.key).await?);
            }
        }
        let settings = handler.mentions(std::slice::from_ref(user), true).await?;
        found.extend(settings.mentions);
        if let Some(home) = self.record.home.external() {
            found.push(Setting.with(format!(
                "back end {} has the mail, the password and any forwarding of {user}",
                home.backend
            )));
            return Ok(());
        }
        let shares = handler.shares(user, None).await?;
        // Shares of the whole account were described with the other policy records.
        for share in shares.into_iter().filter(|share| !share.is_whole_account()) {
            let (mailbox, with, rights) = (share.mailbox, share.with, share.rights);
            found.push(Setting.with(format!("{with} has the rights {rights} to {mailbox:?}")));
        }
        let owners = SharingOwners::read(&*handler.tables, &ShareAudience::Account(id)).await?;
        for owner in Vec::from_iter(owners.owners()) {
            let grantees = vec![AclGrantee::Account(id)];
            let shared = handler.mailstore.shared_mailboxes(owner, grantees).await?;
            if shared.is_some_and(|shared| !shared.is_empty())
                && let Some(owner) = handler.directory.account_by_id(owner).await?
            {
                let text = format!("{} shares mailboxes with {user}", owner.address);
                found.push(Setting.with(text));
            }
        }
        Ok(())
    }
}

/// True for a record that links the account to something else, as opposed to its own settings. The
/// groups in its ACLs are reported with the shares instead.
fn is_link(key: &PolicyKey) -> bool {
    match key.target {
        Some(_) => !is_acl_group(key),
        None => matches!(key.kind, PolicyKind::REPORT_MAILBOX | PolicyKind::JOURNAL),
    }
}
