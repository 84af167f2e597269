//! Full quotas, public roots and computed folder names.

use mailrook_store_api::{
    DirectoryCalls,
    meta::{MetaCommand, meta_command},
};
use mailrook_test_providers::MockServer;
use mailrook_types::Address;

use super::{
    providers::{add, assert_holds, rig},
    rig::{Rig, USER, complete},
    shared_folders::keep_names,
};
use crate::{
    Exceptions, SyncItem, SyncReport, names::LocalUser, plan::Plan, remote::Remote,
    script_references::check_script, scripts::RemoteScripts,
};

fn announce_namespaces(rig: &Rig, namespaces: &'static str) {
    *rig.control.edit.lock() = Some(Box::new(move |line: &str| {
        (line.starts_with("* NAMESPACE")).then(|| format!("* NAMESPACE {namespaces}\r\n"))
    }));
}

#[tokio::test]
async fn full_quota_is_a_failure_until_it_is_accepted() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    for (storage_bytes, messages, failed) in
        [(Some(9), None, 1), (None, Some(1), 1), (Some(1 << 20), Some(2), 0)]
    {
        let mut rig = rig(&server).await;
        let command = MetaCommand::SetQuota {
            address: Address::parse(USER).unwrap(),
            storage_bytes,
            messages,
        };
        rig.cluster.write(meta_command::any(command)).await.unwrap().unwrap();
        let findings = rig.worker().survey_names().await.unwrap().findings;
        assert_eq!(findings.iter().any(|it| it.item == SyncItem::Quota), failed > 0);
        assert_eq!(rig.worker().survey().await.unwrap().report.failed, failed);
        assert_eq!(rig.worker().final_delta().await.unwrap().failed, failed);
        rig.options.exceptions.accept("quota").unwrap();
        complete(rig.worker().final_delta().await);
    }
}

#[tokio::test]
async fn public_root_is_copied_only_with_the_owner_of_the_public_folders() {
    let server = MockServer::microsoft365().await;
    add(&server, &["Public"], 1);
    for is_owner in [false, true] {
        let mut rig = rig(&server).await;
        announce_namespaces(&rig, r#"(("" "/")) NIL (("Public/" "/"))"#);
        keep_names(&rig, if is_owner { rig.account } else { rig.colleague }).await;
        complete(rig.worker().sync().await);
        match is_owner {
            true => assert_holds(&rig.here().await, &[("Public Folders", &[1])]),
            false => assert_holds(&rig.here().await, &[]),
        }
    }
}

#[tokio::test]
async fn computed_folder_name_is_noted_if_the_separator_changes() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let rig = rig(&server).await;
    let text = br#"require ["fileinto", "mailbox", "variables"]; fileinto :create "${box}";"#;
    let scripts =
        RemoteScripts { texts: [("main".to_owned(), Ok(text.to_vec()))].into(), active: None };
    for (namespaces, notes) in [(r#"(("" "/")) NIL NIL"#, 0), (r#"(("" ".")) NIL NIL"#, 1)] {
        announce_namespaces(&rig, namespaces);
        let mut remote = Remote::new(rig.relayed.clone(), Exceptions::default());
        remote.local_user = Some(LocalUser { address: Address::parse(USER).unwrap(), view: None });
        let plan = Plan::read(&mut remote, &mut SyncReport::default()).await.unwrap();
        let mut report = SyncReport::default();
        check_script(&rig.stores, &plan, &scripts, "main", &mut report).await.unwrap();
        assert_eq!(report.notes.len(), notes, "{namespaces}");
    }
}
