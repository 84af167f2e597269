//! DKIM signatures for outbound mail, with the keys that its domain has in the directory.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mailrook_cache::Cache;
use mailrook_mailauth::{AuthenticationResults, DomainDkimKeys};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError, StoreFuture, meta::meta_query,
};
use mailrook_types::Domain;

use super::{DomainSigner, SignerLookup};

/// Time for which a domain's DKIM keys are cached. `mailrook domain dkim activate` promises that a change
/// takes effect "within a minute".
const FRESH_FOR: Duration = Duration::from_secs(30);

/// Time for which cached keys are still used while the directory is unavailable. This is safe
/// because the DNS record of a key retired in the meantime is still published.
const USED_FOR: Duration = Duration::from_secs(3_600);

/// Maximum number of domains with cached keys. A loaded RSA key takes a few KiB.
const DOMAINS_MAX: u64 = 10_000;

/// Signers of local domains.
pub struct DomainSigners {
    directory: Arc<dyn AccountDirectory>,
    hostname: Domain,
    known: Cache<Domain, CachedSigners>,
}

#[derive(Clone)]
struct CachedSigners {
    signer: Option<Arc<dyn DomainSigner>>,
    at: Instant,
}

/// Signer of one domain.
struct CachedSigner(mailrook_mailauth::DkimSigner);

impl DomainSigners {
    /// Creates signers that read their keys from this directory.
    pub fn new(directory: Arc<dyn AccountDirectory>, hostname: Domain) -> DomainSigners {
        let known = Cache::builder().max_capacity(DOMAINS_MAX).time_to_live(USED_FOR).build();
        DomainSigners { directory, hostname, known }
    }

    /// Reads a domain's keys. For the server's hostname, falls back to the nearest parent domain
    /// with keys, which satisfies relaxed DMARC alignment. Other subdomains get no fallback,
    /// because they may belong to someone else.
    async fn read(&self, domain: &Domain) -> Result<Option<Arc<dyn DomainSigner>>, StoreError> {
        let mut signer = self.read_own(domain).await?;
        let mut name = domain.as_str();
        while signer.is_none()
            && *domain == self.hostname
            && let Some((_, parent)) = name.split_once('.')
            && let Ok(parent_domain) = Domain::parse(parent)
        {
            signer = self.read_own(&parent_domain).await?;
            name = parent;
        }
        Ok(signer)
    }

    async fn read_own(&self, domain: &Domain) -> Result<Option<Arc<dyn DomainSigner>>, StoreError> {
        let query = meta_query::setting(DomainDkimKeys::setting_name(domain));
        let stored = self.directory.read(query).await?;
        let signer =
            DomainDkimKeys::from_stored(domain, stored.as_deref()).and_then(|keys| keys.signer());
        let signer = signer.map_err(|error| StoreError::Internal(format!("{domain}: {error}")))?;
        Ok(signer.map(|signer| Arc::new(CachedSigner(signer)) as Arc<dyn DomainSigner>))
    }
}

impl SignerLookup for DomainSigners {
    fn signer_for<'a>(
        &'a self,
        domain: &'a Domain,
    ) -> StoreFuture<'a, Option<Arc<dyn DomainSigner>>> {
        Box::pin(async move {
            let known = self.known.get(domain);
            if let Some(known) = &known
                && known.at.elapsed() < FRESH_FOR
            {
                return Ok(known.signer.clone());
            }
            match (self.read(domain).await, known) {
                (Ok(signer), _) => {
                    let at = Instant::now();
                    let known = CachedSigners { signer: signer.clone(), at };
                    self.known.insert(domain.clone(), known);
                    Ok(signer)
                }
                (Err(StoreError::Unavailable(_)), Some(known)) => Ok(known.signer),
                (Err(error), _) => Err(error),
            }
        })
    }
}

/// Signs aggregate reports like local mail. RFC 8460 §3 requires this for TLS reports.
impl mailrook_reports::ReportSigner for DomainSigners {
    fn signature_fields<'a>(
        &'a self,
        domain: &'a Domain,
        message: Bytes,
    ) -> StoreFuture<'a, Vec<u8>> {
        Box::pin(async move {
            let signer = self.signer_for(domain).await?;
            Ok(signer.map_or(Vec::new(), |signer| signer.dkim_signature(b"", &message)))
        })
    }
}

impl mailrook_sender::DsnSigner for DomainSigners {
    fn sign_dsn<'a>(&'a self, hostname: &'a Domain, message: &'a [u8]) -> StoreFuture<'a, Vec<u8>> {
        Box::pin(async move {
            let signer = self.signer_for(hostname).await?;
            Ok(signer.map_or(Vec::new(), |signer| signer.dkim_signature(b"", message)))
        })
    }
}

impl fmt::Debug for DomainSigners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DomainSigners").finish_non_exhaustive()
    }
}

impl DomainSigner for CachedSigner {
    fn dkim_signature(&self, head: &[u8], message: &[u8]) -> Vec<u8> {
        self.0.sign(head, message)
    }

    fn arc_seal(
        &self,
        head: &[u8],
        message: &[u8],
        verdict: &AuthenticationResults,
        host: &Domain,
    ) -> Vec<u8> {
        let seal = self.0.seal_arc(head, message, verdict, host.as_str());
        seal.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_mailauth::{DkimAlgorithm, DkimKeyState};
    use mailrook_store_api::meta::MetaCommand;
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::Timestamp;

    use super::*;

    #[tokio::test]
    async fn mail_is_signed_by_its_domains_keys() {
        let twin = MemoryCluster::new();
        let domain = Domain::parse("example.org").unwrap();
        let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
        keys.create("s", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
        let command = MetaCommand::PutSetting {
            name: DomainDkimKeys::setting_name(&domain),
            value: keys.to_stored().map(|stored| stored.to_vec()),
        };
        twin.command(command).await.unwrap();
        let hostname = Domain::parse("mx1.mail.example.org").unwrap();
        let signing = DomainSigners::new(Arc::new(twin), hostname.clone());
        let signer = signing.signer_for(&domain).await.unwrap().unwrap();
        let fields =
            signer.dkim_signature(b"Received: x\r\n", b"From: a@example.org\r\n\r\nHi.\r\n");
        let fields = String::from_utf8(fields).unwrap();
        assert!(fields.starts_with("DKIM-Signature: v=1; a=ed25519-sha256;"));
        assert!(fields.contains("d=example.org;") && fields.ends_with("\r\n"));
        let report = Bytes::from_static(b"From: a@example.org\r\n\r\nHi.\r\n");
        let fields = mailrook_reports::ReportSigner::signature_fields(&signing, &domain, report);
        assert!(fields.await.unwrap().starts_with(b"DKIM-Signature: "));
        let bounce = b"From: postmaster@mx1.mail.example.org\r\n\r\nHi.\r\n";
        let fields = mailrook_sender::DsnSigner::sign_dsn(&signing, &hostname, bounce);
        assert!(String::from_utf8(fields.await.unwrap()).unwrap().contains("d=example.org;"));
        for other in ["example.net", "customer.example.org"] {
            let other = Domain::parse(other).unwrap();
            assert!(signing.signer_for(&other).await.unwrap().is_none());
        }
    }
}
