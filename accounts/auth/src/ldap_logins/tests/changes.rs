//! Password changes in LDAP, and the sessions of the old password.

use super::*;
use crate::{
    BrowserLogin, BrowserLogins, LoginGrant, add_app_password,
    ldap_logins::REFUSED_USERS_MIN,
    password_changes::{RENEWAL_WINDOW, RENEWALS_MAX, renew_password},
};

/// Logs in as Ann, and returns the grant by which the revocation watcher judges the session.
async fn session(node: &Node, password: &str) -> LoginGrant {
    let LoginStep::Done(user) = node.step(Imap, HOME, ANN, password).await else {
        panic!("{password} should be accepted");
    };
    LoginGrant::of(&user)
}

async fn is_open(site: &Site, grant: &LoginGrant) -> bool {
    grant.revocation(Some(&*site.record(ANN).await)).is_none()
}

#[tokio::test(start_paused = true)]
async fn new_password_ends_the_sessions_of_the_old_one() {
    for case in ["at once", "old one refused", "after the outage lifetime"] {
        let site = Site::new().await;
        let (one, two) = (site.node(), site.node());
        let store = Arc::new(one.cluster.clone());
        let web = BrowserLogins::new(one.services.clone(), store.clone(), store, Arc::default());
        let form = |password| BrowserLogin {
            username: ANN,
            password,
            code: None,
            device: "",
            address: None,
        };
        let (hashing, ann) = (&one.services.hashing, address(ANN));
        let app = add_app_password(&site.cluster, hashing, &ann, "phone", &[]).await;
        let phone = session(&one, app.unwrap().reveal()).await;
        let stolen = session(&two, "first").await;
        let cookie = web.log_in(form("first")).await.unwrap();
        site.source.set_password("id-ann", "second");
        match case {
            "at once" => {}
            "old one refused" => {
                sleep(5 * MINUTE).await;
                assert_eq!(two.log_in("first").await, Err(Credentials));
            }
            _ => sleep(2 * site.settings.outage_lifetime).await,
        }

        let binds = site.source.binds();
        let new_cookie = web.log_in(form("second")).await.unwrap();
        assert!(web.user_of_cookie(&new_cookie).await.is_ok(), "{case}");
        assert!(web.user_of_cookie(&cookie).await.is_err(), "{case}");
        assert!(!is_open(&site, &stolen).await, "{case}");
        assert!(is_open(&site, &phone).await, "{case}");
        assert!(is_open(&site, &session(&two, "second").await).await);
        assert_eq!(site.source.binds(), binds + 1, "{case}");
        assert_eq!(two.log_in("first").await, Err(Credentials), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_logins_with_the_new_password_all_stay_open() {
    let site = Site::new().await;
    let nodes = [site.node(), site.node(), site.node()];
    let old = session(&nodes[0], "first").await;
    site.source.set_password("id-ann", "second");
    site.source.set_delay(Duration::from_secs(1));
    let logins = nodes.iter().cycle().take(6);
    for new in join_all(logins.map(|node| session(node, "second"))).await {
        assert!(is_open(&site, &new).await);
    }
    assert!(!is_open(&site, &old).await);
    assert_eq!(site.source.binds(), 2);
}

#[tokio::test(start_paused = true)]
async fn guesses_and_the_lockout_that_they_cause_end_no_session() {
    let site = Site::new().await;
    let node = site.node();
    let (open, before) = (session(&node, "first").await, site.record(ANN).await);
    for guess in ["a", "b", "c", "d"] {
        assert!(opened(node.step(Imap, [203, 0, 113, 9], ANN, guess).await).is_err());
    }
    // OpenLDAP refuses a locked user's password like a wrong one.
    site.source.set_password("id-ann", "locked");
    sleep(5 * MINUTE).await;
    assert_eq!(node.log_in("first").await, Err(Credentials));
    site.source.set_password("id-ann", "first");
    sleep(site.settings.failed_binds_window).await;
    assert_eq!(node.log_in("first").await, Ok(()));
    assert!(is_open(&site, &open).await);
    assert_eq!(site.record(ANN).await, before);
}

#[tokio::test(start_paused = true)]
async fn two_valid_passwords_cause_few_renewals_and_the_old_one_ends_last() {
    let site = Site::new().await;
    let node = site.node();
    let before = site.record(ANN).await.credentials_version;
    let mut old = session(&node, "first").await;
    // Active Directory accepts both for an hour.
    for _ in 0..3 {
        site.source.set_password("id-ann", "first");
        old = session(&node, "first").await;
        site.source.set_password("id-ann", "second");
        session(&node, "second").await;
    }
    let renewals = site.record(ANN).await.credentials_version - before;
    assert_eq!(renewals, u64::from(RENEWALS_MAX));
    assert!(is_open(&site, &old).await);
    sleep(RENEWAL_WINDOW).await;
    let new = session(&node, "second").await;
    assert!(!is_open(&site, &old).await);
    sleep(RENEWAL_WINDOW).await;
    session(&node, "second").await;
    assert!(is_open(&site, &new).await);
}

#[tokio::test(start_paused = true)]
async fn renewal_neither_replaces_nor_restores_a_link() {
    let site = Site::new().await;
    let ann = site.record(ANN).await;
    let known = &ann.credentials[0];
    let renew = |verifier| renew_password(&site.cluster, ann.id, known, verifier);
    assert!(renew(Credential::ldap("id-bob").verifier).await.is_err());
    assert!(renew(known.verifier.clone()).await.unwrap().is_some());
    assert_eq!(renew(known.verifier.clone()).await.unwrap(), None);
    let unlink = MetaCommand::RemoveCredential { address: address(ANN), name: known.name.clone() };
    change(&site.cluster, unlink).await;
    assert_eq!(renew(known.verifier.clone()).await.unwrap(), None);
    assert_eq!(site.record(ANN).await.ldap_id(), None);
}

#[tokio::test(start_paused = true)]
async fn refusal_of_many_good_passwords_is_reported_until_one_is_accepted() {
    let site = Site::new().await;
    let node = site.node();
    let users = Vec::from_iter((0..REFUSED_USERS_MIN).map(|n| format!("p{n}@a.test")));
    for user in &users {
        (site.source).update(|all| all.users.push(mailrook_test_ldap::user(user, user)));
        site.source.set_password(user, "first");
        let new = NewAccount {
            address: address(user),
            credential: Some(Credential::ldap(user)),
            quota_storage_bytes: None,
            quota_messages: None,
        };
        change(&site.cluster, MetaCommand::AddAccount(new)).await;
        assert!(node.open(user, "first").await.is_ok());
    }
    // A filter that has lost all but Ann and Bob.
    site.source.update(|all| all.users.truncate(2));
    sleep(5 * MINUTE).await;
    let refused = || node.services.foreign_passwords.users_refused_by_ldap();
    assert_eq!(node.log_in("a guess").await, Err(Credentials));
    for user in &users {
        assert_eq!(refused(), None);
        assert_eq!(node.open(user, "first").await, Err(Credentials));
    }
    assert_eq!(refused(), Some(REFUSED_USERS_MIN));
    assert_eq!(node.log_in("first").await, Ok(()));
    assert_eq!(refused(), None);
}

#[tokio::test(start_paused = true)]
async fn change_is_detected_without_a_fingerprint() {
    use crate::ldap_logins::changes::{SESSION_PASSWORDS, session_key};

    let site = Site::new().await;
    let node = site.node();
    let old = session(&node, "first").await;
    let key = session_key(site.record(ANN).await.id);
    SESSION_PASSWORDS.delete(&key).apply(&site.cluster).await.unwrap();
    site.source.set_password("id-ann", "second");
    session(&node, "second").await;
    assert!(!is_open(&site, &old).await);
}
