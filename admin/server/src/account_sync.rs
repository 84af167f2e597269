//! Handlers for the LDAP sync, and checks of manual changes that the next sync would undo.

use mailrook_account_sync::{Link, Selection, service::fetch_last_result, unlink};
use mailrook_admin_api::{
    AccountSyncReply, AccountSyncRequest, AdminReply, AdminRequest, FIRST_PASSWORD,
    LifecycleRequest, RESTORE_STAGING_PREFIX, RuleRequest,
};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{AccountRecord, MetaCommand, PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::Address;

use super::request_handler::{AdminError, AdminResult, RequestHandler};

impl RequestHandler {
    pub(super) async fn handle_account_sync(&self, request: AccountSyncRequest) -> AdminResult {
        let service = || {
            let text = "this node has no [ldap] section: add it and reload, or run the \
                        command on a node that has one";
            let service = self.host.account_sync();
            service.ok_or_else(|| AdminError::Refused(text.to_owned()))
        };
        let (directory, tables) = (&*self.directory, &*self.tables);
        let reply = match request {
            AccountSyncRequest::Start(options) => service()?.start(options).await?,
            AccountSyncRequest::Poll { id } => service()?.poll(id).await?,
            AccountSyncRequest::Status => {
                AccountSyncReply::Status(fetch_last_result(tables).await?)
            }
            AccountSyncRequest::Explain { login, password } => {
                let password = password.as_ref().map(|password| password.reveal());
                AccountSyncReply::Explanation(service()?.explain(&login, password).await)
            }
            AccountSyncRequest::Unlink { select, dry_run } => {
                let report = unlink(directory, tables, &Selection::from(select), dry_run).await;
                AccountSyncReply::Unlinked(report.into())
            }
        };
        let account_sync_reply = Box::new(reply);
        Ok(AdminReply::AccountSync { account_sync_reply })
    }

    /// Refuses a change that the next sync would undo, or that would break the link to an LDAP
    /// entry.
    pub(super) async fn check_not_synced(&self, request: &AdminRequest) -> Result<(), AdminError> {
        let (address, is_managed, remedy) = match request {
            AdminRequest::Lifecycle(LifecycleRequest::AccountRename { from, .. }) => {
                let is_synced = self.synced_account(from).await?.is_some();
                (from, is_synced, "change its address in LDAP")
            }
            AdminRequest::PasswordRemove { address, name } if name == FIRST_PASSWORD => {
                let synced = self.synced_account(address).await?;
                let has_password = synced.is_some_and(|(record, _)| record.ldap_id().is_some());
                let remedy = "stop its logins with `mailrook account disable`";
                (address, has_password, remedy)
            }
            AdminRequest::AccountEnable { address, enabled: true } => {
                let link = self.synced_account(address).await?.and_then(|of| of.1);
                let remedy = "its entry is disabled or deleted, so enable it in LDAP";
                (address, link.is_some_and(|link| link.disabled), remedy)
            }
            AdminRequest::AccountQuota { address, quota_bytes: Some(quota_bytes), .. } => {
                let differs = |(record, link): (Box<AccountRecord>, Option<Link>)| {
                    link.is_some_and(|link| link.has_quota)
                        && record.quota_storage_bytes != *quota_bytes
                };
                let differs = self.synced_account(address).await?.is_some_and(differs);
                (address, differs, "change its storage quota in LDAP")
            }
            AdminRequest::AliasRemove { address, .. } => {
                let link = self.ldap_link(PolicySubject::Alias(address.clone()));
                (address, link.await?.is_some(), "change it in LDAP")
            }
            AdminRequest::Rule(RuleRequest::AliasSenders { alias, senders })
                if !senders.is_empty() =>
            {
                let owner = PolicySubject::Alias(self.directory.canonical_address(alias).await?);
                let is_managed = (self.ldap_link(owner).await?).is_some_and(|of| of.has_senders);
                (alias, is_managed, "change its senders in LDAP")
            }
            _ => return Ok(()),
        };
        match is_managed {
            false => Ok(()),
            true => Err(AdminError::Refused(format!(
                "{address} is synced from LDAP: {remedy}, or make it local with `mailrook account \
                 unlink`"
            ))),
        }
    }

    /// Adds targets to an alias. A synced alias accepts them with a warning.
    pub(super) async fn add_alias(&self, address: Address, targets: Vec<Address>) -> AdminResult {
        let link = self.ldap_link(PolicySubject::Alias(address.clone())).await?;
        let note = format!(
            "{address} is synced from LDAP, so the next sync removes the targets that are not \
             listed there: add them in LDAP"
        );
        let reply = self.change(MetaCommand::AddAlias { address, targets });
        let reply = reply.await?;
        Ok(link.map_or(reply, |_| AdminReply::Noted { done: true, note }))
    }

    /// Reads the link of an account or an alias to its LDAP entry.
    pub(super) async fn ldap_link(&self, owner: PolicySubject) -> Result<Option<Link>, AdminError> {
        // The version is a local read, and absent on a site without links.
        let kind = PolicyKind::LDAP_LINK;
        let version = self.directory.setting(&kind.version_setting()).await?;
        if version.is_none() {
            return Ok(None);
        }
        let stored = policies::get::<Link>(&*self.directory, PolicyKey::of(kind, owner));
        Ok(stored.await?.map(|stored| stored.value))
    }

    /// Looks up an account that the sync manages. An account that is still being restored is not
    /// managed.
    pub(super) async fn synced_account(
        &self,
        address: &Address,
    ) -> Result<Option<(Box<AccountRecord>, Option<Link>)>, AdminError> {
        let is_staged = address.local.as_str().starts_with(RESTORE_STAGING_PREFIX);
        let Some(record) = self.directory.account_by_address(address).await? else {
            return Ok(None);
        };
        let link = self.ldap_link(PolicySubject::Account(record.id)).await?;
        let is_synced = link.is_some() || !is_staged && record.ldap_id().is_some();
        Ok(is_synced.then_some((record, link)))
    }
}
