//! Verification of API tokens and console cookies.
//!
//! Every request is verified against the store. The last result is kept only so that monitoring
//! continues while the store has no quorum.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mailrook_admin_api::{RoleGrant, Secret};
use mailrook_auth::{BrowserLogins, SingleSignOn};
use mailrook_shared_state::policies::PolicyCache;
use mailrook_store_api::{AccountDirectory, StoreError, meta::PolicySubject};
use mailrook_types::{AccountId, Timestamp};
use tokio::time::{Instant, timeout};

use crate::{
    AdminError,
    administrators::{
        Assignment,
        grants::{GrantRecord, StoredGrant, assemble},
        tokens::Token,
    },
};

/// Timeout of a verification, long enough for a failover.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a verification that has an earlier result to fall back on; less than the console's
/// polling interval.
pub(crate) const FALLBACK_AFTER: Duration = Duration::from_secs(1);
/// Time after its last verification during which a credential stays valid for monitoring while the
/// store is unavailable.
pub(crate) const OUTAGE_GRACE: Duration = Duration::from_secs(3600);
/// Maximum number of credentials whose last verification is kept.
const RECENT_MAX: usize = 1_000;

/// Verifier of administrators' credentials on one node.
pub struct AdminAuthenticator {
    pub(crate) node: String,
    pub(crate) directory: Arc<dyn AccountDirectory>,
    pub(crate) logins: Arc<BrowserLogins>,
    pub(crate) sign_on: Option<ConsoleSignOn>,
    roles: GrantIndex<PolicySubject, Assignment>,
    tokens: GrantIndex<String, Token>,
    recent: Mutex<RecentIdentities>,
}

/// Single sign-on configuration of the admin console.
pub struct ConsoleSignOn {
    /// Single sign-on service whose redirect URI points to the console.
    pub service: SingleSignOn,
    /// Web origin (scheme, host and port) of the console's redirect URI.
    pub origin: String,
}

type GrantIndex<K, H> = PolicyCache<GrantRecord<H>, HashMap<K, StoredGrant<H>>>;

/// Result and time of the last successful verification, by the credential's fingerprint.
type RecentIdentities = HashMap<[u8; 32], (Identity, Instant)>;

/// Secret that a request presents.
pub(crate) enum Credential {
    Token(Secret),
    Cookie(Secret),
}

/// Holder of a valid credential.
#[derive(Clone)]
pub(crate) struct Identity {
    /// Address of the administrator, or name of the token.
    pub(crate) name: String,
    /// Account of the administrator, or owner of the token.
    pub(crate) account: Option<AccountId>,
    pub(crate) grant: RoleGrant,
    expires: Option<Timestamp>,
}

/// Result of a verification.
pub(crate) enum Verdict {
    Valid(Identity),
    /// The store did not answer, and the credential was valid within [`OUTAGE_GRACE`].
    RecentlyValid(Identity),
    Invalid,
}

impl AdminAuthenticator {
    /// Creates the verifier of the node with this name.
    pub fn new(
        node: String,
        directory: Arc<dyn AccountDirectory>,
        logins: Arc<BrowserLogins>,
        sign_on: Option<ConsoleSignOn>,
    ) -> AdminAuthenticator {
        AdminAuthenticator {
            node,
            directory,
            logins,
            sign_on,
            roles: PolicyCache::new(|records| {
                let roles = assemble(records).into_iter();
                roles.map(|role| (role.key.owner.clone(), role)).collect()
            }),
            tokens: PolicyCache::new(|records| {
                let tokens = assemble::<Token>(records).into_iter();
                tokens.map(|token| (token.holder.digest.clone(), token)).collect()
            }),
            recent: Mutex::default(),
        }
    }

    /// Verifies a credential against the store; `None` if it is not valid.
    pub(crate) async fn verify(
        &self,
        credential: &Credential,
    ) -> Result<Option<Identity>, AdminError> {
        // The store's error names nodes and shards, and the client is not authenticated yet.
        let Ok(Ok(identity)) = timeout(VERIFY_TIMEOUT, self.look_up(credential)).await else {
            return Err(cannot_verify());
        };
        let identity = identity.filter(Identity::is_unexpired);
        match &identity {
            Some(identity) => self.remember(credential, identity),
            None => self.forget(credential),
        }
        Ok(identity)
    }

