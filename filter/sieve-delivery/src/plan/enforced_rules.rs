//! The site's enforced access rules, which also bind the mail that scripts send to remote hosts.

use mailrook_rules::Envelope;
use mailrook_store_api::{StoreError, meta::RecipientResolution, shard::SenderStatus};
use mailrook_types::Address;

use super::Planner;

impl Planner<'_> {
    /// Returns the reason if a rule stops mail to this remote address. `header` is that of the
    /// incoming message.
    pub(super) async fn remote_block(
        &self,
        target: &Address,
        header: &[u8],
    ) -> Result<Option<String>, StoreError> {
        let (attempt, service) = (self.attempt, self.attempt.service);
        let rules = Box::pin(service.rules.get(&*service.dependencies.directory)).await?;
        let envelope = Envelope {
            sender: attempt.mail.sender,
            login: Some(attempt.recipient.owner),
            client: None,
            is_submitted: attempt.mail.provenance.sender == SenderStatus::Submitted,
            now: attempt.now,
        };
        let rule = rules.forwarding_block(envelope, header, target);
        Ok(rule.map(|rule| format!("the site blocks a remote recipient (rule {})", rule.id)))
    }

    /// Like [`Self::remote_block`], for an address that may be an alias.
    pub(super) async fn address_block(
        &self,
        address: &Address,
        header: &[u8],
    ) -> Result<Option<String>, StoreError> {
        let directory = &self.attempt.service.dependencies.directory;
        let remote = match directory.resolve(address).await? {
            RecipientResolution::NotLocal => vec![address.clone()],
            RecipientResolution::Local { elsewhere, .. } => elsewhere,
            _ => Vec::new(),
        };
        for target in &remote {
            if let Some(why) = self.remote_block(target, header).await? {
                return Ok(Some(why));
            }
        }
        Ok(None)
    }
}
