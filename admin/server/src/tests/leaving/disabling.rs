//! The rank of a disable, and forwarding that outlasts one.

use super::*;

const USERS_EXITS: [&str; 3] = ["forwarding", "notification", "redirect"];

impl Site {
    async fn reported(&self) -> Vec<String> {
        let domain = Domain::parse("a.test").unwrap();
        let findings = self.node.admin.examine_disabled_forwardings(&domain).await;
        findings.into_iter().map(|finding| finding.found).collect()
    }

    async fn forwarding_problems(&self) -> String {
        let shown = self.run(json!({"command": "sieve-show", "address": ANN}));
        shown.await["sieve"]["forwarding_problems"].to_string()
    }
}

#[tokio::test(start_paused = true)]
async fn domain_role_undoes_only_its_own_disable() {
    let (site, role) = (Site::new(false).await, domain_role());
    let by_role = async |enabled| site.run_as(&role, set_enabled(enabled)).await;
    by_role(false).await.unwrap();
    by_role(true).await.unwrap();

    by_role(false).await.unwrap();
    site.run(set_enabled(false)).await;
    by_role(false).await.unwrap();
    let refusal = by_role(true).await.unwrap_err().to_string();
    assert!(refusal.contains("disabled by the site"), "{refusal}");
    site.run(set_enabled(true)).await;
    by_role(false).await.unwrap();
    by_role(true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn administrator_resumes_forwarding_and_scripts_separately() {
    let site = Site::new(false).await;
    site.run(set_enabled(false)).await;
    assert!(site.forwarding_problems().await.contains("is disabled"));
    assert_eq!(site.reported().await, NONE);

    site.run(forward_to("successor@far.test")).await;
    site.run(set_enabled(false)).await;
    assert_eq!(site.forwarding_problems().await, "[]");
    assert_eq!(site.exits(1).await, ["successor"]);

    site.run(json!({"command": "sieve-activate", "address": ANN, "name": "out"})).await;
    let exits = site.exits(2).await;
    assert_eq!(exits, ["notification", "redirect", "successor"]);

    site.run(set_enabled(true)).await;
    site.run(set_enabled(false)).await;
    assert_eq!(site.exits(3).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn offboarding_forwards_to_the_target_that_it_names() {
    let site = Site::new(false).await;
    let offboard = json!({"command": "lifecycle", "operation": "account-offboard",
        "address": ANN, "forward_to": ["forwarding@far.test"]});
    site.run(offboard).await;
    assert_eq!(site.exits(1).await, ["forwarding"]);
}

#[tokio::test(start_paused = true)]
async fn offboarding_reports_the_forwarding_that_it_resumes() {
    let site = Site::new(false).await;
    site.run(forward_to("home@far.test")).await;
    site.run(set_enabled(false)).await;
    for (dry_run, resumes) in [(true, true), (false, true), (false, false)] {
        let offboard = json!({"command": "lifecycle", "operation": "account-offboard",
            "address": ANN, "forward_to": ["home@far.test"], "dry_run": dry_run});
        let reply = site.run(offboard).await.to_string();
        assert_eq!(reply.contains("resumed"), resumes, "{reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn account_shows_who_disabled_it_and_the_suspension_of_its_domain() {
    let site = Site::new(false).await;
    let shown = async |field: &str| {
        let show = json!({"command": "account-show", "address": ANN});
        site.run(show).await["account"][field].take()
    };
    let by_role = site.run_as(&domain_role(), set_enabled(false)).await;
    by_role.unwrap();
    assert_eq!(shown("disabled_by").await, "domain");
    site.run(set_enabled(false)).await;
    assert_eq!(shown("disabled_by").await, "site");
    site.run(set_enabled(true)).await;
    assert_eq!(shown("disabled_by").await, Value::Null);

    assert_eq!(shown("domain_suspended").await, Value::Null);
    site.end(Ending::DomainSuspension).await;
    assert_eq!(shown("domain_suspended").await, true);
    let usage = json!({"command": "quota", "operation": "usage", "domain": "a.test"});
    let usage = site.run(usage).await["quota_reply"]["usage"].take();
    assert_eq!(usage["accounts"][0]["domain_suspended"], true);
}

#[tokio::test(start_paused = true)]
async fn enabling_in_ldap_resumes_forwarding() {
    let site = Site::new(true).await;
    site.end(Ending::LdapDisable).await;
    site.source.update(|all| all.users[0].disabled = false);
    site.sync().await;
    assert_eq!(site.exits(1).await, USERS_EXITS);
}

#[tokio::test(start_paused = true)]
async fn unrecorded_disable_suspends_forwarding() {
    let (site, role) = (Site::new(false).await, domain_role());
    disable_without_record(&site).await;
    assert_eq!(site.exits(1).await, NONE);
    let found = "ann@a.test is disabled, so it no longer forwards to forwarding@far.test.";
    assert_eq!(site.reported().await, [found]);
    let shown = site.run(json!({"command": "account-show", "address": ANN})).await;
    assert_eq!(shown["account"]["disabled_by"], "site");
    let remove = json!({"command": "account-remove", "address": ANN});
    assert!(site.run_as(&role, remove).await.is_err());
    assert!(site.run_as(&role, set_enabled(true)).await.is_err());

    site.run_as(&role, set_enabled(false)).await.unwrap();
    assert_eq!(site.reported().await, NONE);
    assert!(site.run_as(&role, set_enabled(true)).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn unrecorded_disable_resumes_only_what_an_administrator_sets() {
    let site = Site::new(false).await;
    disable_without_record(&site).await;
    site.run(forward_to("successor@far.test")).await;
    assert_eq!(site.exits(1).await, ["successor"]);
}

#[tokio::test(start_paused = true)]
async fn imported_forwarding_is_suspended_even_after_a_resumption() {
    let site = Site::new(false).await;
    site.run(set_enabled(false)).await;
    site.run(forward_to("successor@far.test")).await;
    let mut request = forward_to("home@far.test");
    request["suspend"] = json!(true);
    site.run(request).await;
    assert!(site.forwarding_problems().await.contains("is disabled"));
    assert_eq!(site.exits(1).await, NONE);
}

/// Disables Ann as release 0.2.0 does.
async fn disable_without_record(site: &Site) {
    use mailrook_store_api::{AccountDirectory, meta::MetaCommand};

    let disable = MetaCommand::SetEnabled { address: Address::parse(ANN).unwrap(), enabled: false };
    AccountDirectory::command(&site.cluster, disable).await.unwrap();
}
