//! Signatures that authenticate a message to remote hosts: DKIM for mail from local users, and ARC
//! for forwarded mail.

use std::{collections::HashMap, sync::Arc};

use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_mailauth::AuthenticationResults;
use mailrook_smtp_proto::MailCommand;
use mailrook_store_api::StoreError;
use mailrook_types::{Address, Domain, ReversePath};
use tokio::time::timeout;

use super::{
    DomainSigner, OutgoingQueue, SignerLookup, header, reverse_path::forwarding_domains,
    sending_counters::POLICY_TIMEOUT, withheld_signatures::record,
};
use crate::{delivery::DeliveryContext, metrics::count, policy, transaction::AcceptedRecipient};

/// Maximum number of domains that seal one message. Each seal hashes the entire message, and a
/// client could address many local domains at once.
const ARC_SEALS_MAX: usize = 8;

/// Signers for one outgoing message.
#[derive(Default)]
pub(crate) struct MessageSigners {
    author: Option<Arc<dyn DomainSigner>>,
    seals: Option<ArcSealing>,
}

/// Address whose domain signs a submitted message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SigningBasis {
    /// The first author. For a resent message it is the envelope sender, because the author may be
    /// another local user who did not send it.
    Author,
    /// The envelope sender.
    Sender,
    /// None: the client has a right to neither domain.
    Unsigned,
}

/// Authentication results to seal, and the signers.
struct ArcSealing {
    verdict: Box<AuthenticationResults>,
    hostname: Domain,
    signers: HashMap<Domain, Arc<dyn DomainSigner>>,
}

/// Header fields with signatures, to be put before an outgoing message.
#[derive(Default)]
pub(crate) struct SignatureFields {
    /// `DKIM-Signature` fields, for all recipients.
    pub(crate) dkim: Vec<u8>,
    arc: HashMap<Domain, Vec<u8>>,
}

impl MessageSigners {
    /// Finds the signers for an outbound message. `octets` is the message as it will be sent.
    pub(crate) async fn find_signers(
        context: &DeliveryContext<'_>,
        mail: &MailCommand,
        octets: &[u8],
        basis: SigningBasis,
        authentication: &SenderAuthentication,
        rcpts: &[AcceptedRecipient],
    ) -> Result<MessageSigners, StoreError> {
        let Some(outgoing) = &context.shared.outgoing else {
            return Ok(MessageSigners::default());
        };
        // Do not DKIM-sign forwarded mail from third-party authors.
        if context.user.is_some() {
            if basis != SigningBasis::Author {
                // The record is only advice, so its failure does not defer the message.
                let _ = timeout(POLICY_TIMEOUT, Box::pin(record(context, outgoing, octets))).await;
            }
            return Ok(MessageSigners {
                author: match &outgoing.dependencies.signers {
                    Some(signers) => basis.signer(&**signers, &mail.reverse_path, octets).await?,
                    None => None,
                },
                seals: None,
            });
        }
        let SenderAuthentication::Checked(verdict) = authentication else {
            return Ok(MessageSigners::default());
        };
        let signers = arc_signers(context, outgoing, rcpts).await;
        Ok(MessageSigners {
            author: None,
            seals: (!signers.is_empty()).then(|| ArcSealing {
                verdict: verdict.clone(),
                hostname: context.trace.hostname.clone(),
                signers,
            }),
        })
    }

    /// Signs and seals a message. `head` holds the header fields that are prepended to it.
    pub(crate) fn sign(&self, head: &[u8], octets: &[u8]) -> SignatureFields {
        let author = self.author.as_ref();
        SignatureFields {
            dkim: author.map_or(Vec::new(), |signer| signer.dkim_signature(head, octets)),
            arc: self.seals.as_ref().map_or(HashMap::new(), |seals| {
                let ArcSealing { verdict, hostname, .. } = seals;
                let signers = seals.signers.iter();
                let seal = |(domain, signer): (&Domain, &Arc<dyn DomainSigner>)| {
                    let sealed = signer.arc_seal(head, octets, verdict, hostname);
                    (domain.clone(), sealed)
                };
                signers.map(seal).collect()
            }),
        }
    }
}

impl SignatureFields {
    /// ARC fields for recipients forwarded through an address in this domain; empty if there are
    /// none.
    pub(crate) fn arc_fields(&self, domain: &Domain) -> &[u8] {
        self.arc.get(domain).map_or(&[], Vec::as_slice)
    }
}

impl SigningBasis {
    /// Chooses the first address whose domain the client has a right to.
    pub(crate) fn of(
        context: &DeliveryContext<'_>,
        sender: &ReversePath,
        octets: &[u8],
    ) -> SigningBasis {
        let rights = match (context.user, context.rights) {
            (None, _) => return SigningBasis::Unsigned,
            // A user without an entry can name only their own addresses.
            (Some(_), None) => return SigningBasis::Author,
            (Some(_), Some(rights)) => rights,
        };
        let is_allowed = |basis: &SigningBasis| {
            let address = basis.address(sender, octets);
            address.is_some_and(|address| rights.may_sign(&address, context.logged_in()))
        };
        let mut choices = [SigningBasis::Author, SigningBasis::Sender].into_iter();
        choices.find(is_allowed).unwrap_or(SigningBasis::Unsigned)
    }

    pub(super) async fn signer(
        self,
        signers: &dyn SignerLookup,
        sender: &ReversePath,
        octets: &[u8],
    ) -> Result<Option<Arc<dyn DomainSigner>>, StoreError> {
        match self.address(sender, octets) {
            Some(address) => signers.signer_for(&address.domain).await,
            None => Ok(None),
        }
    }

    fn address(self, sender: &ReversePath, octets: &[u8]) -> Option<Address> {
        match (self, sender) {
            (SigningBasis::Author, _) => {
                let header = header(octets);
                let mut fields = mailrook_mime::parse_header_fields(header);
                let is_resent = fields.any(|field| field.has_name("Resent-From"));
                let author = policy::author::first_author(header).filter(|_| !is_resent);
                author.or_else(|| SigningBasis::Sender.address(sender, octets))
            }
            (SigningBasis::Sender, ReversePath::Address(sender)) => Some(sender.clone()),
            (SigningBasis::Sender, ReversePath::Null) | (SigningBasis::Unsigned, _) => None,
        }
    }
}

/// Returns the signers of the domains that forward a message. A seal is useful but not worth a
/// delay: if the keys cannot be read, the message is sent unsealed.
async fn arc_signers(
    context: &DeliveryContext<'_>,
    outgoing: &OutgoingQueue,
    rcpts: &[AcceptedRecipient],
) -> HashMap<Domain, Arc<dyn DomainSigner>> {
    let mut signers = HashMap::new();
    let Some(sign) = &outgoing.dependencies.signers else {
        return signers;
    };
    let mut domains: Vec<&Domain> = forwarding_domains(rcpts).collect();
    domains.sort_unstable();
    domains.dedup();
    for domain in domains.into_iter().take(ARC_SEALS_MAX) {
        match sign.signer_for(domain).await {
            Ok(signer) => signers.extend(signer.map(|signer| (domain.clone(), signer))),
            Err(error) => {
                count(&context.shared.metrics.forwards_unsealed);
                tracing::warn!(mail = context.trace.id, %domain, %error, "forwarding a message without an ARC seal: cannot read the keys");
            }
        }
    }
    signers
}
