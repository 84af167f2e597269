//! Single sign-on against the test issuer, over the in-memory store.

mod binding;

use std::{sync::Arc, time::Duration};

use mailrook_oauth::{AuthorizationResponse, FlowSecret, OidcClient};
use mailrook_shared_state::table_ids::{BROWSER_SESSIONS, OIDC_SIGN_INS};
use mailrook_store_api::{
    SharedTables,
    meta::{MetaCommand, NewAccount},
};
use mailrook_test_issuer::{TestIssuer, TestSigningKey};
use mailrook_types::{Address, Timestamp};
use serde_json::{Value, json};

use crate::{
    AccountChangeError, BrowserSessionId, RequestUser, SignOnFailure, SignOnReturn, SingleSignOn,
    browser_tests::{FRESH, Front, change, cluster},
    revoke_sessions,
};

/// Account without any password.
const GUEST: &str = "guest@a.test";

struct Rig {
    issuer: TestIssuer,
    key: TestSigningKey,
    front: Front,
    lifetime: Duration,
}

impl Rig {
    async fn new() -> Rig {
        let key = TestSigningKey::es256("k");
        let cluster = cluster().await;
        let guest = NewAccount {
            address: Address::parse(GUEST).unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        change(&cluster, MetaCommand::AddAccount(guest)).await;
        Rig {
            issuer: TestIssuer::new(&[&key]).await,
            key,
            front: Front::new(&cluster),
            lifetime: Duration::from_secs(3600),
        }
    }

    /// A node that shares only the store with the others.
    fn node(&self) -> SingleSignOn {
        let client = OidcClient::new(self.issuer.client_settings()).unwrap();
        let logins = Front::new(&self.front.cluster).logins;
        SingleSignOn::new(logins, Arc::new(client), self.lifetime)
    }

    async fn authorize(&self, claims: Value) -> (FlowSecret, AuthorizationResponse) {
        let (flow, url) = self.node().start(false).await.unwrap();
        (flow, self.issuer.authorize(&self.key, &url, &claims))
    }

    async fn finish(
        &self,
        (flow, response): &(FlowSecret, AuthorizationResponse),
        replaces: Option<BrowserSessionId>,
    ) -> Result<RequestUser, SignOnFailure> {
        let back = SignOnReturn { flow, response, replaces, device: "Firefox", address: None };
        let cookie = self.node().finish(back).await?.cookie;
        let user = self.front.logins.user_of_cookie(&cookie).await;
        user.map_err(|_| SignOnFailure::Invalid)
    }

    async fn sign_in(&self, claims: Value) -> Result<RequestUser, SignOnFailure> {
        self.finish(&self.authorize(claims).await, None).await
    }

    async fn is_signed_in(&self, user: &RequestUser) -> bool {
        !self.front.logins.is_revoked(user).await.unwrap()
    }

    async fn set_enabled(&self, address: &str, enabled: bool) {
        let address = Address::parse(address).unwrap();
        let command = MetaCommand::SetEnabled { address, enabled };
        change(&self.front.cluster, command).await;
    }
}

#[tokio::test]
async fn oidc_sign_in_ends_at_another_node_and_only_once() {
    let rig = Rig::new().await;
    let back = rig.authorize(json!({"email": "U@A.test"})).await;
    let user = rig.finish(&back, None).await.unwrap();
    assert_eq!(user.address.to_string(), "u@a.test");
    assert!(user.is_single_sign_on());
    assert_eq!(rig.finish(&back, None).await, Err(SignOnFailure::Expired));
    assert_eq!(rig.front.logins.sessions(&user).await.unwrap().len(), 1);
}

#[tokio::test]
async fn oidc_failures_store_nothing() {
    let rig = Rig::new().await;
    rig.set_enabled(GUEST, false).await;
    rig.issuer.set_userinfo(json!({"sub": "4711"}));
    for (claims, failure) in [
        (json!({"email": "x@a.test"}), SignOnFailure::NoAccount),
        (json!({"email": GUEST}), SignOnFailure::NoAccount),
        (json!({"email_verified": false}), SignOnFailure::Unverified),
        (json!({"nonce": "other"}), SignOnFailure::Invalid),
    ] {
        assert_eq!(rig.sign_in(claims).await, Err(failure));
    }
    for table in [OIDC_SIGN_INS, BROWSER_SESSIONS] {
        let rows = rig.front.cluster.scan(table, Vec::new(), 10).await;
        assert!(rows.unwrap().is_empty());
    }
}

#[tokio::test]
async fn oidc_session_survives_changes_of_app_passwords() {
    let rig = Rig::new().await;
    let logins = &rig.front.logins;
    let user = rig.sign_in(json!({"email": GUEST})).await.unwrap();
    for names in [&["phone"][..], &["phone", "laptop"]] {
        for name in names {
            let added = logins.add_app_password(&user, name, &[], FRESH).await;
            let by_password = logins.user_of_password(GUEST, added.as_ref().unwrap(), None);
            assert_eq!(by_password.await.unwrap().account, user.account);
        }
        for name in names {
            logins.remove_app_password(&user, name).await.unwrap();
        }
        assert!(rig.is_signed_in(&user).await, "{names:?}");
    }
}

#[tokio::test]
async fn oidc_session_ends_for_good_with_or_without_passwords() {
    let rig = Rig::new().await;
    let logins = &rig.front.logins;
    for email in [GUEST, "u@a.test"] {
        let user = rig.sign_in(json!({"email": email})).await.unwrap();
        rig.set_enabled(email, false).await;
        rig.set_enabled(email, true).await;
        assert!(!rig.is_signed_in(&user).await, "{email}");

        let killed = rig.sign_in(json!({"email": email})).await.unwrap();
        let unnoticed = rig.sign_in(json!({"email": email})).await.unwrap();
        revoke_sessions(&rig.front.cluster, user.account).await.unwrap();
        assert!(!rig.is_signed_in(&killed).await);
        // A password that is added afterwards does not revive a session.
        let new = rig.sign_in(json!({"email": email})).await.unwrap();
        let added = logins.add_app_password(&new, "phone", &[], FRESH).await;
        assert!(added.is_ok() && !rig.is_signed_in(&unnoticed).await);
    }
}

#[tokio::test]
async fn oidc_sessions_end_when_the_user_changes_the_password() {
    let rig = Rig::new().await;
    let logins = &rig.front.logins;
    let own = rig.sign_in(json!({})).await.unwrap();
    let other = rig.sign_in(json!({"sid": "second"})).await.unwrap();
    let changed = logins.change_password(&own, "secret", "long enough", "", None, None);
    let cookie = changed.await.unwrap();
    assert!(!rig.is_signed_in(&other).await);
    let user = logins.user_of_cookie(&cookie).await.unwrap();
    assert_eq!(logins.sessions(&user).await.unwrap().len(), 1);
}

#[tokio::test]
async fn oidc_session_and_its_streams_end_after_the_lifetime() {
    let mut rig = Rig::new().await;
    rig.lifetime = Duration::from_secs(3);
    let user = rig.sign_in(json!({})).await.unwrap();
    let ended = Arc::clone(&rig.front.logins).wait_for_revocation(user.clone());
    let ended = tokio::time::timeout(Duration::from_secs(60), ended).await;
    assert!(ended.is_ok() && !rig.is_signed_in(&user).await);
}

#[tokio::test]
async fn oidc_app_password_needs_a_recent_authentication_at_the_provider() {
    let rig = Rig::new().await;
    let logins = &rig.front.logins;
    let now = Timestamp::now().as_secs();
    let old = rig.sign_in(json!({"auth_time": now - 600})).await.unwrap();
    assert!(!logins.login_facts(&old).await.unwrap().is_recent);
    let added = logins.add_app_password(&old, "phone", &[], FRESH).await;
    assert!(matches!(added, Err(AccountChangeError::PasswordRequired)));
    let back = rig.authorize(json!({"auth_time": now})).await;
    let new = rig.finish(&back, old.session).await.unwrap();
    assert!(!rig.is_signed_in(&old).await);
    let added = logins.add_app_password(&new, "phone", &[], FRESH).await;
    assert!(added.is_ok());
}

#[tokio::test]
async fn oidc_logout_token_ends_the_sessions_that_it_names() {
    let rig = Rig::new().await;
    let first = rig.sign_in(json!({})).await.unwrap();
    let second = rig.sign_in(json!({"sid": "second"})).await.unwrap();
    let by_password = rig.front.user().await;
    let log_out = async |claims: Value| {
        let token = rig.issuer.logout_token(&rig.key, &claims);
        rig.node().end_sessions(&token).await
    };
    let foreign = log_out(json!({"aud": "other"})).await;
    assert_eq!(foreign, Err(SignOnFailure::Invalid));
    assert_eq!(log_out(json!({"sub": "other", "sid": null})).await, Ok(0));
    assert_eq!(log_out(json!({})).await, Ok(1));
    assert!(!rig.is_signed_in(&first).await && rig.is_signed_in(&second).await);
    assert_eq!(log_out(json!({"sid": null})).await, Ok(1));
    assert!(!rig.is_signed_in(&second).await && rig.is_signed_in(&by_password).await);
}
