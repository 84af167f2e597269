//! Secrecy of legal holds.

use super::*;

const PEER: &str = "peer@own.test";

#[tokio::test(start_paused = true)]
async fn lesser_roles_find_no_trace_of_a_legal_hold() {
    let caller = Caller::new(&own(Role::Domain)).await;
    let site = &caller.site;
    let (peer, settings) = (json!({"address": PEER}), json!({"addresses": [PEER]}));
    let before = site.run("lifecycle/address-settings", settings.clone()).await;
    let (recorder, admin) = (site.record(), site.token(&RoleGrant::SITE).await);
    let set = json!({"scope": {"account": PEER}});
    assert_eq!(site.call(&admin, "legal-hold/set", &set).await.0, 200);
    let (_, refusal) = site.call(&admin, "account-remove", &peer).await;
    assert!(refusal.contains("legal hold"), "{refusal}");
    caller.assert_denied("account-remove", peer, "removing peer@own.test requires the site").await;
    assert_eq!(site.run("lifecycle/address-settings", settings).await, before);
    recorder.stop().await;

    let reader = site.token(&grant(Role::ReadOnly, None)).await;
    for (token, is_told) in [(&admin, true), (&reader, false), (&caller.token, false)] {
        let (status, log) = site.call(token, "trace/audit", &json!({})).await;
        let told = (status, log.contains("legal-hold-set"), log.contains("legal hold"));
        assert_eq!(told, (200, is_told, is_told), "{log}");
    }
}
