//! Administrators: accounts that hold a role.

mod earlier_passwords;
pub(crate) mod grants;
pub(crate) mod lesser_passwords;
pub(crate) mod tokens;

use mailrook_admin_api::{
    AdminReply, AdministratorInfo, AdministratorReply, AdministratorRequest, NewSecondFactor,
    RoleGrant, Secret,
};
use mailrook_auth::{has_second_factor, issue_second_factor};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{AccountRecord, PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{AccountId, Address, Domain};
use serde::{Deserialize, Serialize};

use self::{
    earlier_passwords::PasswordSetters,
    grants::{GRANT_DOMAINS_MAX, Holder, StoredGrant},
};
use crate::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Assignment of a role to an account.
#[derive(Serialize, Deserialize)]
pub(crate) struct Assignment {
    /// Random id that console sessions record, so that a later assignment does not revive them. The
    /// id stays the same when the grant changes.
    pub(crate) id: u64,
}

impl Holder for Assignment {
    const KIND: PolicyKind = PolicyKind::ADMIN_ROLE;
}

/// Returns the grant of the account with this address, in its own domain or an alias domain.
pub(crate) async fn grant_of(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<Option<RoleGrant>, StoreError> {
    let address = directory.canonical_address(address).await?;
    let Some(record) = directory.account_by_address(&address).await? else {
        return Ok(None);
    };
    Ok(role_of(directory, record.id).await?.map(|role| role.grant))
}

/// Lists the accounts that have a role, with their grants.
pub(crate) async fn administrator_grants(
    directory: &dyn AccountDirectory,
) -> Result<Vec<(AccountId, RoleGrant)>, StoreError> {
    let roles = grants::list::<Assignment>(directory, None).await?;
    let by_account = |role: StoredGrant<Assignment>| match role.key.owner {
        PolicySubject::Account(id) => Some((id, role.grant)),
        _ => None,
    };
    Ok(roles.into_iter().filter_map(by_account).collect())
}

/// Explains how an administrator gets a second factor.
pub(crate) fn missing_second_factor(address: &Address) -> String {
    format!(
        "{address} needs a second factor to sign in with a password: have a site administrator \
         run `mailrook admin second-factor {address}`"
    )
}

impl RequestHandler {
    pub(super) async fn handle_administrator(
        &self,
        by: Operator<'_>,
        request: AdministratorRequest,
    ) -> AdminResult {
        let reply = match request {
            AdministratorRequest::List => self.list_administrators().await,
            AdministratorRequest::Set { address, grant } => self.set_role(&address, grant).await,
            AdministratorRequest::Remove { address } => self.remove_administrator(&address).await,
            AdministratorRequest::SecondFactor { address } => {
                self.add_second_factor(&address).await
            }
            AdministratorRequest::Postmaster { domain } => self.site_postmaster(domain).await,
            AdministratorRequest::TokenAdd { name, grant, lifetime_seconds } => {
                self.add_token(by.account, name, grant, lifetime_seconds).await
            }
            AdministratorRequest::TokenList => self.list_tokens(None).await,
            AdministratorRequest::TokenRemove { name } => self.remove_token(name).await,
        };
        Ok(AdminReply::Administrator { administrator_reply: Box::new(reply?) })
    }

    /// Removes an account's role, if it has one, and returns it.
    pub(super) async fn revoke_role(
        &self,
        account: AccountId,
        dry_run: bool,
    ) -> Result<Option<RoleGrant>, AdminError> {
        let role = role_of(&*self.directory, account).await?;
        if let Some(role) = role.as_ref().filter(|_| !dry_run) {
            grants::delete(&*self.directory, role).await?;
        }
        Ok(role.map(|role| role.grant))
    }

    /// Returns the keys of the grants that would gain the accounts of `from` if it were renamed `to`.
    pub(super) async fn grants_widened_by_rename(
        &self,
        from: &Domain,
        to: &Domain,
    ) -> Result<Vec<PolicyKey>, StoreError> {
        let roles = grants::list::<Assignment>(&*self.directory, None).await?;
        let tokens = grants::list::<tokens::Token>(&*self.directory, None).await?;
        let roles = roles.into_iter().map(|role| (role.key, role.grant));
        let all = roles.chain(tokens.into_iter().map(|token| (token.key, token.grant)));
        let widened = all.filter(|(_, grant)| grant.covers(to) && !grant.covers(from));
        Ok(widened.map(|(key, _)| grants::domain_key(&key, to)).collect())
    }

    async fn list_administrators(&self) -> Result<AdministratorReply, AdminError> {
        let setters = PasswordSetters::read(&*self.directory).await?;
        let mut administrators = Vec::new();
        for role in grants::list::<Assignment>(&*self.directory, None).await? {
            if let PolicySubject::Account(id) = role.key.owner
                && let Some(record) = self.directory.account_by_id(id).await?
            {
                let password_warning = setters.warning(&record, &role.grant, role.modified);
                let info = self.administrator_info(&record, role.grant).await?;
                administrators.push(AdministratorInfo { password_warning, ..info });
            }
        }
        administrators.sort_by_cached_key(|info| info.address.to_string());
        Ok(AdministratorReply { administrators, ..AdministratorReply::default() })
    }

    async fn set_role(
        &self,
        address: &Address,
        grant: RoleGrant,
    ) -> Result<AdministratorReply, AdminError> {
        let grant = self.checked_grant(grant).await?;
        let record = self.known_account(address).await?;
        let old = role_of(&*self.directory, record.id).await?;
        let changed = old.as_ref().is_none_or(|old| old.grant != grant);
        if old.as_ref().is_none_or(|old| grant.intersection(&old.grant) != grant) {
            lesser_passwords::check_promotion(&*self.directory, &record, &grant).await?;
        }
        // A new role must not revive tokens that outlasted an earlier one.
        let revoked_tokens = match old {
            None => self.revoke_tokens(record.id, false).await?,
            Some(_) => Vec::new(),
        };
        if changed {
            let id = match &old {
                Some(old) => old.holder.id,
                None => u64::from_le_bytes(grants::random()?),
            };
            let key = PolicyKey::of(Assignment::KIND, PolicySubject::Account(record.id));
            grants::put(&*self.directory, key, old.as_ref(), &grant, Assignment { id }).await?;
        }
        let mut info = self.administrator_info(&record, grant).await?;
        if let Some(role) = role_of(&*self.directory, record.id).await? {
            let setters = PasswordSetters::read(&*self.directory).await?;
            info.password_warning = setters.warning(&record, &role.grant, role.modified);
        }
        Ok(AdministratorReply {
            tokens: self.list_tokens(Some(record.id)).await?.tokens,
            revoked_tokens,
            ..reply_about(info, changed)
        })
    }

    async fn remove_administrator(
        &self,
        address: &Address,
    ) -> Result<AdministratorReply, AdminError> {
        let record = self.known_account(address).await?;
        let grant = self.revoke_role(record.id, false).await?;
        let grant = grant.ok_or_else(|| not_an_administrator(address))?;
        let revoked_tokens = self.revoke_tokens(record.id, false).await.map_err(|error| {
            AdminError::Unavailable(format!(
                "{address} has lost its role, but not all of its API tokens were deleted; see \
                 `mailrook admin token list`: {error}"
            ))
        })?;
        let mut info = self.administrator_info(&record, grant).await?;
        info.sign_in_problem = None;
        Ok(AdministratorReply { revoked_tokens, ..reply_about(info, true) })
    }

    async fn add_second_factor(&self, address: &Address) -> Result<AdministratorReply, AdminError> {
        let record = self.known_account(address).await?;
        let grant = grant_of(&*self.directory, address).await?;
        let grant = grant.ok_or_else(|| not_an_administrator(address))?;
        if has_second_factor(&*self.directory, record.id).await? {
            return Err(AdminError::Refused(format!(
                "{address} already has a second factor: turn it off first"
            )));
        }
        // Open sessions have not presented this factor. They end first, because no failure may
        // come between storing the key and returning it.
        self.revoke_sessions(record.id).await?;
        let (key, codes) = issue_second_factor(&*self.directory, &record.address).await?;
        Ok(AdministratorReply {
            second_factor: Some(NewSecondFactor {
                key: Secret::new(key.text),
                uri: Secret::new(key.uri),
                recovery_codes: codes.into_iter().map(Secret::new).collect(),
            }),
            ..reply_about(describe(&record, grant, true), true)
        })
    }

    /// Validates a new grant, and sorts its domains.
    async fn checked_grant(&self, mut grant: RoleGrant) -> Result<RoleGrant, AdminError> {
        grant.validate().map_err(|error| AdminError::Invalid(error.to_string()))?;
        let Some(domains) = &mut grant.domains else {
            return Ok(grant);
        };
        domains.sort();
        domains.dedup();
        if domains.len() > GRANT_DOMAINS_MAX {
            return Err(AdminError::Invalid(format!(
                "a grant has at most {GRANT_DOMAINS_MAX} domains"
            )));
        }
        for domain in domains.iter() {
            let primary = self.directory.canonical_domain(domain).await?;
            if primary != *domain {
                return Err(AdminError::Refused(format!(
                    "{domain} is an alias domain: grant the role for {primary}"
                )));
            }
        }
        Ok(grant)
    }

    async fn administrator_info(
        &self,
        record: &AccountRecord,
        grant: RoleGrant,
    ) -> Result<AdministratorInfo, StoreError> {
        let has_factor = has_second_factor(&*self.directory, record.id).await?;
        Ok(describe(record, grant, has_factor))
    }
}

async fn role_of(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<Option<StoredGrant<Assignment>>, StoreError> {
    let owner = PolicySubject::Account(account);
    Ok(grants::list(directory, Some(owner)).await?.pop())
}

fn describe(
    record: &AccountRecord,
    grant: RoleGrant,
    has_second_factor: bool,
) -> AdministratorInfo {
    let address = record.address.clone();
    let sign_in_problem = if !record.enabled && record.ldap_id().is_some() {
        Some(format!(
            "{address} is disabled: if its entry is disabled or deleted, restore it in LDAP; \
             otherwise run `mailrook account enable {address}`"
        ))
    } else if !record.enabled {
        Some(format!("{address} is disabled: run `mailrook account enable {address}`"))
    } else if !record.home.is_here() {
        Some(format!(
            "{address} is hosted on an external back end and cannot sign in: give the role to a \
             local account"
        ))
    } else {
        (!has_second_factor).then(|| missing_second_factor(&address))
    };
    AdministratorInfo {
        address,
        grant,
        enabled: record.enabled,
        has_second_factor,
        sign_in_problem,
        password_warning: None,
    }
}

fn reply_about(administrator: AdministratorInfo, changed: bool) -> AdministratorReply {
    AdministratorReply {
        changed,
        administrators: vec![administrator],
        ..AdministratorReply::default()
    }
}

fn not_an_administrator(address: &Address) -> AdminError {
    AdminError::Refused(format!(
        "{address} is not an administrator; `mailrook admin list` shows who is"
    ))
}
