//! Binding of accounts to subjects, by single sign-on and by bearer token.

use mailrook_config::OauthConfig;
use mailrook_oauth::{HttpUrl, TokenVerifier};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory,
    meta::{CredentialScope, PolicyKind, PolicySelection},
};
use mailrook_types::AccountId;

use super::*;
use crate::{
    BrowserLogins, LoginContext, LoginDriver, LoginServices, LoginStep, SubjectBinding,
    account_logins,
    subject_binding::{BindingRefusal, TokenSubject, check_subject},
};

const USER: &str = "u@a.test";
const REFUSED: Option<SignOnFailure> = Some(SignOnFailure::OtherSubject);

impl Rig {
    async fn sign_in_as(&self, email: &str, subject: &str) -> Option<SignOnFailure> {
        let claims = json!({"email": email, "sub": subject});
        self.sign_in(claims).await.err()
    }

    /// True if the token logs in. IMAP and JMAP must agree.
    async fn token_opens(&self, email: &str, subject: Option<&str>) -> bool {
        let mut claims = self.issuer.claims(email);
        claims["sub"] = json!(subject);
        let token = self.key.sign(&claims);
        let verifier = TokenVerifier::new(self.issuer.settings()).unwrap();
        let logins =
            LoginServices { tokens: Some(Arc::new(verifier)), ..self.front.services.clone() };
        let context = LoginContext {
            logins: &logins,
            directory: &self.front.cluster,
            scope: CredentialScope::Imap,
            ip: None,
            originating_ip: None,
            bindings: Default::default(),
        };
        let message = format!("user={email}\x01auth=Bearer {token}\x01\x01");
        let (_, step) = LoginDriver::start("XOAUTH2", Some(message.as_bytes()), context).await;
        let store = Arc::new(self.front.cluster.clone());
        let web = BrowserLogins::new(logins, store.clone(), store, Arc::default());
        let is_accepted = web.user_of_token(&token, None).await.is_ok();
        assert_eq!(matches!(step, LoginStep::Done(_)), is_accepted);
        is_accepted
    }

    async fn id_of(&self, email: &str) -> AccountId {
        let address = Address::parse(email).unwrap();
        let record = self.front.cluster.account_by_address(&address).await;
        record.unwrap().unwrap().id
    }

    async fn check(
        &self,
        email: &str,
        subject: TokenSubject<'_>,
        oauth: &OauthConfig,
    ) -> Result<(), BindingRefusal> {
        let account = self.id_of(email).await;
        let verdict = check_subject(&self.front.cluster, account, subject, oauth).await;
        verdict.unwrap()
    }

