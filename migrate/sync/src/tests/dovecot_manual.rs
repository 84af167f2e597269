//! Remedies in docs/guides/migration/sources.md.

use std::{fs, process::Command};

use mailrook_imap_client::{Login, MasterForm};
use mailrook_tests::old_server::{
    MASTER_PASSWORD, MASTER_USER, OldServer as Server, OldServerOptions, Software,
};

use super::rig::{Rig, complete};
use crate::OldServer;

#[tokio::test]
#[ignore = "needs --system"]
async fn script_in_a_regular_file_is_copied_after_doveadm_has_stored_it() {
    let server = Server::dovecot(1).unwrap();
    let (mut rig, account) = (Rig::new(&server, 0).await, &server.accounts()[0]);
    complete(rig.worker().sync().await);
    let file = server.maildir(account).with_file_name(".dovecot.sieve");
    fs::write(&file, "keep;\n").unwrap();
    assert!(rig.worker().survey().await.unwrap().scripts.is_empty());

    let status = Command::new("doveadm")
        .arg("-c")
        .arg(server.dovecot_conf())
        .args(["sieve", "put", "-u", account.user.as_str(), "-a", "migrated"])
        .stdin(fs::File::open(file).unwrap())
        .status();
    assert!(status.unwrap().success());
    complete(rig.worker().sync().await);
    assert!(rig.stores.sieve.list(rig.account).await.unwrap().active.is_some());
}

#[tokio::test]
#[ignore = "needs --system"]
async fn master_user_needs_a_domain_if_dovecot_has_a_default_realm() {
    let mut options = OldServerOptions::new(Software::Dovecot, 1);
    options.more = "auth_default_realm = example.test\n".to_owned();
    let mut server = Server::start(options).unwrap();
    let mut old = Rig::imap_only(&server, 0).await.direct;
    for (domain, succeeds) in [("", false), ("@example.test", true)] {
        let master = format!("{MASTER_USER}{domain}");
        let file = server.dovecot_conf().with_file_name("masters");
        fs::write(file, format!("{master}:{{PLAIN}}{MASTER_PASSWORD}\n")).unwrap();
        server.restart().unwrap();
        old.login = Login::Master {
            user: server.accounts()[0].user.clone(),
            master,
            password: MASTER_PASSWORD.into(),
            form: MasterForm::Plain,
        };
        assert_eq!(old.imap().await.is_ok(), succeeds);
    }
}
