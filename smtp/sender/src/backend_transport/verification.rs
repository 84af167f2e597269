//! Recipient verification: asks a back end whether it accepts a recipient, so that mail for unknown
//! users is rejected at RCPT and causes no backscatter.
//!
//! Concurrent verifications of an address share one probe. That also ends the recursion if a back
//! end in turn verifies the address with this cluster, or is this cluster itself.

use std::time::Duration;

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use mailrook_cache::Cache;
use mailrook_pacing::LogLimiter;
use mailrook_routing::tls::MessageTlsPreference;
use mailrook_smtp_proto::client::RemoteReply;
use mailrook_store_api::meta::{ExternalRecipient, RecipientResolution};
use mailrook_types::{Address, Domain};
use tokio::time::{Instant, timeout};

use super::{
    BackendTarget, BackendTransport, record_backend_user, relay_denials::RelayDenials,
    server::ConnectionOptions,
};
use crate::TransportConnection as _;

/// Time for which RCPT waits for a probe. The probe continues, so that its result is ready for the
/// sender's retry.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Timeout for a probe, including the wait for a free probe slot.
const PROBE_TIMEOUT: Duration = Duration::from_secs(150);

/// Time for which a probe's result is reused. It is short, so that a new user gets mail soon.
const PROBE_LIFETIME: Duration = Duration::from_secs(60);

/// Time after which an existing recipient is probed again.
const REFRESH_AFTER: Duration = Duration::from_secs(3600);

/// Time for which an existing recipient is accepted while its back end does not answer: Postfix's
/// `address_verify_positive_expire_time`.
const EXISTING_LIFETIME: Duration = Duration::from_secs(31 * 86_400);

/// Maximum number of entries in each cache: some tens of megabytes.
const ENTRIES_MAX: u64 = 100_000;

/// Limit on the log lines about failed probes, which any client can trigger.
static LOG_LIMITER: LogLimiter = LogLimiter::for_clients();

/// Result of resolving a recipient address and verifying it with its external back end.
#[derive(Debug, PartialEq, Eq)]
pub struct VerifiedResolution {
    /// Resolved recipient; [`RecipientResolution::NoSuchUser`] if the back end rejects the user.
    pub resolution: RecipientResolution,
    /// True if only the back end can know whether the user exists, and it gave no answer.
    pub is_unverified: bool,
}

/// Answer to a probe: true if the recipient exists; `None` if that is unknown.
type Verdict = Option<bool>;

/// Cache key: the back end's epoch and name, and the recipient address in lowercase.
type Key = (u64, String, Address);

/// Results of probes. Existing recipients have a cache of their own, so that a dictionary attack
/// cannot evict them.
#[derive(Clone)]
pub(super) struct VerificationCache {
    probes: Cache<Key, Shared<BoxFuture<'static, Verdict>>>,
    /// Time at which each existing recipient was last accepted.
    existing: Cache<Key, Instant>,
}

impl BackendTransport {
    /// Verifies an address that resolves to a single user at a back end. Any other resolution is
    /// returned unchanged, because a group exists even if one of its members does not.
    pub async fn verify(&self, resolution: RecipientResolution) -> VerifiedResolution {
        let (verdict, has_account) = match only_external(&resolution) {
            Some(only) => (self.exists(only).await, only.account.is_some()),
            None => (Some(true), true),
        };
        VerifiedResolution {
            resolution: match verdict {
                Some(false) => RecipientResolution::NoSuchUser,
                _ => resolution,
            },
            is_unverified: verdict.is_none() && !has_account,
        }
    }

