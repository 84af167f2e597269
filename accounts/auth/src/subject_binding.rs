//! Binds accounts to the identity provider's subjects. An address can pass to another person, but
//! a subject cannot (OpenID Connect Core §5.7).
//!
//! The first login by token or single sign-on writes two policy records in one command:
//!
//! | owner | name | value |
//! |---|---|---|
//! | the account | empty | its [`SubjectBinding`], which is all that later logins read |
//! | the site | hash of issuer, claim name and subject | a tombstone, which outlives the account and keeps the subject from binding again |
//!
//! ID tokens and access tokens are bound separately unless `oauth.subject_claim` is set, because
//! `sub` may differ between clients (OpenID Connect Core §8).

use std::collections::{BTreeMap, BTreeSet};

use mailrook_config::OauthConfig;
use mailrook_oauth::BindingOutcome;
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{
        MetaRefusal, POLICY_CHANGES_MAX, PolicyChange, PolicyKey, PolicyKind, PolicySelection,
        PolicySubject,
    },
};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum number of attempts to bind a subject while other logins change the same records.
const ATTEMPTS_MAX: usize = 5;

/// Subjects that may log in to one account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubjectBinding {
    /// Source of the bound subjects; `None` before the first login.
    pub provider: Option<SubjectProvider>,
    /// Subject of ID tokens, for the webmail and the console.
    pub id_token: Option<String>,
    /// Subject of access tokens, for mail clients.
    pub access_token: Option<String>,
    /// Subjects that an administrator has chosen. If there are any, only they can bind, despite
    /// their tombstones, unless another account is bound to them.
    pub admitted: Vec<String>,
}

/// Namespace within which subjects are unique.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectProvider {
    /// Issuer of the tokens.
    pub issuer: String,
    /// Name of the claim that holds the subject.
    pub claim: String,
}

/// Record of a subject that has been bound.
#[derive(Serialize, Deserialize)]
struct Tombstone {}

impl Policy for SubjectBinding {
    const KIND: PolicyKind = PolicyKind::SSO_SUBJECT;
}

impl Policy for Tombstone {
    const KIND: PolicyKind = PolicyKind::SSO_SUBJECT;
}

/// Subject of a verified token.
#[derive(Clone, Copy)]
pub(crate) enum TokenSubject<'a> {
    IdToken(&'a str),
    AccessToken(Option<&'a str>),
}

/// Reason why a verified token does not open the account that it names, for the log and
/// `account show`.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum BindingRefusal {
    #[error("account is bound to another issuer or subject claim")]
    OtherProvider,
    #[error("account is bound to a subject other than {0:?}")]
    OtherSubject(String),
    #[error(
        "account is bound to a subject other than {0:?} by another client; see oauth.subject_claim"
    )]
    OtherClient(String),
    #[error("subject {0:?} has been bound before")]
    UsedSubject(String),
    #[error("subject {0:?} is bound to another account")]
    TakenSubject(String),
    #[error("account is bound to a subject, and the token has none")]
    NoSubject,
}

/// Change that a permitted login makes to a binding.
struct NewBinding<'a> {
    binding: SubjectBinding,
    subject: &'a str,
    /// True if the subject must not have a tombstone.
    must_be_unused: bool,
    /// True if the account is not bound to the subject by the other kind of token.
    is_first: bool,
}

impl SubjectProvider {
    fn is_of(&self, oauth: &OauthConfig) -> bool {
        self.issuer == oauth.issuer.as_str() && self.claim == oauth.subject_claim_name()
    }
}

impl SubjectBinding {
    /// Returns the key of an account's record.
    pub fn key(account: AccountId) -> PolicyKey {
        PolicyKey::of(PolicyKind::SSO_SUBJECT, PolicySubject::Account(account))
    }

