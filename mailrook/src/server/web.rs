//! The public HTTPS site of this node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::Router;
use futures::future::{BoxFuture, FutureExt};
use mailrook_admin_server::{PublicSite, ServerHost, mx_hosts};
use mailrook_auth::BrowserLogins;
use mailrook_config::{Config, ListenAddress, MtaStsConfig, WebConfig};
use mailrook_dns::Resolve;
use mailrook_net::ShutdownSignal;
use mailrook_store_api::AccountDirectory;
use mailrook_store_client::StoreClient;
use mailrook_types::Domain;
use mailrook_web::{
    ConnectionSecurity, GuardedClient, ImageFetcher, MailServer, MailServerProtocol, Site,
    SiteUnavailable, WebPushServices,
};
use tokio::sync::Mutex;

use super::running_server::RunningServer;

/// Services for mail clients with their standard ports, in order of preference within each
/// protocol.
const MAIL_SERVICES: [(&str, MailServerProtocol, ConnectionSecurity, u16); 6] = {
    use ConnectionSecurity::{StartTls, Tls};
    use MailServerProtocol::{Imap, Pop3, Submission};
    [
        ("imaps", Imap, Tls, 993),
        ("imap", Imap, StartTls, 143),
        ("pop3s", Pop3, Tls, 995),
        ("pop3", Pop3, StartTls, 110),
        ("submissions", Submission, Tls, 465),
        ("submission", Submission, StartTls, 587),
    ]
};

/// Time for which the list of mail hosts is cached. Querying all nodes is too expensive for an
/// unauthenticated request.
const HOSTS_KEPT: Duration = Duration::from_secs(60);

/// Returns the public HTTPS site that the domains' DNS records point to; `None` if this node serves
/// none.
pub(super) fn public_site(config: &Config) -> Option<PublicSite> {
    let mta_sts = match config.web.mta_sts {
        MtaStsConfig::Off => None,
        MtaStsConfig::Testing => Some("testing"),
        MtaStsConfig::Enforce => Some("enforce"),
    };
    config.listen.serves_site().then(|| PublicSite { host: mail_host(config).clone(), mta_sts })
}

/// HTTP client for untrusted URLs, with the same DNS resolver and trust roots as outbound mail;
/// `None` on a node without a resolver or an HTTPS port.
pub(super) fn guarded_client(
    running: &RunningServer,
    dns: Option<&Arc<dyn Resolve>>,
) -> Result<Option<GuardedClient>, String> {
    let config = running.config.read();
    let Some(dns) = dns.filter(|_| config.listen.serves_site()) else {
        return Ok(None);
    };
    let roots = mailrook_net::trusted_roots(config.outgoing.ca_file.as_deref())?;
    Ok(Some(GuardedClient::new(Arc::clone(dns), roots)))
}

/// Router for the outbound requests that the server makes on behalf of the webmail: remote images
/// and unsubscribe links.
pub(super) fn outbound_router(
    outbound: Option<(&GuardedClient, &Arc<dyn Resolve>)>,
    store: &StoreClient,
    logins: &Arc<BrowserLogins>,
) -> Router {
    let Some((client, dns)) = outbound else {
        return Router::new();
    };
    let images = mailrook_web::image_router(Arc::clone(logins), ImageFetcher::new(client.clone()));
    images.merge(mailrook_web::unsubscribe_router(
        Arc::clone(logins),
        Arc::new(store.clone()),
        Arc::clone(dns),
        client.clone(),
    ))
}

/// Dependencies of JMAP push subscriptions. The site's URL is sent to push services as the
/// operator's contact.
pub(super) fn web_push(
    running: &RunningServer,
    client: GuardedClient,
    shutdown: &ShutdownSignal,
) -> WebPushServices {
    let contact = format!("https://{}", mail_host(&running.config.read()));
    let counters = Arc::clone(&running.web_push);
    WebPushServices::new(client, contact, counters, shutdown.clone())
}

/// Host name that mail clients connect to.
pub(super) fn mail_host(config: &Config) -> &Domain {
    config.web.mail_host.as_ref().unwrap_or(&config.hostname)
}

/// This node's view of the public site's mail servers and domains.
pub(super) struct NodeSite {
    running: Arc<RunningServer>,
    directory: Arc<dyn AccountDirectory>,
    /// Cached MX hosts. The lock is held during a refresh, so that concurrent requests trigger only
    /// one query.
    mx_hosts: Mutex<Option<(Instant, Vec<Domain>)>>,
}

impl NodeSite {
    pub(super) fn new(
        running: Arc<RunningServer>,
        directory: Arc<dyn AccountDirectory>,
    ) -> Arc<NodeSite> {
        Arc::new(NodeSite { running, directory, mx_hosts: Mutex::default() })
    }
}

impl Site for NodeSite {
    fn has_domain<'a>(
        &'a self,
        domain: &'a Domain,
    ) -> BoxFuture<'a, Result<bool, SiteUnavailable>> {
        let known = self.directory.has_domain(domain);
        async { known.await.map_err(|_| SiteUnavailable) }.boxed()
    }

    fn mail_servers(&self) -> Vec<MailServer> {
        let config = self.running.config.read();
        let services = config.listen.services();
        let server = |(name, protocol, security, usual_port)| {
            let (_, addresses) = services.iter().find(|(service, _)| *service == name)?;
            let port = match addresses.first() {
                Some(ListenAddress::Any(port)) => *port,
                Some(ListenAddress::Tcp(address)) => address.port(),
                Some(ListenAddress::Systemd(_)) => usual_port,
                Some(ListenAddress::Unix(_)) | None => return None,
            };
            Some(MailServer { protocol, host: mail_host(&config).clone(), port, security })
        };
        MAIL_SERVICES.into_iter().filter_map(server).collect()
    }

    fn mx_hosts(&self) -> BoxFuture<'_, Vec<Domain>> {
        async move {
            let mut known = self.mx_hosts.lock().await;
            if let Some((asked, hosts)) = &*known
                && asked.elapsed() < HOSTS_KEPT
            {
                return hosts.clone();
            }
            let status = ServerHost::status(&*self.running).await;
            // Senders then keep their cached policy, which is better than a policy that omits some
            // hosts.
            if status.cluster_unreached.is_some() {
                return Vec::new();
            }
            let hosts = mx_hosts(status);
            *known = Some((Instant::now(), hosts.clone()));
            hosts
        }
        .boxed()
    }

    fn config(&self) -> WebConfig {
        self.running.config.read().web.clone()
    }
}
