//! Authenticates incoming mail by SPF, DKIM, DMARC and ARC.

use std::{future::ready, net::IpAddr, sync::Arc, time::Duration};

use mailrook_dns::{DnsName, Resolve};
use mailrook_types::{ReversePath, Timestamp};
use tokio::time::Instant;

use crate::{
    ArcChain, AuthenticationResults, DkimSignature, SpfIdentity, SpfOutcome, SpfResult,
    arc::{self, ArcSets},
    dkim::{self, BodyHashes},
    dmarc,
    limits::{SPF_TIMEOUT, VERIFY_TIMEOUT},
    message::Message,
    spf::{CheckHostArguments, check_host},
    timed_resolver::TimedResolver,
};

/// Authenticates incoming messages.
pub struct MessageAuthenticator {
    dns: Arc<dyn Resolve>,
    host: DnsName,
}

impl MessageAuthenticator {
    /// Creates an authenticator for the server named `host`. The name appears in `Authentication-Results`, so all front
    /// ends of a cluster should share it.
    pub fn new(dns: Arc<dyn Resolve>, host: DnsName) -> MessageAuthenticator {
        MessageAuthenticator { dns, host }
    }

    /// Name of the server in `Authentication-Results`.
    pub fn host(&self) -> &DnsName {
        &self.host
    }

    /// Checks whether the client may send for the envelope sender's domain, or for the HELO domain
    /// if the sender is null. Does not need the message, and takes at most [`SPF_TIMEOUT`].
    pub async fn check_spf(
        &self,
        client: IpAddr,
        helo: &str,
        reverse_path: &ReversePath,
    ) -> SpfOutcome {
        let (local, domain) = match reverse_path {
            ReversePath::Null => ("postmaster", helo),
            ReversePath::Address(address) => (address.local.as_str(), address.domain.as_str()),
        };
        let arguments = CheckHostArguments { client, helo, local_part: local, domain };
        let resolver = TimedResolver::new(&*self.dns, Instant::now() + SPF_TIMEOUT);
        let result = check_host(arguments, resolver).await;
        SpfOutcome {
            result: result.result,
            problem: result.problem,
            ..SpfOutcome::timed_out(client, helo, reverse_path)
        }
    }

    /// Authenticates a message as it was received, within [`VERIFY_TIMEOUT`]. Lookups that take longer count as
    /// temporary errors.
    pub async fn verify(&self, octets: &[u8], spf: SpfOutcome) -> AuthenticationResults {
        self.verify_within(VERIFY_TIMEOUT, octets, ready(spf)).await
    }

    /// Like `verify`, but with a custom timeout and an SPF check that may still be running. All
    /// lookups run concurrently, so a slow DNS server delays only the lookups for its own domain.
    /// `spf` must have its own timeout.
    pub async fn verify_within(
        &self,
        time: Duration,
        octets: &[u8],
        spf: impl Future<Output = SpfOutcome>,
    ) -> AuthenticationResults {
        let now = Timestamp::now().since_epoch().as_secs();
        let resolver = TimedResolver::new(&*self.dns, Instant::now() + time);
        authenticate(octets, spf, now, resolver).await
    }

    /// Authenticates a message as of a Unix time in seconds.
    #[cfg(test)]
    pub(crate) async fn verify_at(
        &self,
        octets: &[u8],
        spf: SpfOutcome,
        now: u64,
    ) -> AuthenticationResults {
        let resolver = TimedResolver::new(&*self.dns, Instant::now() + VERIFY_TIMEOUT);
        authenticate(octets, ready(spf), now, resolver).await
    }
}

async fn authenticate(
    octets: &[u8],
    spf: impl Future<Output = SpfOutcome>,
    now: u64,
    resolver: TimedResolver<'_>,
) -> AuthenticationResults {
    let message = Message::parse(octets);
    let ((dkim, arc), policies, spf) = futures::join!(
        verify_signatures(&message, resolver, now),
        dmarc::look_up_author_policies(&message, resolver),
        spf
    );
    let dmarc = policies.evaluate(&spf, &dkim, resolver).await;
    AuthenticationResults { spf, dkim, dmarc, arc }
}

async fn verify_signatures(
    message: &Message<'_>,
    resolver: TimedResolver<'_>,
    now: u64,
) -> (Vec<DkimSignature>, ArcChain) {
    let signatures = dkim::parse_signatures(message);
    let sets = ArcSets::find(message);
    let last = sets.last_signature();
    let readable = signatures.iter().flatten().chain(&last);
    let body_hashes = BodyHashes::compute(message.body, &readable.collect::<Vec<_>>()).await;
    futures::join!(
        dkim::verify_signatures(message, signatures, &body_hashes, resolver, now),
        arc::verify(message, &sets, last.as_ref(), &body_hashes, resolver, now)
    )
}

impl SpfOutcome {
    /// Result of a check that timed out.
    pub fn timed_out(client: IpAddr, helo: &str, reverse_path: &ReversePath) -> SpfOutcome {
        let (identity, domain) = match reverse_path {
            ReversePath::Null => (SpfIdentity::Helo, helo),
            ReversePath::Address(address) => (SpfIdentity::MailFrom, address.domain.as_str()),
        };
        SpfOutcome {
            result: SpfResult::TempError,
            identity,
            domain: DnsName::parse(domain).ok(),
            client,
            problem: Some("DNS lookup timed out".into()),
        }
    }
}

impl Default for SpfOutcome {
    /// Empty result, used for mail that did not arrive over the network.
    fn default() -> SpfOutcome {
        SpfOutcome {
            result: SpfResult::None,
            identity: SpfIdentity::MailFrom,
            domain: None,
            client: IpAddr::from([0, 0, 0, 0]),
            problem: None,
        }
    }
}
