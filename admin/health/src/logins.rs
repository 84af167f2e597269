//! Login settings that cannot work with the accounts and domains in the directory.

use std::time::Duration;

use futures::future::BoxFuture;
use mailrook_account_sync::service::has_synced_accounts;
use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_server::{
    AccountBindings, BoundSetting, account_of_ldap_master, has_lesser_password,
};
use mailrook_config::{AgreementScope, Config};
use mailrook_directory::domain_controls::is_suspended;
use mailrook_store_api::{
    AccountDirectory, SharedTables, StoreError,
    meta::{Credential, CredentialScope},
};
use mailrook_types::{Address, Domain};
use parking_lot::Mutex;
use tokio::time::timeout;

/// Timeout for reading the directory, well within the time that a peer waits for a health report.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Settings of a node on which its logins depend.
#[derive(Clone, Debug)]
pub struct LoginSettings {
    host: Domain,
    has_ldap: bool,
    accepts_tokens: bool,
    masters: Vec<Address>,
    default_domain: Option<Domain>,
}

/// Problems of this node's login settings, as last found.
#[derive(Debug, Default)]
pub struct LoginHealth(Mutex<Vec<Finding>>);

impl LoginSettings {
    /// Returns the settings of a node; `None` if it takes no logins.
    pub fn of(config: &Config) -> Option<LoginSettings> {
        AgreementScope::Clients.includes(config).then(|| LoginSettings {
            host: config.hostname.clone(),
            has_ldap: config.ldap.is_some(),
            accepts_tokens: (config.oauth.as_ref()).is_some_and(|oauth| oauth.accepts_tokens()),
            masters: config.login.masters.clone(),
            default_domain: config.login.default_domain.clone(),
        })
    }

