//! Server process with sessions of several domains, one to a page.

use std::sync::{Mutex, OnceLock};

use mailrook_trace::Tracer;

use super::super::*;

const USERS: [&str; 5] =
    ["user@own.test", "canary@other.test", "user@other.test", "admin@own.test", "peer@other.test"];

/// Open sessions, the tracer of a test that records, `login.masters`, and a configuration
/// that overrides it.
#[derive(Clone)]
pub(in crate::tests) struct Host(
    pub(in crate::tests) Arc<Mutex<Vec<SessionInfo>>>,
    pub(in crate::tests) Arc<OnceLock<Tracer>>,
    pub(in crate::tests) Arc<Mutex<Vec<Address>>>,
    pub(in crate::tests) Arc<Mutex<Option<mailrook_config::Config>>>,
);

impl Host {
    pub(in crate::tests) fn new() -> Host {
        let sessions = USERS.iter().enumerate().map(|(at, user)| SessionInfo {
            id: format!("m1-{at}"),
            user: Some((*user).to_owned()),
            ..one_session()
        });
        let sessions = Arc::new(Mutex::new(sessions.collect()));
        Host(sessions, Arc::default(), Arc::default(), Arc::default())
    }

    fn find(&self, selects: impl Fn(&&SessionInfo) -> bool) -> Option<SessionInfo> {
        self.0.lock().unwrap().iter().find(selects).cloned()
    }
}

impl ServerHost for Host {
    fn reporter(&self) -> DsnGenerator {
        StillHost.reporter()
    }

    fn site_addresses(&self) -> crate::NodeAddresses {
        match &*self.3.lock().unwrap() {
            Some(config) => crate::NodeAddresses::of(config),
            None => crate::NodeAddresses {
                node: "m1".to_owned(),
                masters: self.2.lock().unwrap().clone(),
                ..StillHost.site_addresses()
            },
        }
    }

    fn smtp_clients(&self) -> Vec<mailrook_config::SmtpClientConfig> {
        self.3.lock().unwrap().iter().flat_map(|config| config.smtp_client.clone()).collect()
    }

    fn tracer(&self) -> Tracer {
        self.1.get().cloned().unwrap_or_default()
    }

    fn status(&self) -> BoxFuture<'_, ServerStatus> {
        async { status(vec!["canary".to_owned()]) }.boxed()
    }

    fn health(&self) -> ServerHealth {
        health(Vec::new())
    }

    fn examined(&self) -> BoxFuture<'_, Result<ExaminationInput, String>> {
        StillHost.examined()
    }

    fn sessions(&self) -> Arc<dyn SessionHost> {
        Arc::new(self.clone())
    }

    fn reload(&self) -> Result<ReloadResult, String> {
        StillHost.reload()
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

impl SessionHost for Host {
    fn list(
        &self,
        filter: SessionFilter,
        _node: Option<String>,
        after: Option<String>,
    ) -> BoxFuture<'_, Result<SessionPage, AdminError>> {
        let found = self.find(|of| {
            Some(&of.id) > after.as_ref() && filter.takes(&of.service, of.user.as_deref(), None)
        });
        let page = SessionPage {
            next: found.as_ref().map(|session| session.id.clone()),
            sessions: Vec::from_iter(found),
            ..SessionPage::default()
        };
        async { Ok(page) }.boxed()
    }

    fn show(&self, id: String) -> BoxFuture<'_, Result<SessionDetail, AdminError>> {
        let (found, stalls) = (self.find(|session| session.id == id), Vec::new());
        let detail = found.map(|session| SessionDetail { session, stalls });
        async { detail.ok_or(AdminError::Refused("no such session".to_owned())) }.boxed()
    }

    fn loads(&self) -> BoxFuture<'_, AccountLoads> {
        OneSession.loads()
    }

    fn end_of_password(
        &self,
        user: Address,
        account: AccountId,
        _password: String,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>> {
        self.end(SessionTarget::User(user), Some(account), reason)
    }

    fn end(
        &self,
        whom: SessionTarget,
        _account: Option<AccountId>,
        _reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>> {
        self.0.lock().unwrap().retain(|session| match &whom {
            SessionTarget::Session(id) => session.id != *id,
            SessionTarget::User(user) => session.user != Some(user.to_lowercase().to_string()),
        });
        async { Ok(SessionsEnded::default()) }.boxed()
    }
}
