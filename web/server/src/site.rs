//! Interface between the site and the server process.

use futures::future::BoxFuture;
use mailrook_config::WebConfig;
use mailrook_types::Domain;
use thiserror::Error;

use crate::MailServer;

/// The directory cannot be reached. The client may try again later.
#[derive(Clone, Copy, Debug, Error)]
#[error("the account directory is unavailable; try again later")]
pub struct SiteUnavailable;

/// Information that the site needs from the server.
pub trait Site: Send + Sync + 'static {
    /// True if the site hosts mail for this domain.
    fn has_domain<'a>(&'a self, domain: &'a Domain)
    -> BoxFuture<'a, Result<bool, SiteUnavailable>>;

    /// Servers for mail clients, with the preferred one of each protocol first.
    fn mail_servers(&self) -> Vec<MailServer>;

    /// MX hosts that accept mail from remote MTAs.
    fn mx_hosts(&self) -> BoxFuture<'_, Vec<Domain>>;

    /// Current table `[web]`, which a reload may change.
    fn config(&self) -> WebConfig;
}