    async fn replace_guest(&self) {
        let address = Address::parse(GUEST).unwrap();
        let successor = NewAccount {
            address: address.clone(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        change(&self.front.cluster, MetaCommand::RemoveAccount(address)).await;
        change(&self.front.cluster, MetaCommand::AddAccount(successor)).await;
    }
}

#[tokio::test]
async fn leaver_does_not_open_the_successors_account() {
    let rig = Rig::new().await;
    assert_eq!(rig.sign_in_as(GUEST, "leaver").await, None);
    rig.replace_guest().await;
    for email in [GUEST, USER] {
        assert_eq!(rig.sign_in_as(email, "leaver").await, REFUSED);
        assert!(!rig.token_opens(email, Some("leaver")).await);
    }
    assert_eq!(rig.sign_in_as(GUEST, "successor").await, None);
    assert!(rig.token_opens(GUEST, Some("successor")).await);
}

#[tokio::test]
async fn bound_account_refuses_another_subject_and_records_why() {
    let rig = Rig::new().await;
    assert!(rig.token_opens(USER, Some("first")).await);
    assert_eq!(rig.sign_in_as(USER, "first").await, None);
    assert_eq!(rig.sign_in_as(USER, "second").await, REFUSED);
    assert!(!rig.token_opens(USER, Some("second")).await);
    let tables = &rig.front.cluster;
    rig.front.services.history.write(tables).await.unwrap();
    let logins = account_logins(tables, rig.id_of(USER).await).await.unwrap();
    let expected = r#"account is bound to a subject other than "second""#;
    assert_eq!(logins.failed[0].detail, expected);
    // A refused subject is still free for its own account.
    assert_eq!(rig.sign_in_as(GUEST, "second").await, None);
}

#[tokio::test]
async fn pairwise_subjects_bind_separately() {
    let rig = Rig::new().await;
    for _ in 0..2 {
        assert_eq!(rig.sign_in_as(USER, "for-webmail").await, None);
        assert!(rig.token_opens(USER, Some("for-clients")).await);
    }
    assert_eq!(rig.sign_in_as(GUEST, "for-clients").await, REFUSED);
}

#[tokio::test]
async fn token_without_subject_is_refused_once_one_is_bound() {
    let rig = Rig::new().await;
    assert_eq!(rig.sign_in_as(USER, "s").await, None);
    assert!(rig.token_opens(USER, None).await);
    assert!(rig.token_opens(USER, Some("s")).await);
    assert!(!rig.token_opens(USER, None).await);
}

#[tokio::test]
async fn configured_subject_claim_binds_both_kinds_of_token() {
    let rig = Rig::new().await;
    let oauth = OauthConfig { subject_claim: Some("sub".to_owned()), ..rig.issuer.settings() };
    assert_eq!(rig.sign_in_as(USER, "s").await, None);
    let other = rig.check(USER, TokenSubject::AccessToken(Some("t")), &oauth);
    assert_eq!(other.await, Err(BindingRefusal::OtherClient("t".into())));
    let same = rig.check(USER, TokenSubject::AccessToken(Some("s")), &oauth);
    assert_eq!(same.await, Ok(()));
}

#[tokio::test]
async fn one_token_refused_for_its_sub_is_reported_beside_working_logins() {
    let rig = Rig::new().await;
    let oauth = OauthConfig { subject_claim: Some("sub".to_owned()), ..rig.issuer.settings() };
    assert_eq!(rig.sign_in_as(USER, "s").await, None);
    for refused in [Some("t"), None] {
        let verifier = Arc::new(TokenVerifier::new(oauth.clone()).unwrap());
        let logins =
            LoginServices { tokens: Some(Arc::clone(&verifier)), ..rig.front.services.clone() };
        let store = Arc::new(rig.front.cluster.clone());
        let web = BrowserLogins::new(logins, store.clone(), store, Arc::default());
        for subject in [refused, Some("s")] {
            let mut claims = rig.issuer.claims(USER);
            claims["sub"] = json!(subject);
            let login = web.user_of_token(&rig.key.sign(&claims), None).await;
            assert_eq!(login.is_ok(), subject != refused);
        }
        let problem = verifier.probe().await.unwrap();
        assert!(problem.contains("set oauth.subject_claim"), "{problem}");
    }
}

#[tokio::test]
async fn change_of_provider_is_counted_and_refused_until_all_are_unbound() {
    let rig = Rig::new().await;
    let (store, old) = (&rig.front.cluster, rig.issuer.settings());
    let other_issuer = OauthConfig::new(HttpUrl::parse("https://new.test").unwrap());
    let other_claim = OauthConfig { subject_claim: Some("oid".to_owned()), ..old.clone() };
    for new in [other_issuer, other_claim] {
        assert_eq!(rig.sign_in_as(USER, "s").await, None);
        assert_eq!(SubjectBinding::count_stale(store, &old).await.unwrap(), 0);
        assert_eq!(SubjectBinding::count_stale(store, &new).await.unwrap(), 1);
        let login = || rig.check(USER, TokenSubject::IdToken("s"), &new);
        assert_eq!(login().await, Err(BindingRefusal::OtherProvider));
        assert_eq!(SubjectBinding::remove_all(store).await.unwrap(), Ok(1));
        assert_eq!(login().await, Ok(()));
        assert_eq!(SubjectBinding::remove_all(store).await.unwrap(), Ok(1));
    }
}

#[tokio::test]
async fn admitted_subject_binds_despite_its_tombstone_and_excludes_others() {
    let rig = Rig::new().await;
    assert_eq!(rig.sign_in_as(GUEST, "returning").await, None);
    rig.replace_guest().await;
    let binding =
        SubjectBinding { admitted: vec!["returning".to_owned()], ..SubjectBinding::default() };
    let put = policies::put(SubjectBinding::key(rig.id_of(GUEST).await), &binding);
    let changed = policies::change(&rig.front.cluster, vec![put]).await;
    changed.unwrap().unwrap();
    assert_eq!(rig.sign_in_as(GUEST, "stranger").await, REFUSED);
    assert_eq!(rig.sign_in_as(GUEST, "returning").await, None);
    assert!(rig.token_opens(GUEST, Some("returning")).await);
}

#[tokio::test]
async fn admitted_subject_does_not_bind_while_it_opens_another_account() {
    let rig = Rig::new().await;
    let store = &rig.front.cluster;
    let binding = SubjectBinding { admitted: vec!["s".to_owned()], ..SubjectBinding::default() };
    let admit = policies::put(SubjectBinding::key(rig.id_of(GUEST).await), &binding);
    policies::change(store, vec![admit]).await.unwrap().unwrap();
    assert_eq!(rig.sign_in_as(USER, "s").await, None);
    assert_eq!(rig.sign_in_as(GUEST, "s").await, REFUSED);
    assert!(!rig.token_opens(GUEST, Some("s")).await);

    let unbind = policies::delete(SubjectBinding::key(rig.id_of(USER).await));
    policies::change(store, vec![unbind]).await.unwrap().unwrap();
    assert_eq!(rig.sign_in_as(GUEST, "s").await, None);
    assert_eq!(rig.sign_in_as(USER, "s").await, REFUSED);
}

#[tokio::test]
async fn disabled_account_binds_nothing() {
    let rig = Rig::new().await;
    rig.set_enabled(GUEST, false).await;
    assert!(rig.sign_in_as(GUEST, "s").await.is_some());
    assert!(!rig.token_opens(GUEST, Some("s")).await);
    assert_eq!(rig.sign_in_as(USER, "s").await, None);
}

#[tokio::test]
async fn binding_records_keep_their_format() {
    let rig = Rig::new().await;
    let oauth = OauthConfig::new(HttpUrl::parse("https://id.test").unwrap());
    let bound = rig.check(USER, TokenSubject::IdToken("s"), &oauth).await;
    assert_eq!(bound, Ok(()));
    let all = PolicySelection::Kind(PolicyKind::SSO_SUBJECT);
    let records = policies::records(&rig.front.cluster, all).await.unwrap();
    let records = records.into_iter();
    let mut stored =
        Vec::from_iter(records.map(|of| (of.key.name, String::from_utf8(of.value).unwrap())));
    stored.sort();
    let binding = r#"{"provider":{"issuer":"https://id.test","claim":"sub"},"id_token":"s","access_token":null,"admitted":[]}"#;
    let hash = blake3::hash(b"https://id.test\nsub\ns").to_string();
    assert_eq!(stored, [(String::new(), binding.to_owned()), (hash, "{}".to_owned())]);
}

#[tokio::test]
async fn five_refused_subjects_are_reported_until_one_is_admitted() {
    let rig = Rig::new().await;
    let client = Arc::new(OidcClient::new(rig.issuer.client_settings()).unwrap());
    let verifier = Arc::new(TokenVerifier::new(rig.issuer.settings()).unwrap());
    let logins =
        LoginServices { tokens: Some(Arc::clone(&verifier)), ..rig.front.services.clone() };
    let store = Arc::new(rig.front.cluster.clone());
    let web = BrowserLogins::new(logins, store.clone(), store, Arc::default());
    let node = SingleSignOn::new(Arc::clone(&rig.front.logins), Arc::clone(&client), rig.lifetime);
    for subject in ["own", "a", "a", "b", "c", "d", "fifth", "own"] {
        let (flow, response) = rig.authorize(json!({"sub": subject})).await;
        let back = SignOnReturn {
            flow: &flow,
            response: &response,
            replaces: None,
            device: "",
            address: None,
        };
        assert_eq!(node.finish(back).await.is_ok(), subject == "own");
        let mut claims = rig.issuer.claims(USER);
        claims["sub"] = json!(subject);
        let by_token = web.user_of_token(&rig.key.sign(&claims), None).await;
        assert_eq!(by_token.is_ok(), subject == "own");
        for problem in [client.problem(), verifier.probe().await] {
            let is_reported = problem.is_some_and(|text| text.contains("sso rebind --all"));
            assert_eq!(is_reported, subject == "fifth", "{subject}");
        }
    }
}
