//! Applies the rules for forwarded mail to the redirects of Sieve scripts, and signs their replies.

use std::sync::Arc;

use bytes::Bytes;
use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_mailauth::ClaimedAuthors;
use mailrook_sender::SrsRewriter;
use mailrook_sieve_delivery::{ForwardedFields, Outbound, RemoteRedirect, offload};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError, StoreFuture};
use mailrook_types::{AccountId, Domain};

use super::{
    DomainSigner, ReversePathSelector, SignerLookup,
    sending_counters::{CountedUnit, SendingCounters},
    signatures::SigningBasis,
};

/// This site's forwarding rules and signing keys, as applied to mail that Sieve scripts send.
pub struct SieveOutbound {
    srs: SrsRewriter,
    signers: Arc<dyn SignerLookup>,
    hostname: Domain,
    counters: Arc<SendingCounters>,
}

impl Outbound for SieveOutbound {
    fn forward<'a>(
        &'a self,
        redirect: RemoteRedirect<'a>,
    ) -> StoreFuture<'a, Result<ForwardedFields, String>> {
        Box::pin(async move {
            let selector = ReversePathSelector {
                srs: &self.srs,
                sender: redirect.sender,
                octets: &redirect.message,
                authentication: redirect.authentication,
                hostname: &self.hostname,
                at: redirect.now,
            };
            let claim = ClaimedAuthors::from_message(selector.octets);
            let reverse_path = match selector.select_for(redirect.domain, &claim).await {
                Ok(path) => path,
                Err(reply) if reply.code.is_temporary() => {
                    return Err(StoreError::Unavailable(reply.to_string()));
                }
                Err(_) => {
                    let why = "neither SPF nor DKIM authenticates the local domain in From";
                    return Ok(Err(why.to_owned()));
                }
            };
            Ok(Ok(ForwardedFields { reverse_path, signatures: self.signatures(&redirect).await? }))
        })
    }

    fn sign<'a>(&'a self, domain: &'a Domain, message: Bytes) -> StoreFuture<'a, Vec<u8>> {
        Box::pin(async move {
            let signer = self.signers.signer_for(domain).await?;
            dkim_signature(signer, Bytes::new(), message).await
        })
    }

    fn recipients_this_hour(&self, account: AccountId) -> u64 {
        self.counters.count(account, CountedUnit::ScriptRecipients)
    }

    fn count_recipients(&self, account: AccountId, recipients: u64) {
        (self.counters).add(account, CountedUnit::ScriptRecipients, recipients);
    }
}

impl SieveOutbound {
    /// Creates the rules for the server named `hostname`.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
        signers: Arc<dyn SignerLookup>,
        hostname: Domain,
    ) -> SieveOutbound {
        SieveOutbound {
            srs: SrsRewriter::new(directory, Arc::clone(&tables)),
            signers,
            hostname,
            counters: SendingCounters::new(tables),
        }
    }

    /// Returns DKIM signatures for mail from local authors, and an ARC seal for all other mail.
    async fn signatures(&self, redirect: &RemoteRedirect<'_>) -> Result<Vec<u8>, StoreError> {
        let (head, message) = (redirect.head.clone(), redirect.message.clone());
        if redirect.is_submitted {
            let basis = match redirect.is_author_verified {
                true => SigningBasis::Author,
                false => SigningBasis::Sender,
            };
            let signer = basis.signer(&*self.signers, redirect.sender, &message).await?;
            return dkim_signature(signer, head, message).await;
        }
        let SenderAuthentication::Checked(verdict) = redirect.authentication else {
            return Ok(Vec::new());
        };
        let signer = match self.signers.signer_for(redirect.domain).await {
            Ok(Some(signer)) => signer,
            Ok(None) => return Ok(Vec::new()),
            // A seal is not worth a delay.
            Err(error) => {
                let domain = redirect.domain;
                tracing::warn!(%domain, %error, "forwarding a message without an ARC seal: cannot read the keys");
                return Ok(Vec::new());
            }
        };
        let (verdict, hostname) = (verdict.clone(), self.hostname.clone());
        offload(message.len(), move || signer.arc_seal(&head, &message, &verdict, &hostname)).await
    }
}

async fn dkim_signature(
    signer: Option<Arc<dyn DomainSigner>>,
    head: Bytes,
    message: Bytes,
) -> Result<Vec<u8>, StoreError> {
    match signer {
        Some(signer) => {
            offload(message.len(), move || signer.dkim_signature(&head, &message)).await
        }
        None => Ok(Vec::new()),
    }
}
