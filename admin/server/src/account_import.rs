//! Imports accounts from another server.
//!
//! An import may be repeated at any time, also after users have moved. It therefore never enables
//! an account, changes which server hosts it, or replaces a password that was set or has been used
//! in this cluster. The exception is an unused account, such as that of `mailrook setup`, which an
//! import for a back end adopts.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use mailrook_account_sync::{AddressClaim, AddressGuard};
use mailrook_admin_api::{
    AdminReply, FIRST_PASSWORD, IMPORTED_ACCOUNTS_MAX, ImportOutcome, ImportResult,
    ImportedAccount, ImportedSecret,
};
use mailrook_auth::{account_logins, import_hash, import_password, is_scram_in_use};
use mailrook_directory::disablement::DisabledBy;
use mailrook_directory::domain_controls::{DomainLimits, domain_limits};
use mailrook_store_api::meta::{
    AccountHome, AccountRecord, Credential, DomainAliasRefusal, ExternalHome, ForeignPassword,
    LoginTarget, MetaCommand, MetaRefusal, NewAccount, PolicySubject,
};

use super::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Number of accounts imported concurrently: enough to batch their Raft log writes, while leaving
/// room for logins in the hashing pool.
const CONCURRENCY: usize = 8;

/// Note on the first imported hash of a request, if SCRAM stays on for the clients that use it.
const SCRAM_NOTE: &str = "no imported hash works with SCRAM, which clients here use: if those of \
    the imported users prefer it, set `login.scram = false` and restart, until each user has logged in once";

/// Directory commands that import one account, and a description of their effect.
struct ImportPlan {
    commands: Vec<MetaCommand>,
    outcome: ImportOutcome,
}

impl RequestHandler {
    pub(super) async fn import_accounts(
        &self,
        by: Operator<'_>,
        accounts: Vec<ImportedAccount>,
        dry_run: bool,
    ) -> AdminResult {
        check_import_size(&accounts)?;
        // Under a limit, earlier rows get the places that are left.
        let mut concurrency = CONCURRENCY;
        let domains = BTreeSet::from_iter(accounts.iter().map(|of| of.address.domain.clone()));
        for domain in domains {
            if domain_limits(&*self.directory, &domain).await? != DomainLimits::default() {
                concurrency = 1;
            }
        }
        // Only a draft can tell what fits under a limit. Copying the directory for each request is
        // too slow for other imports: a client that wants all checks uses `draft-try`.
        let draft = match dry_run && concurrency == 1 {
            true => Some((self.drafts.single_request.lock().await, Box::pin(self.copy()).await?)),
            false => None,
        };
        let (handler, dry_run) = draft.as_ref().map_or((self, dry_run), |(_, copy)| (copy, false));
        if !dry_run {
            let migrating = accounts.iter().filter(|of| of.backend.is_some());
            let domains = BTreeSet::from_iter(migrating.map(|of| of.address.domain.clone()));
            Box::pin(handler.defer_until_checked(Vec::from_iter(domains))).await?;
        }
        // One search for references serves all rows, and a dry run too.
        let claims = Vec::from_iter(accounts.iter().map(|of| AddressClaim::new(&of.address, &[])));
        let held = self.address_holds().holds(claims).await?;
        let held = &held;
        let import = |account: ImportedAccount| async move {
            if let Some(reason) = held.get(&account.address.to_lowercase()) {
                return ImportOutcome::noted(ImportResult::Failed, reason.clone());
            }
            let outcome = handler.import_account(by, account, dry_run).await;
            outcome
                .unwrap_or_else(|why| ImportOutcome::noted(ImportResult::Failed, why.to_string()))
        };
        let mut has_hash = Vec::new();
        for account in &accounts {
            has_hash.push(matches!(account.password, Some(ImportedSecret::Hash(_))));
        }
        let outcomes = stream::iter(accounts).map(import).buffered(concurrency);
        let mut outcomes: Vec<ImportOutcome> = outcomes.collect().await;
        let first = outcomes.iter().zip(has_hash).position(|(outcome, has_hash)| {
            has_hash && matches!(outcome.result, ImportResult::Added | ImportResult::Updated)
        });
        if let Some(at) = first.filter(|_| self.host.offers_scram())
            && is_scram_in_use(&*self.directory).await?
        {
            outcomes[at].notes.push(SCRAM_NOTE.to_owned());
        }
        Ok(AdminReply::AccountsImported { imported_accounts: outcomes })
    }

