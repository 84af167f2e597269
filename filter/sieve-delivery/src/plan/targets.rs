//! Recipients of the mail that scripts queue. Local ones are queued by account ID, so that their
//! copies follow a rename and never reach the next owner of the address.

use mailrook_store_api::{
    StoreError,
    meta::{ExternalRecipient, LocalRecipient, RecipientResolution, with_subaddress},
    shard::LocalTarget,
};
use mailrook_types::{AccountId, Address, MailboxName, RecipientDelimiters, ReversePath};

use crate::delivery::Attempt;

/// Address to queue a copy for, with its account if it has one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) address: Address,
    pub(super) account: Option<AccountId>,
}

impl Target {
    /// Creates a target that its address alone identifies.
    pub(super) fn by_address(address: Address) -> Target {
        Target { address, account: None }
    }

    /// Creates a target for each local user. An account is queued under `alias`, which its scripts
    /// then see in `envelope "to"`, unless only its own address can name the right mailbox.
    pub(super) fn members(
        alias: Option<&Address>,
        accounts: Vec<LocalRecipient>,
        external: Vec<ExternalRecipient>,
        delimiters: RecipientDelimiters,
    ) -> Vec<Target> {
        let accounts = accounts.into_iter().map(|to| Target {
            account: Some(to.account),
            address: match alias
                .filter(|alias| names_mailbox(alias, to.mailbox.as_ref(), delimiters))
            {
                Some(alias) => alias.clone(),
                None => with_subaddress(to.address, to.mailbox, delimiters.preferred()),
            },
        });
        let external =
            external.into_iter().map(|to| Target { address: to.address, account: to.account });
        accounts.chain(external).collect()
    }

    /// Returns the queue's form of the account, for an ordinary delivery.
    pub(super) fn local(&self) -> Option<LocalTarget> {
        self.account.map(|account| LocalTarget { account, filing: None })
    }
}

impl Attempt<'_> {
    /// Returns the targets of an address that resolves to these local users and nobody else.
    pub(super) async fn local_targets(
        &self,
        address: &Address,
        accounts: Vec<LocalRecipient>,
        external: Vec<ExternalRecipient>,
    ) -> Result<Vec<Target>, StoreError> {
        let delimiters = self.delimiters_for(&accounts).await?;
        Ok(Target::members(Some(address), accounts, external, delimiters))
    }

    /// Reads the recipient delimiters, unless none of the accounts is reached by a subaddress.
    pub(super) async fn delimiters_for(
        &self,
        accounts: &[LocalRecipient],
    ) -> Result<RecipientDelimiters, StoreError> {
        if accounts.iter().all(|to| to.mailbox.is_none()) {
            return Ok(RecipientDelimiters::default());
        }
        self.service.dependencies.directory.recipient_delimiters().await
    }

    /// Returns the targets for one recipient of a reply or notification.
    pub(super) async fn automatic_targets(
        &self,
        address: Address,
    ) -> Result<Vec<Target>, StoreError> {
        // The sender's address may have changed hands while the message was queued.
        if let account @ Some(_) = self.mail.custody.sender_account
            && matches!(self.mail.sender, ReversePath::Address(sender) if *sender == address)
        {
            return Ok(vec![Target { address, account }]);
        }
        let directory = &self.service.dependencies.directory;
        match directory.resolve(&address).await? {
            // The local transport unwraps an SRS address, which a catch-all must not get.
            RecipientResolution::Local { accounts, elsewhere, external }
                if elsewhere.is_empty() && !may_be_srs(&address) =>
            {
                self.local_targets(&address, accounts, external).await
            }
            _ => Ok(vec![Target::by_address(address)]),
        }
    }
}

fn names_mailbox(
    address: &Address,
    mailbox: Option<&MailboxName>,
    delimiters: RecipientDelimiters,
) -> bool {
    let splits = delimiters.splits(address).into_iter();
    let mut named = splits.filter_map(|(_, detail)| MailboxName::parse(detail).ok());
    match mailbox {
        Some(mailbox) => named.any(|name| name == *mailbox),
        None => named.next().is_none(),
    }
}

pub(super) fn may_be_srs(address: &Address) -> bool {
    let tag = address.local.as_str().get(..4).unwrap_or_default();
    tag.eq_ignore_ascii_case("SRS0") || tag.eq_ignore_ascii_case("SRS1")
}
