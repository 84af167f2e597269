//! Request that changes the special use of a mailbox (RFC 6154).

use mailrook_limits::special_use::SpecialUseChange;
use mailrook_store_api::{
    MailstoreCalls,
    shard::{CommandRefusal, MailboxRef, account_operation},
};
use mailrook_types::{Address, MailboxName, SpecialUse};

use super::request_handler::{AdminError, AdminResult, DONE, RequestHandler};

impl RequestHandler {
    /// Assigns a special use to a mailbox, taking it from the previous mailbox, or removes it.
    pub(super) async fn set_special_use(
        &self,
        address: &Address,
        mailbox: &str,
        attribute: Option<&str>,
    ) -> AdminResult {
        let parse = |attribute: &str| {
            SpecialUse::parse(attribute).ok_or_else(|| {
                let known = SpecialUse::ALL.map(|(_, known)| known).join(", ");
                AdminError::Invalid(format!("unknown special use {attribute}: expected {known}"))
            })
        };
        let special_use = attribute.map(parse).transpose()?;
        let no_mailbox = || AdminError::Refused(format!("{address} has no mailbox {mailbox}"));
        let name = MailboxName::parse(mailbox).map_err(|_| no_mailbox())?;
        let account = self.known_account(address).await?.id;
        let status = self.mailstore.status(account, MailboxRef::Name(name));
        let id = status.await?.ok_or_else(no_mailbox)?.id;
        let change = SpecialUseChange { account, mailbox: id };
        change.mark(&*self.mailstore, &*self.tables, special_use).await?;
        let operation = account_operation::set_special_use(id, special_use);
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let outcome = self.mailstore.write_account(&mut sequence, account, operation);
        match outcome.await? {
            Ok(()) => Ok(DONE),
            Err(CommandRefusal::InboxIsFixed) => {
                Err(AdminError::Refused("INBOX cannot have a special use".to_owned()))
            }
            Err(refusal) => Err(AdminError::Refused(refusal.to_string())),
        }
    }
}