    async fn import_account(
        &self,
        by: Operator<'_>,
        account: ImportedAccount,
        dry_run: bool,
    ) -> Result<ImportOutcome, AdminError> {
        let plan = match self.directory.account_by_address(&account.address).await? {
            Some(record) => self.plan_update(by, &account, &record).await?,
            None => self.plan_addition(&account).await?,
        };
        if !dry_run {
            for command in plan.commands {
                match command {
                    MetaCommand::SetEnabled { address, enabled } => {
                        Box::pin(self.set_enabled(by, &address, enabled)).await?
                    }
                    command => self.execute(command).await?,
                };
            }
        }
        let mut outcome = plan.outcome;
        self.import_display_name(&account, dry_run, &mut outcome).await?;
        Ok(outcome)
    }

    async fn plan_addition(&self, account: &ImportedAccount) -> Result<ImportPlan, AdminError> {
        let address = account.address.clone();
        mailrook_admin_api::new_address::check(&address).map_err(AdminError::Invalid)?;
        if !self.directory.has_domain(&address.domain).await? {
            return Err(AdminError::Refused(format!(
                "there is no domain {0}; add it: mailrook domain add {0}",
                address.domain
            )));
        }
        // The directory refuses this too, but a dry run without a draft sends it no command.
        let domain = self.directory.domain_record(&address.domain).await?;
        if let Some(primary) = domain.and_then(|record| record.alias_of) {
            let alias = address.domain;
            let refusal = DomainAliasRefusal::IsAlias { alias, primary };
            return Err(AdminError::Refused(refusal.to_string()));
        }
        if let Some(name) = &account.backend
            && self.directory.backend(name).await?.is_none()
        {
            return Err(MetaRefusal::NoSuchBackend(name.clone()).into());
        }
        let credential = match &account.password {
            Some(password) => Some(self.imported_credential(None, password).await?),
            None => None,
        };
        let new = NewAccount {
            address: address.clone(),
            credential,
            quota_storage_bytes: limit(account.quota_bytes, None),
            quota_messages: limit(account.quota_messages, None),
        };
        let mut commands = vec![match account.backend.clone() {
            Some(backend) => MetaCommand::AddAccountWithHome {
                account: new,
                home: AccountHome::Backend(ExternalHome {
                    backend,
                    login: account.backend_login.clone(),
                }),
            },
            None => MetaCommand::AddAccount(new),
        }];
        if account.disabled {
            let enabled = false;
            commands.push(MetaCommand::SetEnabled { address, enabled });
        }
        let mut outcome = ImportOutcome::new(ImportResult::Added);
        let name = account.address.to_string();
        if account.backend.is_none()
            && let LoginTarget::Backend { backend, .. } = self.directory.login_target(&name).await?
        {
            outcome.notes.push(format!(
                "is hosted in this cluster, and no longer sees any mail at back end {backend}"
            ));
        }
        Ok(ImportPlan { commands, outcome })
    }

    async fn plan_update(
        &self,
        by: Operator<'_>,
        account: &ImportedAccount,
        record: &AccountRecord,
    ) -> Result<ImportPlan, AdminError> {
        let mut plan = ImportPlan {
            commands: Vec::new(),
            outcome: ImportOutcome::new(ImportResult::Unchanged),
        };
        // The site takes over a domain's disable, which that domain could otherwise end.
        let disablement = self.disablement(record).await?;
        let takes_over =
            by.scope.is_site() && disablement.is_some_and(|of| of.by == DisabledBy::Domain);
        if account.disabled && (record.enabled || takes_over) {
            let (address, enabled) = (record.address.clone(), false);
            plan.change("logins disabled", MetaCommand::SetEnabled { address, enabled });
        } else if !account.disabled && !record.enabled {
            plan.note("stays disabled");
        }
        let mut storage_bytes = limit(account.quota_bytes, record.quota_storage_bytes);
        if storage_bytes != record.quota_storage_bytes
            && let Some(link) = self.ldap_link(PolicySubject::Account(record.id)).await?
            && link.has_quota
        {
            storage_bytes = record.quota_storage_bytes;
            plan.note("keeps its storage quota from LDAP");
        }
        let messages = limit(account.quota_messages, record.quota_messages);
        if (storage_bytes, messages) != (record.quota_storage_bytes, record.quota_messages) {
            let bytes = (storage_bytes != record.quota_storage_bytes).then_some(storage_bytes);
            let messages = (messages != record.quota_messages).then_some(messages);
            let address = record.address.clone();
            let command = MetaCommand::ChangeQuota { address, storage_bytes: bytes, messages };
            plan.change("quota changed", command);
        }
        if Box::pin(self.plan_adoption(account, record, &mut plan)).await? {
            return Ok(plan);
        }
        if let Some(password) = &account.password {
            self.plan_password(record, password, &mut plan).await?;
        }
        let backend = record.home.external().map(|home| &home.backend);
        if account.backend.is_some() && account.backend.as_ref() != backend {
            plan.note(match backend {
                Some(_) => "keeps its current back end",
                None => "stays in this cluster: unless it has been migrated, run `mailrook backend assign`",
            });
        }
        Ok(plan)
    }

