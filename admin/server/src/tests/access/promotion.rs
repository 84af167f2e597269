//! Credentials that would open more than they were issued for.

use std::time::Duration;

use mailrook_auth::SubjectBinding;
use mailrook_types::Address;

use super::*;

const ANN: &str = "ann@own.test";
const BOB: &str = "bob@own.test";

async fn site_with_ann_and_bob() -> Site {
    let site = Site::without_domains();
    for domain in ["own.test", "other.test"] {
        site.run("domain-add", json!({"domain": domain, "without_keys": true})).await;
    }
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
        let put = mailrook_policies::put(SubjectBinding::key(record.id), &binding);
        mailrook_policies::change(&*site.handler.directory, vec![put]).await.unwrap().unwrap();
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
