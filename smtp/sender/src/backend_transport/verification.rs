//! Recipient verification: asks a back end whether it accepts a recipient, so that mail for unknown
//! users is rejected at RCPT and causes no backscatter.
//!
//! Concurrent questions about an address share one probe. That also ends the recursion if a back end
//! verifies the address here in turn, or is this cluster itself.

use std::time::Duration;

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use mailrook_net::LogLineLimiter;
use mailrook_routing::tls::MessageTlsPreference;
use mailrook_smtp_proto::client::RemoteReply;
use mailrook_store_api::meta::{ExternalRecipient, RecipientResolution};
use mailrook_types::{Address, Domain};
use moka::sync::Cache;
use tokio::time::{Instant, timeout};

use super::{BackendTarget, BackendTransport, server::ConnectionOptions};
use crate::TransportConnection as _;

/// Time for which RCPT waits for a probe. The probe goes on, for the sender's next attempt.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Timeout for a probe, including its wait for a turn.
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

/// Maximum number of relay denials that are remembered.
const DENIALS_MAX: u64 = 100;

/// Texts with which Postfix, Exim, Exchange, Sendmail and Gmail deny relaying. Their status codes
/// vary, and Exim sends none.
const RELAY_DENIAL_TEXTS: [&str; 5] = [
    "relay access denied",
    "relay not permitted",
    "unable to relay",
    "relaying denied",
    "relay denied",
];

/// Limit on the log lines about failed probes, which any client can trigger.
static LOG_LIMITER: LogLineLimiter = LogLineLimiter::new();

/// Resolution of an address, checked with its back end.
#[derive(Debug, PartialEq, Eq)]
pub struct VerifiedResolution {
    /// The resolution; [`RecipientResolution::NoSuchUser`] if the back end says so.
    pub resolution: RecipientResolution,
    /// True if only the back end can know whether the user exists, and it gave no answer.
    pub is_unverified: bool,
}

/// A back end's refusal to relay mail for a domain that is assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayDenial {
    /// Name of the back end.
    pub backend: String,
    /// Domain of the recipient.
    pub domain: Domain,
    /// The back end's reply.
    pub reply: String,
}

/// Answer to a probe: true if the recipient exists; `None` if that is unknown.
type Verdict = Option<bool>;

/// Epoch and name of a back end, and a recipient in lowercase.
type Key = (u64, String, Address);

/// Results of probes. Existing recipients have a cache of their own, so that a dictionary attack
/// cannot evict them.
#[derive(Clone)]
pub(super) struct VerificationCache {
    probes: Cache<Key, Shared<BoxFuture<'static, Verdict>>>,
    /// Time at which each existing recipient was last accepted.
    existing: Cache<Key, Instant>,
    /// Replies that denied relaying, by back end and domain.
    denials: Cache<(String, Domain), String>,
}

impl BackendTransport {
    /// Verifies an address that leads to a single user at a back end. Any other resolution is returned
    /// as it is: a group exists even if one of its members does not.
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

    /// Lists the relay denials of the last hour that no later probe has contradicted.
    pub fn relay_denials(&self) -> Vec<RelayDenial> {
        let denials = self.verified.denials.iter();
        let mut denials: Vec<_> = denials
            .map(|(key, reply)| RelayDenial {
                backend: key.0.clone(),
                domain: key.1.clone(),
                reply,
            })
            .collect();
        denials.sort_by_cached_key(|denial| (denial.backend.clone(), denial.domain.to_string()));
        denials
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
        let verdict = timeout(WAIT_MAX, self.verified.probe(key, target)).await;
        verdict.ok().flatten().or(accepted.map(|_| true))
    }
}

impl VerificationCache {
    pub(super) fn new() -> VerificationCache {
        let probes = Cache::builder().max_capacity(ENTRIES_MAX);
        let existing = Cache::builder().max_capacity(ENTRIES_MAX);
        let denials = Cache::builder().max_capacity(DENIALS_MAX);
        VerificationCache {
            denials: denials.time_to_live(REFRESH_AFTER).build(),
            probes: probes.time_to_live(PROBE_LIFETIME).build(),
            existing: existing.time_to_live(EXISTING_LIFETIME).build(),
        }
    }

    /// Starts a probe, or joins a recent one.
    async fn probe(&self, key: Key, target: BackendTarget) -> Verdict {
        let (existing, denials) = (self.existing.clone(), self.denials.clone());
        let probe = self.probes.get_with(key.clone(), || {
            let key = key.clone();
            let task = tokio::spawn(async move {
                let route = (key.1.clone(), key.2.domain.clone());
                match timeout(PROBE_TIMEOUT, ask(target)).await.ok()?? {
                    ProbeReply::RelayDenied(reply) => {
                        denials.insert(route, reply);
                        None
                    }
                    ProbeReply::Accepted => {
                        denials.invalidate(&route);
                        existing.insert(key, Instant::now());
                        Some(true)
                    }
                    ProbeReply::NoSuchUser => {
                        existing.invalidate(&key);
                        Some(false)
                    }
                }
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
        RecipientResolution::Local {
            accounts,
            elsewhere,
            external,
        } if accounts.is_empty() && elsewhere.is_empty() && external.len() == 1 => external.first(),
        _ => None,
    }
}

/// Reply to a probe that has a known meaning.
enum ProbeReply {
    Accepted,
    NoSuchUser,
    RelayDenied(String),
}

async fn ask(target: BackendTarget) -> Option<ProbeReply> {
    let BackendTarget { server, path } = target;
    let _turn = server.probes.acquire().await.ok()?;
    let options = ConnectionOptions {
        client: None,
        tls: MessageTlsPreference::Unspecified,
    };
    let refusal = match server.connect(options).await {
        Ok(mut smtp) => {
            let refusal = smtp.probe(path).await;
            tokio::spawn(Box::new(smtp).close());
            refusal
        }
        Err(failure) => Err(failure),
    };
    let (reason, is_denial) = match refusal {
        Ok(None) => return Some(ProbeReply::Accepted),
        Ok(Some(reply)) if denies_relaying(&reply) => (reply.to_string(), true),
        Ok(Some(reply)) if means_no_such_user(&reply) => return Some(ProbeReply::NoSuchUser),
        Ok(Some(reply)) => (reply.to_string(), false),
        Err(failure) => (failure.to_string(), false),
    };
    let backend = &server.backend.name;
    if let Some(suppressed) = LOG_LIMITER.try_take(Instant::now().into_std()) {
        tracing::warn!(backend, reason, suppressed, "cannot verify a recipient");
    }
    is_denial.then_some(ProbeReply::RelayDenied(reason))
}

/// True if the server does not accept the recipient's domain from this node. A reply about the
/// address (RFC 3463 §3.2) does not count: it may quote any text that the client put there.
fn denies_relaying(reply: &RemoteReply) -> bool {
    let text = reply.text.to_ascii_lowercase();
    reply.enhanced.is_none_or(|code| code.subject != 1)
        && RELAY_DENIAL_TEXTS
            .iter()
            .any(|denial| text.contains(denial))
}

/// True for a permanent rejection of the address itself (RFC 3463 §3.2, §3.3). Microsoft 365 uses
/// X.4.1 for that. A full mailbox, or a policy against this cluster or the null sender, proves nothing.
fn means_no_such_user(reply: &RemoteReply) -> bool {
    let status = reply.enhanced.map(|code| (code.subject, code.detail));
    matches!(reply.code, 550 | 551 | 553)
        && matches!(
            status,
            None | Some((0, 0) | (1, 0..=3 | 6 | 10) | (2, 1) | (4, 1))
        )
}
