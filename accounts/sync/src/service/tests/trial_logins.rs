//! Explanations that run a real login.

use mailrook_auth::{ForeignPasswords, LdapLoginSettings, LdapLogins, TrialLogin};
use mailrook_net::{BlockingPool, LoginThrottle, LoginThrottleSettings};
use mailrook_sasl::{FakeSaltKey, PasswordCache};

use super::*;

/// Syncs Ann, whose password is `right`, and returns a service that can try logins.
async fn explaining(site: &Site) -> (Node, SyncService) {
    let node = site.start("n1", "a", &["ann"]);
    node.source.set_password("ann", "right");
    node.sync().await;
    let store = Arc::new(site.store.clone());
    let ldap = LdapLogins::new(
        Arc::clone(&node.source) as _,
        Arc::clone(&store) as _,
        Arc::clone(&store) as _,
        LdapLoginSettings::default(),
    );
    let logins = LoginServices {
        cache: Arc::new(PasswordCache::new(10, INTERVAL).unwrap()),
        fake_salts: FakeSaltKey::new([7; 32]),
        throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
        hashing: BlockingPool::new(1, 10),
        tokens: None,
        config: Arc::default(),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::new(ForeignPasswords::default()),
    };
    logins.foreign_passwords.set_ldap(Some(ldap));
    let service = SyncService::new(
        "n2".to_owned(),
        node.service.settings.clone(),
        Arc::clone(&node.source) as _,
        Arc::clone(&store) as _,
        Arc::clone(&store) as _,
        RenameServices::without_migrations(store),
    );
    (node, service.with_logins(logins))
}

/// Returns the results of the steps that fail, as one text.
async fn failures(service: &SyncService, login: &str, password: Option<&str>) -> String {
    let steps = service.explain(login, password).await.into_iter();
    steps.filter(|step| !step.ok).map(|step| step.result).collect()
}

#[tokio::test(start_paused = true)]
async fn explanation_fails_while_the_limit_defers_the_right_password() {
    let site = Site::new().await;
    let (node, service) = explaining(&site).await;
    for guess in ["a", "b", "c"] {
        let failed = failures(&service, "ann", Some(guess)).await;
        assert_eq!(failed, "refused by LDAP: the password is wrong");
    }
    assert_eq!(node.source.failed_binds(), 3);
    let failed = failures(&service, "ann", None).await;
    assert!(failed.contains("session kill --account ann@example.org"), "{failed}");
    let failed = failures(&service, "ann", Some("right")).await;
    assert!(failed.contains("deferred without a bind"), "{failed}");

    let login = TrialLogin {
        logins: service.logins.as_ref().unwrap(),
        directory: &site.store,
        name: "ann",
    };
    let ann = login.account().await.unwrap().unwrap();
    mailrook_auth::revoke_sessions(&site.store, ann.id).await.unwrap();
    assert_eq!(failures(&service, "CORP\\ann", Some("right")).await, "");
}

#[tokio::test(start_paused = true)]
async fn explanation_fails_for_a_name_until_it_is_synced() {
    let site = Site::new().await;
    let (node, service) = explaining(&site).await;
    node.source.update(|all| {
        let ann = &mut all.users[0];
        let married = Address::parse("smith@example.org").unwrap();
        ann.aliases.extend(ann.address.replace(married));
        ann.logins = vec!["smith".to_owned()];
    });
    let failed = failures(&service, "smith", None).await;
    assert!(failed.contains("stands for no account"), "{failed}");
    node.sync().await;
    for login in ["smith", "smith@example.org", "ann@example.org"] {
        assert_eq!(failures(&service, login, Some("right")).await, "", "{login}");
    }
}

#[tokio::test(start_paused = true)]
async fn external_member_is_explained_without_a_failure() {
    let site = Site::new().await;
    let (node, service) = explaining(&site).await;
    let partner = user("ext", "ext@partner.test");
    node.source.update(|all| {
        all.contacts.push(mailrook_ldap::Contact {
            id: partner.id.clone(),
            dn: partner.dn.clone(),
            address: partner.address.clone().unwrap(),
        });
        all.users.push(partner);
    });
    assert_eq!(failures(&service, "ext", None).await, "");
    let steps = format!("{:?}", service.explain("ext", None).await);
    assert!(steps.contains("external member"), "{steps}");
    assert!(!steps.contains("domain add"), "{steps}");
}

#[tokio::test(start_paused = true)]
async fn explanation_marks_changes_that_are_held_back() {
    let site = Site::new().await;
    let node = site.start("n1", "a", &["ann", "bob"]);
    for disabled in [true, false] {
        node.sync().await;
        (node.source).update(|all| all.users.iter_mut().for_each(|one| one.disabled = disabled));
    }
    let failed = failures(&node.service, "ann", None).await;
    assert!(failed.contains("held back: account enabled"), "{failed}");
}