    fn problems<'a>(
        &'a self,
        directory: &'a dyn AccountDirectory,
        tables: &'a dyn SharedTables,
    ) -> BoxFuture<'a, Result<Vec<Finding>, StoreError>> {
        Box::pin(self.problems_unboxed(directory, tables))
    }

    async fn problems_unboxed(
        &self,
        directory: &dyn AccountDirectory,
        tables: &dyn SharedTables,
    ) -> Result<Vec<Finding>, StoreError> {
        let mut problems = Vec::new();
        let mut add = |subsystem, found: String, advice: String| {
            let finding = Finding::new(Severity::Warning, "node", &self.host, found);
            problems.push(finding.with_advice(advice).in_subsystem(subsystem));
        };
        if !self.has_ldap && has_synced_accounts(directory).await? {
            let found = format!(
                "{} has no [ldap] section, so accounts that are synced from LDAP cannot log in there.",
                self.host
            );
            let advice = "Add the section and reload. If LDAP is no longer used, run \
                          `mailrook account unlink --all`, and set the accounts' passwords.";
            add(Subsystem::Ldap, found, advice.to_owned());
        }
        let bindings = AccountBindings::read(BoundSetting::Masters, directory).await?;
        for master in &self.masters {
            if let Some((found, advice)) =
                self.outdated(master, &bindings, directory, tables).await?
            {
                add(Subsystem::Configuration, found, advice);
            } else if let Some((cause, command)) =
                self.obstacle_of(master, directory, tables).await?
            {
                let found = format!("The master {master} cannot log in: {cause}.");
                let advice = format!(
                    "Run `mailrook {command}`, or remove the address from login.masters and restart."
                );
                add(Subsystem::Configuration, found, advice);
            }
        }
        // With LDAP, names without a domain are also looked up as login attributes.
        if let Some(domain) = self.default_domain.as_ref().filter(|_| !self.has_ldap)
            && !directory.has_domain(domain).await?
        {
            let found = format!(
                "Logins without a domain fail: login.default_domain {domain} is not a local domain."
            );
            let advice =
                format!("Run `mailrook domain add {domain}`, or correct the setting and restart.");
            add(Subsystem::Configuration, found, advice);
        }
        Ok(problems)
    }

    /// Describes an entry that no longer names the account that it is bound to, with advice.
    async fn outdated(
        &self,
        entry: &Address,
        bindings: &AccountBindings,
        directory: &dyn AccountDirectory,
        tables: &dyn SharedTables,
    ) -> Result<Option<(String, String)>, StoreError> {
        if !bindings.contains(entry) {
            return Ok(None);
        }
        let rebind = format!(
            "To make a new owner of the address a master, run `mailrook admin master {entry}`."
        );
        let Some(bound) = bindings.account(entry, directory).await? else {
            return Ok(Some((
                format!("The master {entry} cannot log in: its account was removed."),
                format!("Remove the address from login.masters and restart. {rebind}"),
            )));
        };
        let named = match directory.login_account(&entry.to_string()).await? {
            Some(account) => Some(account.record.id),
            None => {
                let domain = self.default_domain.as_ref();
                let by_name = account_of_ldap_master(entry, domain, tables, directory).await?;
                by_name.map(|record| record.id)
            }
        };
        Ok((named != Some(bound.id)).then(|| {
            let now = &bound.address;
            (
                format!("The master {entry} was renamed, and now logs in as {now}."),
                format!("List {now} in login.masters instead, and restart. {rebind}"),
            )
        }))
    }

    /// Returns the reason why a master cannot log in, with the command that removes it.
    async fn obstacle_of(
        &self,
        master: &Address,
        directory: &dyn AccountDirectory,
        tables: &dyn SharedTables,
    ) -> Result<Option<(&'static str, String)>, StoreError> {
        let default_domain = self.default_domain.as_ref();
        let by_name = match self.has_ldap {
            true => account_of_ldap_master(master, default_domain, tables, directory).await?,
            false => None,
        };
        // A token cannot name an account by its LDAP login name.
        let accepts_tokens = self.accepts_tokens && by_name.is_none();
        let name = by_name.map_or_else(|| master.to_string(), |record| record.address.to_string());
        let Some(account) = directory.login_account(&name).await? else {
            return Ok(Some(match directory.has_domain(&master.domain).await? {
                true => ("there is no such account", format!("account add {master}")),
                false => ("its domain is not local", format!("domain add {}", master.domain)),
            }));
        };
        let (record, address) = (&account.record, &account.record.address);
        let reads_mail = |known: &Credential| {
            known.opens(CredentialScope::Imap) || known.opens(CredentialScope::Pop3)
        };
        Ok(if !record.enabled {
            Some(("its account is disabled", format!("account enable {address}")))
        } else if is_suspended(directory, &address.domain).await? {
            Some(("its domain is suspended", format!("domain resume {}", address.domain)))
        } else if has_lesser_password(record.id, directory).await? {
            let cause = "an administrator with fewer rights has set one of its passwords";
            Some((cause, format!("account lockout {address}")))
        } else if !accepts_tokens && !record.credentials.iter().any(reads_mail) {
            let command = format!("account password add {address} master --app");
            Some(("it has no password for IMAP or POP3", command))
        } else {
            None
        })
    }
}

impl LoginHealth {
    /// Checks the settings against the directory. If that is unavailable, which is reported
    /// separately, the last result stays.
    pub async fn refresh(
        &self,
        settings: Option<LoginSettings>,
        store: &(impl AccountDirectory + SharedTables),
    ) {
        if let Some(settings) = settings
            && let Ok(Ok(problems)) = timeout(READ_TIMEOUT, settings.problems(store, store)).await
        {
            *self.0.lock() = problems;
        }
    }

    /// Returns the problems that the last check found.
    pub fn problems(&self) -> Vec<Finding> {
        self.0.lock().clone()
    }
}

/// Reports that LDAP has refused `count` users in a row whose passwords it accepted before.
pub fn refused_ldap_users(host: &Domain, count: u32) -> Finding {
    let found = format!(
        "LDAP has refused the last good passwords of {count} users on {host}, and accepted nobody since."
    );
    let advice = "`mailrook account sync --explain LOGIN --password` on that node shows the step \
                  that fails. Check ldap.user_filter and ldap.disabled_filter, and that the server \
                  has the passwords and lets users bind.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Ldap)
}