    async fn exists(&self, recipient: &ExternalRecipient) -> Verdict {
        let target = self.locate(recipient, false).await.ok()?;
        let server = &target.server;
        if !server.delivery.verify_recipients {
            return Some(true);
        }
        let address = recipient.address.to_lowercase();
        let key = (server.epoch, server.backend.name.clone(), address);
        let accepted = self.verified.existing.get(&key);
        if accepted.is_some_and(|accepted| accepted.elapsed() < REFRESH_AFTER) {
            return Some(true);
        }
        let may_migrate = recipient.account.is_none() && server.backend.takes_logins();
        let probe = self.verified.probe(key, target, self.denials.clone());
        let verdict = timeout(WAIT_MAX, probe).await.ok().flatten();
        if may_migrate
            && verdict == Some(true)
            && let Err(error) = record_backend_user(&*self.directory, &recipient.address).await
        {
            tracing::debug!(%error, "cannot record a user of a back end");
        }
        verdict.or(accepted.map(|_| true))
    }
}

impl VerificationCache {
    pub(super) fn new() -> VerificationCache {
        let probes = Cache::builder().max_capacity(ENTRIES_MAX);
        let existing = Cache::builder().max_capacity(ENTRIES_MAX);
        VerificationCache {
            probes: probes.time_to_live(PROBE_LIFETIME).build(),
            existing: existing.time_to_live(EXISTING_LIFETIME).build(),
        }
    }

    /// Starts a recipient verification probe, or shares a recent probe for the same address.
    async fn probe(&self, key: Key, target: BackendTarget, denials: RelayDenials) -> Verdict {
        let existing = self.existing.clone();
        let probe = self.probes.get_with(key.clone(), || {
            let key = key.clone();
            let task = tokio::spawn(async move {
                let asking = ask(target, &key.2.domain, &denials);
                let verdict = timeout(PROBE_TIMEOUT, asking).await.ok().flatten();
                match verdict {
                    Some(true) => existing.insert(key, Instant::now()),
                    Some(false) => existing.invalidate(&key),
                    None => {}
                }
                verdict
            });
            task.map(|verdict| verdict.ok().flatten()).boxed().shared()
        });
        let verdict = probe.await;
        if verdict.is_none() {
            self.probes.invalidate(&key);
        }
        verdict
    }
}

fn only_external(resolution: &RecipientResolution) -> Option<&ExternalRecipient> {
    match resolution {
        RecipientResolution::Local { accounts, elsewhere, external }
            if accounts.is_empty() && elsewhere.is_empty() && external.len() == 1 =>
        {
            external.first()
        }
        _ => None,
    }
}

async fn ask(target: BackendTarget, domain: &Domain, denials: &RelayDenials) -> Verdict {
    let BackendTarget { server, path } = target;
    let _turn = server.probes.acquire().await.ok()?;
    let options = ConnectionOptions { client: None, tls: MessageTlsPreference::Unspecified };
    let refusal = match server.connect(options).await {
        Ok(mut smtp) => {
            let refusal = smtp.probe(path).await;
            tokio::spawn(Box::new(smtp).close());
            refusal
        }
        Err(failure) => Err(failure),
    };
    let backend = &server.backend.name;
    let reason = match refusal {
        Ok(None) => {
            denials.clear(backend, domain);
            return Some(true);
        }
        Ok(Some(reply)) => {
            let text = reply.to_string();
            if !denials.record(backend, domain, &text) && means_no_such_user(&reply) {
                return Some(false);
            }
            text
        }
        Err(failure) => failure.to_string(),
    };
    if let Some(suppressed) = LOG_LIMITER.try_take(Instant::now().into_std()) {
        tracing::warn!(backend, reason, suppressed, "cannot verify a recipient");
    }
    None
}

/// True for a permanent rejection of the address itself (RFC 3463 §3.2, §3.3). Microsoft 365 uses
/// X.4.1 for that. A full mailbox, or a policy against this cluster or the null sender, proves nothing.
fn means_no_such_user(reply: &RemoteReply) -> bool {
    let status = reply.enhanced.map(|code| (code.subject, code.detail));
    matches!(reply.code, 550 | 551 | 553)
        && matches!(status, None | Some((0, 0) | (1, 0..=3 | 6 | 10) | (2, 1) | (4, 1)))
}