    /// Like [`AdminAuthenticator::verify`], but falls back on a recent result.
    pub(crate) async fn verify_or_recall(
        &self,
        credential: &Credential,
    ) -> Result<Verdict, AdminError> {
        let wait = self.recall(credential).map_or(VERIFY_TIMEOUT, |_| FALLBACK_AFTER);
        match timeout(wait, self.verify(credential)).await {
            Ok(Ok(identity)) => Ok(identity.map_or(Verdict::Invalid, Verdict::Valid)),
            _ => self.recall(credential).map(Verdict::RecentlyValid).ok_or_else(cannot_verify),
        }
    }

    /// Discards the cached verification result for a credential.
    pub(crate) fn forget(&self, credential: &Credential) {
        self.recent().remove(&credential.fingerprint());
    }

    /// Returns the id and the grant of an account's role assignment.
    pub(crate) async fn role(
        &self,
        account: AccountId,
    ) -> Result<Option<(u64, RoleGrant)>, StoreError> {
        let roles = self.roles.get(&*self.directory).await?;
        let role = roles.get(&PolicySubject::Account(account));
        Ok(role.map(|role| (role.holder.id, role.grant.clone())))
    }

    /// True if the site is known to have an administrator.
    pub(crate) async fn has_administrators(&self) -> bool {
        let roles = self.roles.get(&*self.directory).await;
        roles.is_ok_and(|roles| !roles.is_empty())
    }

    async fn look_up(&self, credential: &Credential) -> Result<Option<Identity>, StoreError> {
        match credential {
            Credential::Token(text) => {
                let tokens = self.tokens.get(&*self.directory).await?;
                let Some(token) = tokens.get(&Token::digest_of(text.reveal())) else {
                    return Ok(None);
                };
                let (name, grant) = (token.key.name.clone(), token.grant.clone());
                let info = token.holder.info(&*self.directory, name, grant).await?;
                Ok((!info.suspended).then_some(Identity {
                    name: info.name,
                    account: token.holder.owner,
                    grant: info.grant,
                    expires: token.holder.expires,
                }))
            }
            Credential::Cookie(cookie) => {
                let Some(user) = self.logins.console_user(cookie.reveal()).await? else {
                    return Ok(None);
                };
                let role = self.role(user.account).await?;
                let role = role.filter(|(id, _)| *id == user.assignment);
                Ok(role.map(|(_, grant)| Identity {
                    name: user.address.to_string(),
                    account: Some(user.account),
                    grant,
                    expires: Some(user.ends_at),
                }))
            }
        }
    }

    fn remember(&self, credential: &Credential, identity: &Identity) {
        let mut recent = self.recent();
        recent.insert(credential.fingerprint(), (identity.clone(), Instant::now()));
        if recent.len() > RECENT_MAX
            && let Some((&oldest, _)) = recent.iter().min_by_key(|(_, (_, at))| *at)
        {
            recent.remove(&oldest);
        }
    }

    fn recall(&self, credential: &Credential) -> Option<Identity> {
        let recent = self.recent();
        let (identity, at) = recent.get(&credential.fingerprint())?;
        (at.elapsed() < OUTAGE_GRACE && identity.is_unexpired()).then(|| identity.clone())
    }

    fn recent(&self) -> MutexGuard<'_, RecentIdentities> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Credential {
    fn fingerprint(&self) -> [u8; 32] {
        let (context, secret) = match self {
            Credential::Token(secret) => ("mailrook admin token", secret),
            Credential::Cookie(secret) => ("mailrook console cookie", secret),
        };
        blake3::derive_key(context, secret.reveal().as_bytes())
    }
}

impl Identity {
    fn is_unexpired(&self) -> bool {
        self.expires.is_none_or(|end| Timestamp::now() < end)
    }
}

pub(crate) fn cannot_verify() -> AdminError {
    AdminError::Unavailable(
        "the credentials cannot be verified while the store is unavailable: try again, or run \
         `mailrook status` on a node"
            .to_owned(),
    )
}
