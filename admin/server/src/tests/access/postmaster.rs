//! The site's postmaster, on a node whose hostname `m.test` is in no local domain.

use mailrook_types::Domain;

use super::*;

impl Site {
    async fn add_domains(&self, domains: &[&str]) {
        for domain in domains {
            self.advance_log_time(std::time::Duration::from_secs(1));
            let add = json!({"domain": domain, "without_keys": true});
            self.run("domain-add", add).await;
        }
    }

    async fn postmaster(&self, body: Value) -> Value {
        self.run("administrator/postmaster", body).await["administrator_reply"]["postmaster"].take()
    }

    async fn postmaster_warning(&self) -> String {
        let hostname = Domain::parse("m.test").unwrap();
        let finding = self.handler.examine_postmaster(&hostname).await.unwrap();
        finding.map(|finding| finding.found).unwrap_or_default()
    }
}

#[tokio::test(start_paused = true)]
async fn new_customer_does_not_become_the_postmaster() {
    let site = Site::without_domains();
    assert_eq!(site.postmaster(json!({})).await, Value::Null);
    site.add_domains(&["provider.test"]).await;
    assert_eq!(site.postmaster_warning().await, "");
    site.add_domains(&["acme.test"]).await;
    assert_eq!(site.postmaster(json!({})).await, "postmaster@provider.test");
    assert!(site.postmaster_warning().await.contains("Nobody chose"));

    site.postmaster(json!({"domain": "provider.test"})).await;
    assert_eq!(site.postmaster_warning().await, "");
    site.run("account-add", json!({"address": "ann@acme.test"})).await;
    assert!(site.postmaster_warning().await.contains("has no recipient"));
}

#[tokio::test(start_paused = true)]
async fn older_account_may_move_into_the_site_domain() {
    let site = Site::without_domains();
    site.add_domains(&["own.test", "acme.test"]).await;
    site.postmaster(json!({"domain": "own.test"})).await;
    site.run("account-add", json!({"address": "old@acme.test"})).await;
    let role = grant(Role::Domain, Some(&["own.test", "acme.test"]));
    let token = site.token(&role).await;
    let caller = Caller { site, token };
    let rename = json!({"from": "old@acme.test", "to": "old@own.test"});
    caller.get("lifecycle/account-rename", rename).await;
}

#[tokio::test(start_paused = true)]
async fn choice_outranks_the_hostname_which_outranks_the_first_domain() {
    let site = Site::without_domains();
    site.add_domains(&["acme.test", "m.test"]).await;
    assert_eq!(site.postmaster(json!({})).await, "postmaster@m.test");
    site.postmaster(json!({"domain": "acme.test"})).await;
    assert_eq!(site.postmaster(json!({})).await, "postmaster@acme.test");
}

// Key changes share a lock with other tests, so time is not paused.
#[tokio::test]
async fn postmaster_follows_a_rename_but_not_a_reused_name() {
    let site = Site::without_domains();
    site.add_domains(&["old.test", "zoo.test", "acme.test", "new.test"]).await;
    #[rustfmt::skip]
    let requests = [
        // With a key, the rename need not generate an RSA key.
        ("dkim-create", json!({"domain": "new.test", "algorithms": ["ed25519"], "selector": "x"})),
        ("lifecycle/domain-rename", json!({"from": "old.test", "to": "new.test"})),
        ("lifecycle/domain-alias-remove", json!({"alias": "old.test"})),
    ];
    for (id, body) in requests {
        site.run(id, body).await;
    }
    site.add_domains(&["old.test"]).await;
    assert_eq!(site.postmaster(json!({})).await, "postmaster@new.test");

    let removal = json!({"domain": "new.test"});
    let refusal = site.try_run("domain-remove", removal.clone()).await.unwrap_err();
    assert!(refusal.to_string().contains("admin postmaster DOMAIN"), "{refusal}");
    site.postmaster(json!({"domain": "acme.test"})).await;
    site.run("domain-remove", removal).await;
    site.add_domains(&["new.test"]).await;
    assert_eq!(site.postmaster(json!({})).await, "postmaster@acme.test");
}

#[tokio::test]
async fn site_mail_stays_when_the_alias_domain_of_the_hostname_is_removed() {
    let site = Site::without_domains();
    site.add_domains(&["acme.test", "own.test"]).await;
    let (alias, primary) = (Domain::parse("m.test").unwrap(), Domain::parse("own.test").unwrap());
    let add = mailrook_store_api::meta::MetaCommand::AddDomainAlias { alias, primary };
    site.handler.change(add).await.unwrap();
    site.run("lifecycle/domain-alias-remove", json!({"alias": "m.test"})).await;
    assert_eq!(site.postmaster(json!({})).await, "postmaster@own.test");
}

#[tokio::test(start_paused = true)]
async fn domain_role_cannot_take_the_mail_of_root_or_the_postmaster() {
    let site = Site::without_domains();
    site.add_domains(&["own.test", "acme.test"]).await;
    let role = grant(Role::Domain, Some(&["own.test", "acme.test"]));
    let token = site.token(&role).await;
    let caller = Caller { site, token };
    let (first, second) = ("first@own.test", "second@own.test");
    let denied = caller.assert_denied("account-add", json!({"address": first}), "postmaster");
    denied.await;

    let site = &caller.site;
    site.run("account-add", json!({"address": first})).await;
    caller.get("account-add", json!({"address": second})).await;
    #[rustfmt::skip]
    let requests = [
        ("password-set", json!({"address": first, "name": "main", "password": "x"})),
        ("account-remove", json!({"address": first})),
        ("account-add", json!({"address": "Root@own.test"})),
        ("alias-add", json!({"address": "postmaster@own.test", "targets": [second]})),
        ("domain-catch-all", json!({"domain": "own.test", "target": second})),
    ];
    for (id, body) in requests {
        caller.assert_denied(id, body, "the site's").await;
    }

    let alias = json!({"address": "postmaster@own.test", "targets": ["ops@remote.test"]});
    site.run("alias-add", alias).await;
    caller.get("vacation-off", json!({"address": first})).await;
}