    /// Counts the accounts that cannot log in because they are bound to another provider.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn count_stale(
        directory: &dyn AccountDirectory,
        oauth: &OauthConfig,
    ) -> Result<usize, StoreError> {
        // A tombstone decodes as a binding without a provider.
        let all = policies::list::<SubjectBinding>(directory, None).await?;
        Ok(all.iter().filter(|of| of.value.is_stale(oauth)).count())
    }

    /// Lists the accounts that each subject opens. This reads all bindings.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn accounts_by_subject(
        directory: &dyn AccountDirectory,
    ) -> Result<BTreeMap<String, BTreeSet<AccountId>>, StoreError> {
        let mut accounts: BTreeMap<String, BTreeSet<AccountId>> = BTreeMap::new();
        for stored in policies::list::<SubjectBinding>(directory, None).await? {
            let PolicySubject::Account(account) = stored.key.owner else {
                continue;
            };
            for subject in [stored.value.id_token, stored.value.access_token].into_iter().flatten()
            {
                accounts.entry(subject).or_default().insert(account);
            }
        }
        Ok(accounts)
    }

    /// Deletes all bindings and tombstones, and returns the number of accounts. After a failure,
    /// the call can be repeated.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn remove_all(
        directory: &dyn AccountDirectory,
    ) -> Result<Result<usize, MetaRefusal>, StoreError> {
        let all = policies::records(directory, PolicySelection::Kind(Self::KIND)).await?;
        let keys = all.into_iter().map(|record| record.key);
        let (tombstones, bindings): (Vec<_>, Vec<_>) =
            keys.partition(|key| key.owner == PolicySubject::Site);
        // Tombstones go last, so that no login binds a subject whose tombstone is then deleted.
        let batches = bindings.chunks(POLICY_CHANGES_MAX);
        for batch in batches.chain(tombstones.chunks(POLICY_CHANGES_MAX)).collect::<Vec<_>>() {
            let changes = batch.iter().cloned().map(policies::delete).collect();
            if let Err(refusal) = policies::change(directory, changes).await? {
                return Ok(Err(refusal));
            }
        }
        Ok(Ok(bindings.len()))
    }

    fn is_stale(&self, oauth: &OauthConfig) -> bool {
        (self.provider.as_ref()).is_some_and(|provider| !provider.is_of(oauth))
    }

    /// Decides on a login. Returns `None` if it is permitted without a change.
    fn admit<'a>(
        mut self,
        presented: TokenSubject<'a>,
        oauth: &OauthConfig,
    ) -> Result<Option<NewBinding<'a>>, BindingRefusal> {
        if self.is_stale(oauth) {
            return Err(BindingRefusal::OtherProvider);
        }
        let (subject, own, other) = match presented {
            TokenSubject::IdToken(subject) => (subject, &mut self.id_token, &self.access_token),
            TokenSubject::AccessToken(Some(subject)) => {
                (subject, &mut self.access_token, &self.id_token)
            }
            TokenSubject::AccessToken(None) if self.access_token.is_none() => return Ok(None),
            TokenSubject::AccessToken(None) => return Err(BindingRefusal::NoSubject),
        };
        let is_shared = oauth.subject_claim.is_some();
        let is_known = other.as_deref() == Some(subject);
        if own.as_deref() == Some(subject) || (is_shared && is_known) {
            return Ok(None);
        }
        if is_shared && own.is_none() && other.is_some() {
            return Err(BindingRefusal::OtherClient(subject.to_owned()));
        }
        let is_admitted = self.admitted.iter().any(|admitted| admitted == subject);
        if own.is_some() || !(is_admitted || self.admitted.is_empty()) {
            return Err(BindingRefusal::OtherSubject(subject.to_owned()));
        }
        *own = Some(subject.to_owned());
        self.provider = Some(SubjectProvider {
            issuer: oauth.issuer.as_str().to_owned(),
            claim: oauth.subject_claim_name().to_owned(),
        });
        let is_first = !is_known;
        let must_be_unused = is_first && !is_admitted;
        Ok(Some(NewBinding { binding: self, subject, must_be_unused, is_first }))
    }
}

/// Checks a token's subject against the account's binding, and binds it at its first login.
pub(crate) async fn check_subject(
    directory: &dyn AccountDirectory,
    account: AccountId,
    presented: TokenSubject<'_>,
    oauth: &OauthConfig,
) -> Result<Result<(), BindingRefusal>, StoreError> {
    let mut has_seen_tombstone = false;
    for _ in 0..ATTEMPTS_MAX {
        let key = SubjectBinding::key(account);
        let stored: Option<Stored<SubjectBinding>> = policies::get(directory, key.clone()).await?;
        let (version, binding) = stored.map(|of| (of.version, of.value)).unwrap_or_default();
        let new = match binding.admit(presented, oauth) {
            Ok(Some(new)) => new,
            verdict => return Ok(verdict.map(drop)),
        };
        if has_seen_tombstone && new.must_be_unused {
            return Ok(Err(BindingRefusal::UsedSubject(new.subject.to_owned())));
        }
        let tombstone = tombstone_key(new.subject, oauth);
        has_seen_tombstone =
            policies::get::<Tombstone>(directory, tombstone.clone()).await?.is_some();
        if has_seen_tombstone && new.must_be_unused {
            // Read the binding again: a concurrent login of the same user may have written both.
            continue;
        }
        if has_seen_tombstone && new.is_first {
            let bound = SubjectBinding::accounts_by_subject(directory).await?;
            if bound.get(new.subject).into_iter().flatten().any(|other| *other != account) {
                return Ok(Err(BindingRefusal::TakenSubject(new.subject.to_owned())));
            }
        }
        let changes = vec![
            PolicyChange { version_before: Some(version), ..policies::put(key, &new.binding) },
            PolicyChange {
                version_before: (!has_seen_tombstone).then_some(0),
                ..policies::put(tombstone, &Tombstone {})
            },
        ];
        match policies::change(directory, changes).await? {
            Ok(_) => {
                tracing::info!(%account, subject = new.subject, "account bound to a subject of the identity provider");
                return Ok(Ok(()));
            }
            Err(MetaRefusal::EpochChanged { .. }) => {}
            Err(refusal) => {
                let text = format!("cannot bind the account to its subject: {refusal}");
                return Err(StoreError::Unavailable(text));
            }
        }
    }
    let text = "cannot bind the account to its subject: too many concurrent updates";
    Err(StoreError::Unavailable(text.to_owned()))
}

/// Classifies a verdict for `status`; `None` for a binding to another provider, since those are
/// reported by their number.
pub(crate) fn outcome_of(verdict: &Result<(), BindingRefusal>) -> Option<BindingOutcome> {
    match verdict {
        Ok(()) => Some(BindingOutcome::Admitted),
        Err(BindingRefusal::OtherProvider) => None,
        Err(BindingRefusal::OtherClient(_)) => Some(BindingOutcome::DiffersByClient),
        Err(_) => Some(BindingOutcome::Refused),
    }
}

/// Names a tombstone by a hash, so that it keeps no personal data of a removed account.
fn tombstone_key(subject: &str, oauth: &OauthConfig) -> PolicyKey {
    // Neither the issuer nor the claim's name contains a line break.
    let (issuer, claim) = (oauth.issuer.as_str(), oauth.subject_claim_name());
    let hash = blake3::hash(format!("{issuer}\n{claim}\n{subject}").as_bytes());
    PolicyKey {
        name: hash.to_hex().to_string(),
        ..PolicyKey::of(PolicyKind::SSO_SUBJECT, PolicySubject::Site)
    }
}
