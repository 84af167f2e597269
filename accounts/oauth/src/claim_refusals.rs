//! Users whose authentic tokens have been refused since any token was last accepted.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use mailrook_config::OauthConfig;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::time::Instant;

use crate::{OidcError, TokenRefusal, jwt::unverified_claims};

/// Number of users from which they are reported. Fewer may be those whom the setting is to refuse.
const REPORTED_MIN: usize = 5;
/// Maximum number of users that are remembered.
const REMEMBERED_MAX: usize = 1_000;
/// Time after the last refusal for which a user counts.
const LIFETIME: Duration = Duration::from_secs(3600);

/// Problem after a refusal for `oauth.subject_claim`, which has a default that nobody chose.
const SUBJECT_PROBLEM: &str = "in the last hour, a token had no subject, or another than its user \
     has in the other client (webmail or mail program). Unless the address has a new owner, set \
     oauth.subject_claim (default \"sub\") to a claim that is the same in all of a user's tokens, \
     such as \"oid\" with Entra ID, restart all nodes, and run `mailrook account sso rebind --all`";

/// Result of checking a token's subject against its account's binding.
#[derive(Clone, Copy, Debug)]
pub enum BindingOutcome {
    /// The subject may log in.
    Admitted,
    /// The account is bound to another subject, but only by the other kind of token.
    DiffersByClient,
    /// The subject is refused for another reason.
    Refused,
}

/// Time of each user's last refusal and the thing to check, by a hash of the user's identity.
#[derive(Default)]
pub(crate) struct ClaimRefusals {
    users: Mutex<HashMap<u64, (Instant, &'static str)>>,
    hasher: RandomState,
    /// Time of the last [`SUBJECT_PROBLEM`]. Other logins go on beside it, so none clears it.
    subject_refused: Mutex<Option<Instant>>,
}

impl ClaimRefusals {
    /// Records the result of checking claims, which must be known to come from the issuer.
    pub(crate) fn record<T>(
        &self,
        claims: &Map<String, Value>,
        settings: &OauthConfig,
        result: &Result<T, TokenRefusal>,
    ) {
        match result {
            Ok(_) => self.users.lock().clear(),
            Err(TokenRefusal::NoSubject) if settings.subject_claim_name() == "sub" => {
                *self.subject_refused.lock() = Some(Instant::now());
            }
            Err(refusal) => {
                if let Some(setting) = setting_of(*refusal) {
                    let user = (claims.get("sub")).or_else(|| claims.get(&settings.account_claim));
                    self.add(&user.map(Value::to_string).unwrap_or_default(), setting);
                }
            }
        }
    }

    /// Records the result of a sign-in for which the token endpoint has returned `id_token`. The
    /// connection authenticates that token even if its signature does not.
    pub(crate) fn record_sign_in(&self, id_token: &str, error: Option<&OidcError>) {
        let setting = match error {
            None => {
                self.users.lock().clear();
                return;
            }
            // A browser can change the nonce in its authorization request.
            Some(OidcError::Refused(TokenRefusal::Nonce)) => return,
            Some(OidcError::Refused(TokenRefusal::Expired | TokenRefusal::NotYetValid)) => {
                Some("the clocks of the provider and of this node")
            }
            Some(OidcError::Refused(TokenRefusal::Algorithm | TokenRefusal::Malformed)) => {
                Some("that ID tokens are unencrypted, and signed with one of oauth.algorithms")
            }
            Some(OidcError::Refused(TokenRefusal::Audience)) => Some("oauth.webmail.client_id"),
            Some(OidcError::Refused(refusal)) => setting_of(*refusal),
            Some(OidcError::Unverified(_)) => setting_of(TokenRefusal::UnverifiedEmail),
            Some(_) => None,
        };
        let user = unverified_claims(id_token).and_then(|all| all.get("sub").map(Value::to_string));
        // Without a readable subject, each token counts as a user.
        self.add(user.as_deref().unwrap_or(id_token), setting.unwrap_or("the log"));
    }

    /// Records whether an account's binding has admitted a user.
    pub(crate) fn record_binding(&self, user: &str, outcome: BindingOutcome) {
        let step = "whether the provider has new subjects for all users, and only then run \
                    `mailrook account sso rebind --all`";
        match outcome {
            BindingOutcome::Admitted => self.users.lock().clear(),
            BindingOutcome::DiffersByClient => *self.subject_refused.lock() = Some(Instant::now()),
            BindingOutcome::Refused => self.add(user, step),
        }
    }

    fn add(&self, user: &str, setting: &'static str) {
        let user = self.hasher.hash_one(user);
        let mut users = self.users.lock();
        users.retain(|other, (at, _)| *other != user && at.elapsed() < LIFETIME);
        if users.len() < REMEMBERED_MAX {
            users.insert(user, (Instant::now(), setting));
        }
    }

    /// Describes the refusals that an operator should know of.
    pub(crate) fn problem(&self) -> Option<String> {
        let is_recent = self.subject_refused.lock().is_some_and(|at| at.elapsed() < LIFETIME);
        self.refused_users().or_else(|| is_recent.then(|| SUBJECT_PROBLEM.to_owned()))
    }

    /// Describes the refusals and the cause of the last, if several users are affected.
    fn refused_users(&self) -> Option<String> {
        let users = self.users.lock();
        let (_, setting) = users.values().max()?;
        let recent = users.values().filter(|(at, _)| at.elapsed() < LIFETIME);
        let count = recent.count();
        (count >= REPORTED_MIN).then(|| {
            format!(
                "the tokens of {count} users were refused, and none was accepted since; \
                 check {setting}"
            )
        })
    }
}

/// Returns the setting that causes a refusal, if there is one.
fn setting_of(refusal: TokenRefusal) -> Option<&'static str> {
    Some(match refusal {
        TokenRefusal::Issuer => "oauth.issuer",
        TokenRefusal::Audience => "oauth.audience",
        TokenRefusal::RequiredClaim => "oauth.required_claims",
        TokenRefusal::NoSubject => "oauth.subject_claim",
        TokenRefusal::NoAccount => "oauth.account_claim",
        TokenRefusal::Scope => "oauth.scope",
        TokenRefusal::LooksLikeIdToken => "oauth.accept_id_token_claims",
        TokenRefusal::UnverifiedEmail => "email_verified and oauth.trust_email",
        _ => return None,
    })
}