    /// Assigns an unused account to the row's back end, with the password that its clients use there.
    /// Returns false if the account has ever been assigned, has mail, or has been logged in to.
    async fn plan_adoption(
        &self,
        account: &ImportedAccount,
        record: &AccountRecord,
        plan: &mut ImportPlan,
    ) -> Result<bool, AdminError> {
        let Some(backend) = account.backend.clone().filter(|_| record.home_epoch == 0) else {
            return Ok(false);
        };
        let messages = self.mailstore.quota(record.id).await?.map_or(0, |usage| usage.messages);
        // A POP3 user's account is usually empty, and nobody logs in to a shared one.
        if messages > 0 || !account_logins(&*self.tables, record.id).await?.last.is_empty() {
            return Ok(false);
        }
        if self.directory.backend(&backend).await?.is_none() {
            return Err(MetaRefusal::NoSuchBackend(backend).into());
        }
        let note = format!("assigned to back end {backend}");
        let home =
            AccountHome::Backend(ExternalHome { backend, login: account.backend_login.clone() });
        plan.change(&note, MetaCommand::SetHome { account: record.id, epoch_before: 0, home });
        if let Some(password) = &account.password
            && record.ldap_id().is_none()
        {
            let credential = self.imported_credential(Some(record), password).await?;
            let address = record.address.clone();
            plan.change("password changed", MetaCommand::PutCredential { address, credential });
        }
        Ok(true)
    }

    async fn plan_password(
        &self,
        record: &AccountRecord,
        password: &ImportedSecret,
        plan: &mut ImportPlan,
    ) -> Result<(), AdminError> {
        if record.ldap_id().is_some() {
            plan.note("keeps its LDAP password");
            return Ok(());
        }
        let foreign = (record.credentials.iter()).find(|known| known.foreign().is_some());
        if foreign.is_none() && !record.credentials.is_empty() {
            plan.note("keeps its current password");
            return Ok(());
        }
        let credential = self.imported_credential(Some(record), password).await?;
        let command = match foreign {
            Some(known) if known.verifier == credential.verifier => return Ok(()),
            Some(known) => MetaCommand::ReplaceVerifier {
                account: record.id,
                name: known.name.clone(),
                before: known.verifier.clone(),
                verifier: credential.verifier,
            },
            None => MetaCommand::PutCredential { address: record.address.clone(), credential },
        };
        plan.change("password changed", command);
        Ok(())
    }

    async fn imported_credential(
        &self,
        record: Option<&AccountRecord>,
        password: &ImportedSecret,
    ) -> Result<Credential, AdminError> {
        Ok(match password {
            ImportedSecret::Hash(hash) => import_hash(FIRST_PASSWORD, hash.reveal())?,
            ImportedSecret::Plaintext(text) => {
                import_password(&self.hashing, record, FIRST_PASSWORD, text.reveal()).await?
            }
        })
    }
}

impl ImportPlan {
    fn change(&mut self, note: &str, command: MetaCommand) {
        self.commands.push(command);
        self.outcome.result = ImportResult::Updated;
        self.note(note);
    }

    fn note(&mut self, note: &str) {
        self.outcome.notes.push(note.to_owned());
    }
}

/// Refuses a request with too many accounts.
pub(crate) fn check_import_size(accounts: &[ImportedAccount]) -> Result<(), AdminError> {
    if accounts.len() > IMPORTED_ACCOUNTS_MAX {
        let text = format!("a request can import at most {IMPORTED_ACCOUNTS_MAX} accounts");
        return Err(AdminError::Invalid(text));
    }
    Ok(())
}

/// Describes the account's imported password, if no login has converted it yet.
pub(super) fn foreign_password(record: &AccountRecord) -> Option<String> {
    Some(match record.credentials.iter().find_map(Credential::foreign)? {
        ForeignPassword::AtBackend(home) => format!("at back end {}", home.backend),
        ForeignPassword::Ldap(_) => return None,
        ForeignPassword::Hash(hash) => {
            let hash = mailrook_foreign_hashes::ForeignHash::parse(&hash);
            format!("{} hash", hash.map_or("unreadable", |hash| hash.scheme()))
        }
    })
}

/// Merges an imported quota limit, where 0 means unlimited, with the account's current limit.
pub(crate) fn limit(imported: Option<u64>, present: Option<u64>) -> Option<u64> {
    match imported {
        Some(0) => Some(mailrook_admin_api::QUOTA_UNLIMITED),
        imported => imported.or(present),
    }
}
