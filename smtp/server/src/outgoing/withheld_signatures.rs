//! Records, for `doctor`, the accounts that use an entry for all logins to write in the name of
//! another hosted domain, which does not sign for them.

use std::time::Duration;

use mailrook_config::SmtpClientConfig;
use mailrook_shared_state::{Codec, Table, table_ids};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;

use super::{OutgoingQueue, header};
use crate::{delivery::DeliveryContext, policy};

/// One row with all pairs. A lost update is repeated by the account's next message.
const PAIRS: Table<Vec<(String, String)>> =
    Table::new(table_ids::WITHHELD_SIGNATURES, Codec::VERSIONED);
const KEY: &[u8] = b"accounts";

/// Maximum number of pairs, and of pairs for one account.
const PAIRS_MAX: usize = 50;
const PAIRS_PER_ACCOUNT_MAX: usize = 3;

/// Lifetime of the row after its last addition.
const RETENTION: Duration = Duration::from_secs(7 * 86_400);

/// Returns the accounts that recently went without a signature, each with the author's domain.
pub async fn withheld_signatures(
    tables: &dyn SharedTables,
) -> Result<Vec<(String, String)>, StoreError> {
    Ok(PAIRS.get(tables, KEY).await?.unwrap_or_default())
}

/// Records a message that is not signed for its author, if the author's domain has keys.
pub(super) async fn record(
    context: &DeliveryContext<'_>,
    outgoing: &OutgoingQueue,
    octets: &[u8],
) -> Result<(), StoreError> {
    if context.shared.settings.clients.iter().any(SmtpClientConfig::allows_unsigned_authors)
        && let Some(user) = context.logged_in()
        && let Some(signers) = &outgoing.dependencies.signers
        && let Some(author) = policy::author::first_author(header(octets))
        && signers.signer_for(&author.domain).await?.is_some()
    {
        let tables = &*outgoing.dependencies.tables;
        let pair = (user.record.address.to_string(), author.domain.to_string());
        let mut pairs = withheld_signatures(tables).await?;
        let of_account = pairs.iter().filter(|known| known.0 == pair.0).count();
        if pairs.len() < PAIRS_MAX && of_account < PAIRS_PER_ACCOUNT_MAX && !pairs.contains(&pair) {
            pairs.push(pair);
            let expires = Timestamp::now().saturating_add(RETENTION);
            PAIRS.put(KEY, &pairs, Some(expires)).apply(tables).await?;
        }
    }
    Ok(())
}
