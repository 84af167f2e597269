//! Transport to external back ends, for users of local domains whose mail is not stored in this
//! cluster.
//!
//! Their mail is queued like any deferred local delivery, so
//! [`LocalTransport`](crate::LocalTransport) looks up which server holds the recipient's mail at
//! each attempt. The envelope sender is not rewritten.
//!
//! - `server`: a back end's LMTP or SMTP server, and connections to it.
//! - `verification`: asks the server whether a recipient exists.
//! - `seen_users`: remembers existing recipients who have no account.
//! - `session`: sends queued messages.
//! - `relay_denials`: remembers servers that do not accept a domain.
//! - `loops`: detects mail that a back end has sent back.

mod loops;
mod relay_denials;
mod seen_users;
mod server;
mod session;
mod verification;

use std::{sync::Arc, time::Duration};

use mailrook_cache::Cache;
use mailrook_smtp_proto::ForwardPath;
use mailrook_store_api::{
    AccountDirectory,
    meta::{AccountHome, BACKENDS_MAX, ExternalRecipient},
};
use mailrook_types::{Address, Domain, LocalPart};

pub use self::{
    loops::was_routed_to,
    relay_denials::RelayDenial,
    seen_users::{forget_backend_users, record_backend_user, seen_backend_users},
    verification::VerifiedResolution,
};
use self::{relay_denials::RelayDenials, server::DeliveryServer, verification::VerificationCache};
use crate::{DeliveryDiagnostic, SmtpTransport};
pub(crate) use session::BackendSession;

/// Time for which an unused server's TLS configuration and state are kept.
const SERVER_IDLE_MAX: Duration = Duration::from_secs(3600);

/// Transport to external back ends. Clones share all state.
#[derive(Clone)]
pub struct BackendTransport {
    directory: Arc<dyn AccountDirectory>,
    hostname: Domain,
    internet: Option<SmtpTransport>,
    /// Cached delivery servers, keyed by the name and epoch of their external back end.
    servers: Cache<(String, u64), Arc<DeliveryServer>>,
    verified: VerificationCache,
    denials: RelayDenials,
}

/// Recipient address and server at an external back end.
struct BackendTarget {
    server: Arc<DeliveryServer>,
    /// Forward-path for RCPT.
    path: ForwardPath,
}

impl BackendTransport {
    /// Creates a transport. `internet` reaches the primary MX hosts of the domains for which this
    /// cluster is a backup MX; without it, their mail is deferred.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        hostname: Domain,
        internet: Option<SmtpTransport>,
    ) -> BackendTransport {
        let servers = Cache::builder().max_capacity(BACKENDS_MAX);
        BackendTransport {
            directory,
            hostname,
            internet,
            servers: servers.time_to_idle(SERVER_IDLE_MAX).build(),
            verified: VerificationCache::new(),
            denials: RelayDenials::new(),
        }
    }

    /// Lists the last hour's relay denials, except those after which the back end accepted a
    /// recipient in the domain.
    pub fn relay_denials(&self) -> Vec<RelayDenial> {
        self.denials.list()
    }

    /// Finds a recipient's server and the name to use in RCPT. All errors are temporary. For spam,
    /// the subaddress `Junk` is dropped: it names this cluster's mailbox, from before a rollback.
    async fn locate(
        &self,
        recipient: &ExternalRecipient,
        is_junk: bool,
    ) -> Result<BackendTarget, DeliveryDiagnostic> {
        let unavailable =
            |_| DeliveryDiagnostic::local("4.3.0", "temporary directory lookup failure");
        let switching = || DeliveryDiagnostic::local("4.2.1", "the mailbox is being migrated");
        if recipient.is_switching {
            return Err(switching());
        }
        let record = self.directory.backend(&recipient.backend).await;
        let record = record.map_err(unavailable)?.ok_or_else(switching)?;
        let key = (record.backend.name.clone(), record.epoch);
        let server = self.servers.try_get_with(key, || {
            let (hostname, internet) = (self.hostname.clone(), self.internet.clone());
            DeliveryServer::new(*record, hostname, internet).map(Arc::new)
        });
        let server = server.map_err(Arc::unwrap_or_clone)?;
        let mut address = recipient.address.clone();
        let login = match recipient.account {
            None => server.backend.login_name(&address),
            Some(id) => {
                let account = self.directory.account_by_id(id).await;
                let account = account.map_err(unavailable)?.ok_or_else(switching)?;
                let AccountHome::Backend(home) = &account.home else {
                    return Err(switching());
                };
                let detail = address.local.as_str().get(account.address.local.as_str().len() + 1..);
                if is_junk && detail == Some("Junk") {
                    address.clone_from(&account.address);
                }
                let mut login = home.login_name(&server.backend, &account.address);
                let subaddress =
                    address.local.as_str().strip_prefix(account.address.local.as_str());
                let end = login.rfind('@').unwrap_or(login.len());
                login.insert_str(end, subaddress.unwrap_or_default());
                login
            }
        };
        // An LMTP server looks its users up by their login names; an MTA expects addresses.
        let path = match (server.is_lmtp(), login.contains('@')) {
            (true, true) => Address::parse(&login).ok().map(ForwardPath::Address),
            (true, false) => LocalPart::parse(&login).ok().map(ForwardPath::Local),
            (false, _) => None,
        };
        Ok(BackendTarget { server, path: path.unwrap_or(ForwardPath::Address(address)) })
    }
}
