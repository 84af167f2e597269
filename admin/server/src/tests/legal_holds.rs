//! Setting and lifting legal holds.

use mailrook_admin_host::MigrationHost;
use mailrook_store_api::{
    DirectoryCalls, MailstoreCalls,
    meta::{AccountHome, DirectoryEdit, PolicyKind, Transaction, meta_command},
    shard::retention_call,
};

use super::*;

const ANN: &str = "ann@a.test";
const BOB: &str = "bob@b.test";

async fn run(handler: &RequestHandler, id: &str, body: Value) -> Result<Value, String> {
    let request = AdminRequest::from_operation(id, body.to_string().as_bytes()).unwrap();
    handler.handle(request).await.map(|reply| json!(reply)).map_err(|error| error.to_string())
}

async fn site() -> Server {
    let server = start();
    for (domain, address) in [("a.test", ANN), ("b.test", BOB)] {
        server.run("domain-add", json!({"domain": domain, "without_keys": true})).await;
        server.run("account-add", json!({"address": address})).await;
    }
    server
}

impl Server {
    async fn run(&self, id: &str, body: Value) -> Value {
        run(&self.handler, id, body).await.unwrap()
    }

    async fn id_of(&self, address: &str) -> AccountId {
        let record = self.twin.account_by_address(&Address::parse(address).unwrap()).await;
        record.unwrap().unwrap().id
    }

    /// True if the account's shard enforces a legal hold.
    async fn enforces(&self, address: &str) -> bool {
        let account = self.id_of(address).await;
        let state = self.twin.read_account(account, retention_call::state(account)).await;
        state.unwrap().unwrap().retention.has_legal_hold
    }
}

fn of_domain() -> Value {
    json!({"scope": {"domain": "a.test"}})
}

fn of_ann() -> Value {
    json!({"scope": {"account": ANN}})
}

#[tokio::test]
async fn legal_hold_is_in_force_until_the_last_one_is_lifted() {
    let server = site().await;
    let (alias, primary) = (Domain::parse("c.test").unwrap(), Domain::parse("a.test").unwrap());
    let add = mailrook_store_api::meta::MetaCommand::AddDomainAlias { alias, primary };
    server.twin.command(add).await.unwrap();
    server.run("legal-hold/set", json!({"scope": {"domain": "c.test"}, "reason": "case 1"})).await;
    assert!(server.enforces(ANN).await && !server.enforces(BOB).await);
    server.run("legal-hold/set", of_domain()).await;
    let list = server.run("legal-hold/list", json!({})).await;
    let hold = &list["legal_hold_reply"]["holds"][0];
    assert_eq!((&hold["scope"], &hold["reason"]), (&of_domain()["scope"], &json!("case 1")));
    for reason in ["case 2", "case 1"] {
        server
            .run("legal-hold/set", json!({"scope": {"domain": "a.test"}, "reason": reason}))
            .await;
    }
    let list = server.run("legal-hold/list", json!({})).await;
    assert_eq!(list["legal_hold_reply"]["holds"][0]["reason"], "case 1; case 2");

    server.run("legal-hold/set", of_ann()).await;
    let lifted = server.run("legal-hold/lift", of_ann()).await;
    assert_eq!(lifted["legal_hold_reply"]["outcome"]["held_accounts"], 1);
    assert!(server.enforces(ANN).await);
    let refusal = run(&server.handler, "account-remove", json!({"address": ANN})).await;
    assert!(refusal.unwrap_err().contains("a.test is under a legal hold"));
    server.run("legal-hold/lift", of_domain()).await;
    assert!(!server.enforces(ANN).await);

    let list = server.run("legal-hold/list", json!({})).await;
    assert_eq!(list["legal_hold_reply"]["holds"], json!([]));
}

#[tokio::test]
async fn legal_hold_fails_with_the_accounts_that_lack_it_and_can_be_repeated() {
    let server = site().await;
    let store = server.twin.connect_process();
    store.disconnect_at(1);
    let handler = RequestHandler { mailstore: Arc::new(store), ..server.handler.clone() };
    let error = run(&handler, "legal-hold/set", of_domain()).await.unwrap_err();
    assert!(error.contains("not yet in force for ann@a.test"), "{error}");
    server.run("legal-hold/set", of_domain()).await;
    assert!(server.enforces(ANN).await);
}

