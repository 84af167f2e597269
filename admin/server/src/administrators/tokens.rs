//! API tokens. A token has 256 random bits, so a fast hash protects it in the store.
//!
//! A token that has an owner is limited to the owner's current role whenever it is used or listed.
//! It is deleted when the owner loses the role or is locked out.

use std::time::Duration;

use mailrook_admin_api::{
    ADMIN_TOKEN_PREFIX, AdminTokenInfo, AdministratorReply, RoleGrant, Secret,
};
use mailrook_directory::domain_controls::is_suspended;
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    grants::{self, Holder, StoredGrant},
    role_of,
};
use crate::{AdminError, RequestHandler};

/// Maximum length of a token's name.
const NAME_BYTES_MAX: usize = 64;
/// Maximum lifetime of a token that expires: ten years.
const LIFETIME_SECONDS_MAX: u64 = 3653 * 86_400;

/// Stored form of a token. Its name is in the record's key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Token {
    pub(crate) digest: String,
    created: Timestamp,
    pub(crate) expires: Option<Timestamp>,
    /// Administrator who created the token, directly or with another token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<AccountId>,
}

impl Holder for Token {
    const KIND: PolicyKind = PolicyKind::ADMIN_TOKEN;
}

impl Token {
    pub(crate) fn digest_of(text: &str) -> String {
        blake3::hash(text.as_bytes()).to_string()
    }

    /// Describes the token, with the access that its owner's account and role allow it now.
    pub(crate) async fn info(
        &self,
        directory: &dyn AccountDirectory,
        name: String,
        grant: RoleGrant,
    ) -> Result<AdminTokenInfo, StoreError> {
        let mut info = AdminTokenInfo {
            name,
            grant: grant.clone(),
            original_grant: None,
            created: self.created.rfc3339(),
            expires: self.expires.map(Timestamp::rfc3339),
            expired: self.expires.is_some_and(|end| end <= Timestamp::now()),
            owner: None,
            suspended: false,
            owner_has_no_role: false,
        };
        let Some(owner) = self.owner else {
            return Ok(info);
        };
        match role_of(directory, owner).await? {
            Some(role) => info.grant = grant.intersection(&role.grant),
            None => info.owner_has_no_role = true,
        }
        info.original_grant = (info.grant != grant).then_some(grant);
        let record = directory.account_by_id(owner).await?;
        info.suspended = info.owner_has_no_role || record.as_ref().is_none_or(|of| !of.enabled);
        if let Some(record) = &record {
            info.suspended |= is_suspended(directory, &record.address.domain).await?;
        }
        info.owner = record.map(|of| of.address);
        Ok(info)
    }
}

impl RequestHandler {
    pub(super) async fn add_token(
        &self,
        creator: Option<AccountId>,
        name: String,
        grant: RoleGrant,
        lifetime_seconds: Option<u64>,
    ) -> Result<AdministratorReply, AdminError> {
        check_name(&name)?;
        let lifetime = lifetime_seconds.map(checked_lifetime).transpose()?;
        let grant = self.checked_grant(grant).await?;
        if self.find_token(&name).await?.is_some() {
            return Err(AdminError::Refused(format!(
                "the token {name} exists: choose another name, or remove it first"
            )));
        }
        let text = format!("{ADMIN_TOKEN_PREFIX}{}", hex::encode(grants::random::<32>()?));
        let created = Timestamp::now();
        let token = Token {
            digest: Token::digest_of(&text),
            created,
            expires: lifetime.map(|lifetime| created.saturating_add(lifetime)),
            owner: creator,
        };
        let key =
            PolicyKey { name: name.clone(), ..PolicyKey::of(Token::KIND, PolicySubject::Site) };
        // First, because no failure may come between storing the token and returning it.
        let info = token.info(&*self.directory, name, grant).await?;
        // The request may have been authenticated before a lockout or the loss of the role.
        if info.suspended {
            return Err(AdminError::Forbidden(
                "creating a token requires an enabled account with the site role".to_owned(),
            ));
        }
        grants::put(&*self.directory, key, None, &info.grant, token).await?;
        Ok(AdministratorReply {
            changed: true,
            tokens: vec![info],
            token: Some(Secret::new(text)),
            ..AdministratorReply::default()
        })
    }

    /// Lists all tokens, or those of one owner.
    pub(super) async fn list_tokens(
        &self,
        owner: Option<AccountId>,
    ) -> Result<AdministratorReply, AdminError> {
        let (directory, mut tokens) = (&*self.directory, Vec::new());
        for token in self.stored_tokens(owner).await? {
            let info = token.holder.info(directory, token.key.name, token.grant);
            tokens.push(info.await?);
        }
        Ok(AdministratorReply { tokens, ..AdministratorReply::default() })
    }

    pub(super) async fn remove_token(
        &self,
        name: String,
    ) -> Result<AdministratorReply, AdminError> {
        let Some(token) = self.find_token(&name).await? else {
            return Err(AdminError::Refused(
                "there is no token with this name; `mailrook admin token list` shows the names"
                    .to_owned(),
            ));
        };
        grants::delete(&*self.directory, &token).await?;
        Ok(AdministratorReply {
            changed: true,
            tokens: vec![token.holder.info(&*self.directory, name, token.grant).await?],
            ..AdministratorReply::default()
        })
    }

    /// Deletes the tokens that an account owns, and returns their names.
    pub(crate) async fn revoke_tokens(
        &self,
        owner: AccountId,
        dry_run: bool,
    ) -> Result<Vec<String>, AdminError> {
        let mut names = Vec::new();
        for token in self.stored_tokens(Some(owner)).await? {
            if !dry_run {
                grants::delete(&*self.directory, &token).await?;
            }
            names.push(token.key.name);
        }
        Ok(names)
    }

    async fn stored_tokens(
        &self,
        owner: Option<AccountId>,
    ) -> Result<Vec<StoredGrant<Token>>, StoreError> {
        let mut tokens = grants::list::<Token>(&*self.directory, None).await?;
        tokens.retain(|token| owner.is_none() || token.holder.owner == owner);
        Ok(tokens)
    }

    async fn find_token(&self, name: &str) -> Result<Option<StoredGrant<Token>>, AdminError> {
        let all = self.stored_tokens(None).await?;
        Ok(all.into_iter().find(|token| token.key.name == name))
    }
}

fn check_name(name: &str) -> Result<(), AdminError> {
    if name.contains(ADMIN_TOKEN_PREFIX) {
        return Err(AdminError::Invalid(format!(
            "{ADMIN_TOKEN_PREFIX} is the prefix of token secrets: choose a name without it"
        )));
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(AdminError::Invalid(format!(
        "a token's name must have 1 to {NAME_BYTES_MAX} ASCII letters, digits and \"._-\", such \
         as \"billing\""
    )))
}

fn checked_lifetime(seconds: u64) -> Result<Duration, AdminError> {
    match seconds {
        1..=LIFETIME_SECONDS_MAX => Ok(Duration::from_secs(seconds)),
        _ => Err(AdminError::Invalid(
            "a token's lifetime must be between one second and ten years; omit it for no expiry"
                .to_owned(),
        )),
    }
}
