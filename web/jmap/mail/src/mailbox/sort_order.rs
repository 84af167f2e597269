//! `sortOrder` of mailboxes, kept as an annotation, which IMAP clients see as well (RFC 5464).

use std::collections::HashMap;

use mailrook_store_api::{Mailstore, StoreError, shard::AnnotationUpdate};
use mailrook_types::{AccountId, MailboxId, ModSeq};

use super::tree::MailboxNode;
use crate::account::MailAccount;

/// Name of the mailbox annotation that stores `sortOrder`.
const ENTRY: &str = "/private/vendor/mailrook/sort-order";

/// User-defined sort orders.
pub(super) type SortOrders = HashMap<MailboxId, u32>;

/// Reads the sort orders of all mailboxes. For most accounts, which have none, this is one short
/// query. They are private to the owner, so a guest gets none.
pub(super) async fn read_sort_orders(account: &MailAccount<'_>) -> Result<SortOrders, StoreError> {
    let mut orders = SortOrders::new();
    if account.guest.is_some() {
        return Ok(orders);
    }
    let (store, account) = (&*account.methods.store, account.id);
    let known = store.annotations(account, None, false).await?.unwrap_or_default();
    for mailbox in known.iter().filter(|known| known.entry == ENTRY).map(|known| known.mailbox) {
        let annotations = store.annotations(account, Some(mailbox), true).await?;
        let annotations = annotations.unwrap_or_default().into_iter();
        let mut values = annotations.filter(|annotation| annotation.entry == ENTRY);
        let text = values.next().and_then(|found| String::from_utf8(found.value).ok());
        orders.extend(text.and_then(|text| text.parse().ok()).map(|order| (mailbox, order)));
    }
    Ok(orders)
}

/// Finds the mailboxes whose sort order changed after the given state.
pub(super) async fn changed_sort_orders(
    store: &dyn Mailstore,
    account: AccountId,
    since: ModSeq,
) -> Result<Vec<MailboxId>, StoreError> {
    let known = store.annotations(account, None, false).await?;
    let known = known.unwrap_or_default().into_iter();
    Ok(known
        .filter(|known| known.entry == ENTRY && known.modseq > since)
        .map(|known| known.mailbox)
        .collect())
}

/// Builds the annotation update that sets a sort order; `None` restores the default.
pub(super) fn sort_order_update(order: Option<u32>) -> AnnotationUpdate {
    AnnotationUpdate {
        entry: ENTRY.to_owned(),
        value: order.map(|order| order.to_string().into_bytes()),
    }
}

/// Sort order of a mailbox: the user's setting, or else the default for its role.
pub(super) fn sort_order(node: &MailboxNode, orders: &SortOrders) -> u32 {
    let own = orders.get(&node.id()).copied();
    own.unwrap_or_else(|| default_sort_order(node.role().as_deref()))
}

/// Default sort order for a role.
pub(super) fn default_sort_order(role: Option<&str>) -> u32 {
    match role {
        Some("inbox") => 1,
        Some("drafts" | "scheduled") => 2,
        Some("sent") => 3,
        Some("archive") => 4,
        Some("junk") => 5,
        Some("trash") => 6,
        _ => 10,
    }
}