#[tokio::test]
async fn account_gets_the_legal_hold_of_its_new_domain() {
    let server = site().await;
    server.run("account-add", json!({"address": "cy@b.test"})).await;
    server.run("legal-hold/set", of_domain()).await;
    server.run("lifecycle/account-rename", json!({"from": BOB, "to": "bob@a.test"})).await;
    assert!(server.enforces("bob@a.test").await);
    // The LDAP sync renames in transactions.
    let (account, to) = (server.id_of("cy@b.test").await, Address::parse("cy@a.test").unwrap());
    let rename = Transaction(vec![DirectoryEdit::RenameAccount { account, to }]);
    server.twin.write(meta_command::transact(0, vec![rename])).await.unwrap().unwrap();
    assert!(server.enforces("cy@a.test").await);
}

#[tokio::test]
async fn restored_legal_hold_is_in_force_at_once() {
    let server = site().await;
    let policy = json!({"kind": PolicyKind::LEGAL_HOLD.0, "owner": {"account": ANN}, "name": "", "value": "{}"});
    let restore = server.handler.restore_policy(serde_json::from_value(policy).unwrap(), true);
    restore.await.unwrap();
    assert!(server.enforces(ANN).await);
}

/// Server on which every account that was ever assigned has been cut over.
struct MigratingHost;

impl MigrationHost for MigratingHost {
    fn handle(&self, _: AdminRequest) -> BoxFuture<'_, Result<AdminReply, AdminError>> {
        unreachable!()
    }

    fn is_migrating(&self, _: AccountId) -> BoxFuture<'_, Result<bool, AdminError>> {
        async { Ok(true) }.boxed()
    }

    fn is_cut_over(&self, account: AccountId) -> BoxFuture<'_, Result<bool, AdminError>> {
        self.is_migrating(account)
    }

    fn migrating_from(&self, _: String) -> BoxFuture<'_, Result<Option<Address>, AdminError>> {
        unreachable!()
    }

    fn forget(&self, _: AccountId) -> BoxFuture<'_, Result<(), AdminError>> {
        unreachable!()
    }
}

impl ServerHost for MigratingHost {
    fn migrations(&self) -> Option<Arc<dyn MigrationHost>> {
        Some(Arc::new(MigratingHost))
    }

    fn reporter(&self) -> DsnGenerator {
        StillHost.reporter()
    }

    fn status(&self) -> BoxFuture<'_, ServerStatus> {
        unreachable!()
    }

    fn health(&self) -> ServerHealth {
        unreachable!()
    }

    fn examined(&self) -> BoxFuture<'_, Result<ExaminationInput, String>> {
        unreachable!()
    }

    fn sessions(&self) -> Arc<dyn SessionHost> {
        unreachable!()
    }

    fn reload(&self) -> Result<ReloadResult, String> {
        unreachable!()
    }

    fn clear_errors(&self) {}

    fn stop(&self) {}

    fn public_site(&self) -> Option<crate::PublicSite> {
        None
    }

    fn cluster(&self) -> Option<Arc<dyn crate::ClusterHost>> {
        None
    }
}

#[tokio::test]
async fn legal_hold_waits_for_the_end_of_a_migration() {
    let server = site().await;
    let assign = meta_command::set_home(server.id_of(ANN).await, 0, AccountHome::Here);
    server.twin.write(assign).await.unwrap().unwrap();
    let handler = RequestHandler { host: Arc::new(MigratingHost), ..server.handler.clone() };
    for scope in [of_ann(), of_domain()] {
        let refusal = run(&handler, "legal-hold/set", scope).await.unwrap_err();
        assert!(refusal.contains("ann@a.test is being migrated"), "{refusal}");
    }
    run(&handler, "legal-hold/set", json!({"scope": {"account": BOB}})).await.unwrap();
}
