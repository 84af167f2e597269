//! Scripts of disabled accounts and of suspended domains.

use mailrook_directory::disablement::{DisabledBy, Disablement};
use mailrook_directory::domain_controls::DomainSuspension;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaCommand, PolicyChange},
};

use super::rig::{A, B, Rig, SENDER, address, mail};

const HOME: &str = "home@remote.test";
const COPY: &str = "copy@remote.test";

impl Rig {
    async fn change_policy(&self, change: PolicyChange) {
        let changed = policies::change(&self.cluster, vec![change]).await;
        changed.unwrap().unwrap();
    }

    /// Sets the state of `A`, and stores its record if there is one.
    async fn set_state(&self, enabled: bool, record: Option<Disablement>) {
        if let Some(record) = record {
            let key = Disablement::key(self.id(A).await);
            self.change_policy(policies::put(key, &record)).await;
        }
        let address = address(A);
        let command = MetaCommand::SetEnabled { address, enabled };
        self.cluster.command(command).await.unwrap();
    }
}

#[tokio::test]
async fn disabled_account_keeps_the_mail_that_would_leave_the_site() {
    for (script, queued) in [
        (r#"redirect "home@remote.test";"#, &[][..]),
        (r#"redirect "home@remote.test"; discard;"#, &[]),
        (r#"redirect "list@example.test";"#, &[]),
        (r#"redirect "b@example.test"; redirect "home@remote.test";"#, &[B]),
        (r#"notify "mailto:home@remote.test";"#, &[]),
        (r#"notify "mailto:list@example.test";"#, &[]),
        (r#"notify "mailto:SRS0%3Dx@example.test";"#, &[]),
        (r#"notify "mailto:b@example.test";"#, &[B]),
        (r#"vacation "I have left.";"#, &[SENDER]),
    ] {
        let rig = Rig::new().await;
        let list = MetaCommand::AddAlias {
            address: address("list@example.test"),
            targets: vec![address(HOME)],
        };
        rig.cluster.command(list).await.unwrap();
        rig.script(A, script).await;
        let record = Disablement::new(DisabledBy::Ldap);
        rig.set_state(false, Some(record)).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await, queued, "{script}");
        assert_eq!(rig.count(A, "INBOX").await, 1, "{script}");
    }
}

#[tokio::test]
async fn record_suspends_forwarding_and_scripts_separately() {
    let record = |suspends_forwarding, suspends_scripts| Disablement {
        by: DisabledBy::Site,
        suspends_forwarding,
        suspends_scripts,
    };
    for (enabled, record, queued) in [
        (false, Some(record(true, true)), &[][..]),
        (false, Some(record(false, true)), &[HOME]),
        (false, Some(record(true, false)), &[COPY]),
        (false, None, &[]),
        (true, Some(record(true, true)), &[COPY, HOME]),
    ] {
        let rig = Rig::new().await;
        rig.forward(&[HOME], false).await;
        rig.script(A, r#"redirect :copy "copy@remote.test";"#).await;
        rig.set_state(enabled, record).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await, queued, "{enabled} {record:?}");
    }
}

#[tokio::test]
async fn suspended_domain_stops_all_but_the_sites_scripts() {
    let (rig, domain) = (Rig::new().await, address(A).domain);
    rig.forward(&[HOME], false).await;
    rig.script(A, r#"vacation "Away.";"#).await;
    let of_domain = br#"require "copy"; redirect :copy "boss@remote.test";"#;
    let stored = rig.store.put_shared(Some(&domain), "before", of_domain);
    stored.await.unwrap();
    let of_site = r#"redirect :copy "copy@remote.test";"#;
    rig.site_script("before", of_site).await;
    let key = DomainSuspension::key(&domain);
    rig.change_policy(policies::put(key, &DomainSuspension::default())).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.queued().await, [COPY]);
    assert_eq!(rig.count(A, "INBOX").await, 1);
}
