//! Probes of the ways to log in through the identity provider, and their problems in `status`.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_auth::SubjectBinding;
use mailrook_config::{AgreementScope, Config, OauthConfig};
use mailrook_oauth::{OidcClient, TokenVerifier};
use mailrook_store_api::AccountDirectory;
use mailrook_supervisor::Supervisor;
use mailrook_types::Domain;
use parking_lot::Mutex;

use super::services::Services;

/// Interval between health probes of the identity provider.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Health of the logins that `[oauth]` configures on this node.
#[derive(Default)]
pub(super) struct OauthHealth {
    /// Client of the webmail; unset without single sign-on.
    pub(super) webmail: OnceLock<Arc<OidcClient>>,
    /// Client of the console; unset without single sign-on.
    pub(super) console: OnceLock<Arc<OidcClient>>,
    /// Reason why bearer tokens cannot be verified.
    token_failure: Mutex<Option<String>>,
    /// Number of accounts that are bound to another provider; `None` until they are counted.
    stale_bindings: Mutex<Option<usize>>,
}

impl OauthHealth {
    /// Starts probing, if this node uses the provider. The clients must already be set.
    pub(super) fn start(
        self: &Arc<Self>,
        config: &Config,
        services: &Services,
        jobs: &mut Supervisor,
    ) {
        let has_clients = AgreementScope::Clients.includes(config);
        let tokens = services.logins.tokens.clone().filter(|_| has_clients);
        let is_used = tokens.is_some() || self.clients().next().is_some();
        let Some(oauth) = config.oauth.clone().filter(|_| is_used) else {
            return;
        };
        let context = (Arc::clone(self), tokens, Arc::clone(&services.directory), oauth);
        jobs.spawn("oauth-probe", context, |(health, tokens, directory, oauth)| {
            Box::pin(async move {
                loop {
                    health.probe_provider(tokens.as_deref()).await;
                    health.count_stale_bindings(&**directory, oauth).await;
                    tokio::time::sleep(PROBE_INTERVAL).await;
                }
            })
        });
    }

    /// Reports each way to log in that is failing on this node.
    pub(super) fn problems(&self, host: &Domain) -> Vec<Finding> {
        let advice = "Check the identity provider, and the settings in [oauth]. Open sessions and \
                      logins with a password are not affected.";
        let mut found = Vec::new();
        for (name, client) in self.clients() {
            let text = |reason| format!("Single sign-on for the {name} is failing: {reason}.");
            found.extend(client.problem().map(|reason| (text(reason), advice)));
        }
        if let Some(reason) = &*self.token_failure.lock() {
            found.push((format!("Logins with OAuth tokens are failing: {reason}."), advice));
        }
        if let Some(count @ 1..) = *self.stale_bindings.lock() {
            found.push((
                format!(
                    "Accounts that are bound to another issuer or subject claim cannot log in \
                     through the identity provider: {count}."
                ),
                "If you have changed oauth.issuer or oauth.subject_claim on purpose, restart all \
                 nodes with the new value, then run `mailrook account sso rebind --all`. The \
                 count is updated every 30 seconds.",
            ));
        }
        let finding = |(text, advice): (String, &str)| {
            let finding = Finding::new(Severity::Warning, "node", host, text);
            finding.with_advice(advice).in_subsystem(Subsystem::Oauth)
        };
        found.into_iter().map(finding).collect()
    }

    fn clients(&self) -> impl Iterator<Item = (&'static str, &Arc<OidcClient>)> {
        let webmail = self.webmail.get().map(|client| ("webmail", client));
        let console = self.console.get().map(|client| ("console", client));
        webmail.into_iter().chain(console)
    }

    async fn probe_provider(&self, tokens: Option<&TokenVerifier>) {
        if let Some(tokens) = tokens {
            let failure = tokens.probe().await;
            *self.token_failure.lock() = failure;
        }
        for client in [&self.webmail, &self.console] {
            if let Some(client) = client.get() {
                client.probe().await;
            }
        }
    }

    /// Counts until none is left: the count reads all bindings, and the settings that make them
    /// stale change only at a restart.
    async fn count_stale_bindings(&self, directory: &dyn AccountDirectory, oauth: &OauthConfig) {
        if *self.stale_bindings.lock() == Some(0) {
            return;
        }
        // The store's own problems are reported elsewhere, and the next probe tries again.
        if let Ok(count) = SubjectBinding::count_stale(directory, oauth).await {
            *self.stale_bindings.lock() = Some(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_auth::SubjectProvider;
    use mailrook_oauth::HttpUrl;
    use mailrook_shared_state::policies;
    use mailrook_store_api::meta::{MetaCommand, MetaReply, NewAccount};
    use mailrook_store_memory::MemoryCluster;
    use mailrook_test_issuer::TestIssuer;
    use mailrook_types::Address;

    use super::*;

    fn found(health: &OauthHealth) -> String {
        let problems = health.problems(&Domain::parse("m.test").unwrap());
        problems.into_iter().map(|problem| problem.found).collect()
    }

    #[tokio::test]
    async fn unreachable_provider_of_the_console_is_reported() {
        let issuer = TestIssuer::new(&[]).await;
        issuer.set_unreachable(true);
        let client = OidcClient::new(issuer.client_settings()).unwrap();
        let health = OauthHealth::default();
        assert!(health.console.set(Arc::new(client)).is_ok());
        health.probe_provider(None).await;
        assert!(found(&health).contains("for the console is failing"));
    }

    #[tokio::test]
    async fn bindings_to_another_issuer_are_reported_until_the_rebind() {
        let cluster = MemoryCluster::new();
        let directory: &dyn AccountDirectory = &cluster;
        let address = Address::parse("u@a.test").unwrap();
        let add_domain = MetaCommand::AddDomain(address.domain.clone());
        directory.command(add_domain).await.unwrap();
        let add_account = MetaCommand::AddAccount(NewAccount {
            address,
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        });
        let MetaReply::Account(record) = directory.command(add_account).await.unwrap() else {
            panic!("the account was not added");
        };
        let binding = SubjectBinding {
            provider: Some(SubjectProvider {
                issuer: "https://old.test".to_owned(),
                claim: "sub".to_owned(),
            }),
            ..SubjectBinding::default()
        };
        let put = policies::put(SubjectBinding::key(record.id), &binding);
        let changed = policies::change(directory, vec![put]).await;
        changed.unwrap().unwrap();

        let oauth = OauthConfig::new(HttpUrl::parse("https://new.test").unwrap());
        let health = OauthHealth::default();
        health.count_stale_bindings(directory, &oauth).await;
        assert!(found(&health).contains("bound to another issuer"));
        assert_eq!(SubjectBinding::remove_all(directory).await.unwrap(), Ok(1));
        health.count_stale_bindings(directory, &oauth).await;
        assert_eq!(found(&health), "");
    }
}