/// Reports that recent logins have found no LDAP entry for `count` enabled accounts.
pub fn missing_ldap_users(host: &Domain, count: usize) -> Finding {
    let found =
        format!("Logins of {count} users failed on {host}: LDAP has no entry for their accounts.");
    let advice = "Run `mailrook account sync --dry-run` on that node, and check ldap.id_attribute, \
                  ldap.user_filter and ldap.base_dn. If these users have left, a sync disables them.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Ldap)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_account_sync::Link;
    use mailrook_directory::domain_controls::DomainSuspension;
    use mailrook_shared_state::policies;
    use mailrook_shared_state::{Change, Codec, Table, table_ids::LDAP_LOGIN_NAMES};
    use mailrook_store_api::meta::{
        MetaCommand, MetaReply, NewAccount, PolicyChange, PolicyKey, PolicyKind, PolicySubject,
    };
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::AccountId;

    use super::*;

    const LDAP: &str = "[ldap]\nurls = [\"ldaps://l.test\"]\npreset = \"openldap\"\n\
                        bind_dn = \"cn=m\"\nbind_password_file = \"p\"\nbase_dn = \"dc=test\"";

    fn settings(more: &str) -> Option<LoginSettings> {
        let text = format!(
            "hostname = \"m.test\"\n{more}\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n"
        );
        LoginSettings::of(&Config::parse(&text, Path::new("/etc/m.toml")).unwrap())
    }

    /// Returns the problems with their advice, as one text.
    async fn found(cluster: &MemoryCluster, more: &str) -> String {
        let health = LoginHealth::default();
        health.refresh(settings(more), cluster).await;
        let line = |problem: Finding| problem.found + &problem.advice.unwrap();
        health.problems().into_iter().map(line).collect()
    }

    async fn change(cluster: &MemoryCluster, command: MetaCommand) -> MetaReply {
        let reply = AccountDirectory::command(cluster, command).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
        reply
    }

    fn user() -> Address {
        Address::parse("u@a.test").unwrap()
    }

    fn add_user(credential: Option<Credential>) -> MetaCommand {
        MetaCommand::AddAccount(NewAccount {
            address: user(),
            credential,
            quota_storage_bytes: None,
            quota_messages: None,
        })
    }

    #[tokio::test(start_paused = true)]
    async fn node_without_ldap_is_reported_while_accounts_are_synced() {
        let cluster = MemoryCluster::new();
        change(&cluster, MetaCommand::AddDomain(user().domain)).await;
        assert_eq!(found(&cluster, "").await, "");
        let added = change(&cluster, add_user(Some(Credential::ldap("id")))).await;
        let MetaReply::Account(record) = added else {
            panic!("{added:?}");
        };
        let key = Link::key(PolicySubject::Account(record.id));
        let link = policies::put(key, &Link::default());
        change(&cluster, MetaCommand::ChangePolicies(vec![link])).await;
        assert!(found(&cluster, "").await.contains("m.test has no [ldap]"));
        assert_eq!(found(&cluster, LDAP).await, "");

        // The problem does not vanish with the directory.
        let (health, node) = (LoginHealth::default(), cluster.connect_process());
        health.refresh(settings(""), &node).await;
        node.set_reachable(false);
        health.refresh(settings(""), &node).await;
        assert_eq!(health.problems().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn each_obstacle_of_a_master_is_reported_until_its_step_is_taken() {
        let (cluster, masters) = (MemoryCluster::new(), "[login]\nmasters = [\"U@a.test\"]");
        let enable = |enabled| MetaCommand::SetEnabled { address: user(), enabled };
        let put_password =
            MetaCommand::PutCredential { address: user(), credential: Credential::ldap("id") };
        let key = DomainSuspension::key(&user().domain);
        let suspend = policies::put(key.clone(), &DomainSuspension::default());
        let policy = |change| MetaCommand::ChangePolicies(vec![change]);
        for (cause, advice, remedy) in [
            (None, "domain add a.test", MetaCommand::AddDomain(user().domain)),
            (None, "account add", add_user(None)),
            (None, "password add u@a.test master --app", put_password),
            (Some(enable(false)), "account enable u@a.test", enable(true)),
            (Some(policy(suspend)), "domain resume a.test", policy(policies::delete(key))),
        ] {
            if let Some(cause) = cause {
                change(&cluster, cause).await;
            }
            let text = found(&cluster, masters).await;
            assert!(text.contains(advice), "{advice}: {text}");
            change(&cluster, remedy).await;
        }
        assert_eq!(found(&cluster, masters).await, "");

        let id = cluster.account_by_address(&user()).await.unwrap().unwrap().id;
        let key = PolicyKey::of(PolicyKind::PASSWORD_SETTERS, PolicySubject::Account(id));
        let value = Some(b"{}".to_vec());
        change(&cluster, policy(PolicyChange { key, version_before: None, value })).await;
        assert!(found(&cluster, masters).await.contains("account lockout u@a.test"));
    }

    #[tokio::test(start_paused = true)]
    async fn master_listed_by_ldap_login_name_is_judged_by_its_account() {
        // The stored format of a login name: version, account and entry.
        const NAMES: Table<(u8, AccountId, String)> = Table::new(LDAP_LOGIN_NAMES, Codec::POSTCARD);
        let cluster = MemoryCluster::new();
        let config = format!("[login]\nmasters = [\"boss@corp.test\"]\n{LDAP}");
        change(&cluster, MetaCommand::AddDomain(user().domain)).await;
        let added = change(&cluster, add_user(Some(Credential::ldap("id")))).await;
        let MetaReply::Account(record) = added else {
            panic!("{added:?}");
        };
        assert!(found(&cluster, &config).await.contains("cannot log in"));
        let name = b"boss@corp.test".as_slice();
        let key = [[blake3::hash(name).as_bytes()[0] % 16].as_slice(), name].concat();
        let put = NAMES.put(&key, &(0, record.id, "id".to_owned()), None);
        Change::apply_all(&cluster, vec![put]).await.unwrap();
        assert_eq!(found(&cluster, &config).await, "");
        let disable = MetaCommand::SetEnabled { address: user(), enabled: false };
        change(&cluster, disable).await;
        let text = found(&cluster, &config).await;
        assert!(text.contains("account enable u@a.test"), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn renamed_or_removed_master_is_reported_despite_a_successor() {
        let (cluster, masters) = (MemoryCluster::new(), "[login]\nmasters = [\"U@a.test\"]");
        change(&cluster, MetaCommand::AddDomain(user().domain)).await;
        change(&cluster, add_user(Some(Credential::ldap("id")))).await;
        let record = cluster.account_by_address(&user()).await.unwrap().unwrap();
        let bindings = AccountBindings::read(BoundSetting::Masters, &cluster).await.unwrap();
        assert!(bindings.replace(&user(), Some(record.id), &cluster).await.unwrap());
        assert_eq!(found(&cluster, masters).await, "");

        let to = Address::parse("v@a.test").unwrap();
        change(&cluster, MetaCommand::RenameAccount { from: user(), to: to.clone() }).await;
        change(&cluster, add_user(Some(Credential::ldap("other")))).await;
        assert!(found(&cluster, masters).await.contains("logs in as v@a.test"));
        change(&cluster, MetaCommand::RemoveAccount(to)).await;
        assert!(found(&cluster, masters).await.contains("was removed"));
    }

    #[tokio::test(start_paused = true)]
    async fn default_domain_is_reported_until_it_is_local() {
        let (cluster, setting) = (MemoryCluster::new(), "[login]\ndefault_domain = \"a.test\"");
        assert!(found(&cluster, setting).await.contains("domain add a.test"));
        change(&cluster, MetaCommand::AddDomain(user().domain)).await;
        assert_eq!(found(&cluster, setting).await, "");
    }
}
