//! `migration-check`: finds what a cutover would change for an account's user.

use futures::future::join_all;
use mailrook_admin_api::{MigrationAccount, MigrationCheck};
use mailrook_migrate_sync::{NameSurvey, SyncError};
use mailrook_store_api::meta::{BackendSecret, MetaRefusal};
use mailrook_types::Address;
use tokio::time::timeout;

use crate::{MigrationService, commands::PREVIEW_TIMEOUT, engine::Source};

impl MigrationService {
    /// Checks the accounts, except those that this cluster hosts.
    pub(crate) async fn check_accounts(
        &self,
        accounts: &[MigrationAccount],
    ) -> Vec<MigrationCheck> {
        let mut checks = Vec::with_capacity(accounts.len());
        for account in accounts {
            checks.push(self.check_account(account));
        }
        join_all(checks).await.into_iter().flatten().collect()
    }

    async fn check_account(&self, wanted: &MigrationAccount) -> Option<MigrationCheck> {
        let (survey, error) = match timeout(PREVIEW_TIMEOUT, self.survey_names(wanted)).await {
            Ok(Ok(survey)) => (survey?, None),
            Ok(Err(error)) => (NameSurvey::default(), Some(error.to_string())),
            Err(_elapsed) => {
                let seconds = PREVIEW_TIMEOUT.as_secs();
                let error = format!("the back end took more than {seconds} seconds");
                (NameSurvey::default(), Some(error))
            }
        };
        Some(MigrationCheck {
            user: wanted.user.to_lowercase(),
            error,
            differences: survey.findings.iter().map(ToString::to_string).collect(),
            colleagues: survey.colleagues.iter().map(Address::to_lowercase).collect(),
            public_folders: survey.public_folders,
            owns_public_folders: survey.owns_public_folders,
        })
    }

    async fn survey_names(
        &self,
        wanted: &MigrationAccount,
    ) -> Result<Option<NameSurvey>, SyncError> {
        let Some(account) = self.directory.account_by_address(&wanted.user).await? else {
            let refusal = MetaRefusal::NoSuchAccount(wanted.user.clone());
            return Err(SyncError::Refused(refusal.to_string()));
        };
        let Some(mut home) = account.home.external().cloned() else {
            return Ok(None);
        };
        if wanted.login.is_some() {
            home.login.clone_from(&wanted.login);
        }
        let password = match &wanted.password {
            Some(password) => Some(BackendSecret::new(password.reveal())),
            None => (self.table.get(account.id).await?).and_then(|record| record.password),
        };
        let mut source = Source::find(&*self.directory, &home, &account.address, password).await?;
        source.exceptions = self.table.exceptions(account.id).await?;
        self.engine.survey_names(account.id, &source).await.map(Some)
    }
}
