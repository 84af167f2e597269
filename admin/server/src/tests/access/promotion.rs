//! Credentials that would open more than they were issued for.

use std::time::Duration;

use mailrook_auth::SubjectBinding;
use mailrook_types::Address;

use super::*;

const ANN: &str = "ann@own.test";
const BOB: &str = "bob@own.test";

async fn site_with_ann_and_bob() -> Site {
    let site = Site::without_domains();
    for domain in ["m.test", "own.test", "other.test"] {
        site.run("domain-add", json!({"domain": domain, "without_keys": true})).await;
    }
    // The oldest account of the hostname's domain is the site's postmaster, and so protected.
    site.run("account-add", json!({"address": "operator@m.test"})).await;
    site.run("account-add", json!({"address": ANN, "password": "correct horse"})).await;
    site.run("account-add", json!({"address": BOB})).await;
    site
}

#[tokio::test(start_paused = true)]
async fn password_from_before_a_promotion_is_reported_until_it_is_replaced() {
    let site = site_with_ann_and_bob().await;
    let set = async |address: &str, grant: RoleGrant| {
        let reply =
            site.run("administrator/set", json!({"address": address, "grant": grant})).await;
        reply["administrator_reply"]["administrators"][0]["password_warning"].is_string()
    };
    let own = Some(&["own.test"][..]);
    for (bob, ann, is_reported) in [
        (grant(Role::ReadOnly, None), RoleGrant::SITE, false),
        (grant(Role::HelpDesk, Some(&["other.test"])), RoleGrant::SITE, false),
        (grant(Role::Domain, own), grant(Role::HelpDesk, own), false),
        (grant(Role::Domain, own), grant(Role::ReadOnly, None), true),
        (grant(Role::HelpDesk, own), RoleGrant::SITE, true),
    ] {
        assert!(!set(BOB, bob.clone()).await);
        assert_eq!(set(ANN, ann.clone()).await, is_reported, "{bob}, {ann}");
        let findings = site.handler.examine_administrators().await.unwrap();
        assert_eq!(findings.len(), usize::from(is_reported), "{bob}, {ann}");
    }
    site.advance_log_time(Duration::from_secs(1));
    site.run("password-set", json!({"address": ANN, "name": "main", "password": "another"})).await;
    assert!(site.handler.examine_administrators().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn subject_of_another_account_is_refused_or_reported() {
    let site = site_with_ann_and_bob().await;
    let bind = async |address: &str| {
        let record = site.handler.known_account(&Address::parse(address).unwrap()).await.unwrap();
        let binding = SubjectBinding { id_token: Some("s".into()), ..SubjectBinding::default() };
        let put = mailrook_shared_state::policies::put(SubjectBinding::key(record.id), &binding);
        mailrook_shared_state::policies::change(&*site.handler.directory, vec![put])
            .await
            .unwrap()
            .unwrap();
    };
    bind(ANN).await;
    assert!(site.handler.examine_subjects().await.unwrap().is_empty());
    let rebind = json!({"address": BOB, "subjects": ["s"]});
    let refusal = site.try_run("sso-rebind", rebind.clone()).await.unwrap_err();
    assert!(refusal.to_string().contains(ANN), "{refusal}");

    bind(BOB).await;
    let findings = site.handler.examine_subjects().await.unwrap();
    assert!(findings[0].found.contains(&format!("{ANN} and {BOB}")), "{findings:?}");
    site.run("sso-rebind", json!({"address": ANN})).await;
    site.run("sso-rebind", rebind).await;
}

#[tokio::test(start_paused = true)]
async fn promotion_waits_for_a_lockout_once_a_lesser_role_has_set_a_password() {
    let (new, password) = ("new@own.test", "battery staple");
    let imported =
        json!([{"address": new, "password": {"hash": "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="}}]);
    for (id, address, body) in [
        ("password-set", ANN, json!({"address": ANN, "name": "main", "password": password})),
        (
            "password-add",
            ANN,
            json!({"address": ANN, "name": "x", "scopes": [], "password": password}),
        ),
        ("app-password-add", ANN, json!({"address": ANN, "name": "phone"})),
        ("account-lockout", ANN, json!({"address": ANN, "password": password})),
        ("account-add", new, json!({"address": new, "password": password})),
        ("account-import", new, json!({"accounts": imported})),
    ] {
        let site = site_with_ann_and_bob().await;
        let own = grant(Role::Domain, Some(&["own.test"]));
        let (status, reply) = site.call(&site.token(&own).await, id, &body).await;
        assert_eq!(status, 200, "{id}: {reply}");
        site.set_masters(&[address]);
        let set = async |grant: &RoleGrant| {
            site.try_run("administrator/set", json!({"address": address, "grant": grant})).await
        };
        let refusal = set(&RoleGrant::SITE).await.unwrap_err().to_string();
        assert!(refusal.contains(&format!("account lockout {address}")), "{id}: {refusal}");
        let rebind = site.try_run("lifecycle/master-bind", json!({"address": address})).await;
        assert_eq!(rebind.unwrap_err().to_string(), refusal);
        set(&own).await.unwrap();
        set(&grant(Role::ReadOnly, None)).await.unwrap_err();
        site.run("account-lockout", json!({"address": address, "password": "only the user's"}))
            .await;
        set(&RoleGrant::SITE).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn smtp_login_is_protected_if_its_rights_exceed_the_role() {
    for (rights, expected) in [
        ("senders = ['@own.test']", 200),
        ("senders = ['x@other.test']\nsigning_domains = []", 403),
        ("senders = ['@own.test']\nauthors = ['*']", 403),
        ("senders = ['@own.test']\nsigning_domains = ['other.test']", 403),
    ] {
        let site = site_with_ann_and_bob().await;
        site.configure(&format!(
            "[[smtp_client]]\npreset = 'device'\nlogins = ['{BOB}', 'later@own.test']\n{rights}"
        ));
        site.run("lifecycle/account-rename", json!({"from": BOB, "to": "rob@own.test"})).await;
        let token = site.token(&grant(Role::Domain, Some(&["own.test"]))).await;
        for (id, body) in [
            ("account-add", json!({"address": "later@own.test"})),
            ("app-password-add", json!({"address": "rob@own.test", "name": "phone"})),
        ] {
            let (status, reply) = site.call(&token, id, &body).await;
            assert_eq!(status, expected, "{rights}, {id}: {reply}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_site_role_releases_an_address_that_the_configuration_names() {
    let site = site_with_ann_and_bob().await;
    site.configure("[[rewrite]]\nfrom = 'x@other.test'\nto = 'Bob+x@own.test'");
    let token = site.token(&grant(Role::Domain, Some(&["own.test"]))).await;
    for (address, expected) in [(BOB, 403), (ANN, 200)] {
        site.run(
            "lifecycle/account-rename",
            json!({"from": address, "to": format!("new.{address}")}),
        )
        .await;
        let body = json!({"address": address});
        let (status, reply) = site.call(&token, "lifecycle/address-release", &body).await;
        assert_eq!(status, expected, "{address}: {reply}");
        site.run("lifecycle/address-release", body).await;
    }
}
