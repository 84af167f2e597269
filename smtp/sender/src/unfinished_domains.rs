//! Domains that `mailrook apply` is adding, or whose migration has not been checked. Their unknown
//! recipients may be about to exist, and are deferred instead of rejected (RFC 5321 §4.2.1).

use std::{collections::BTreeMap, time::Duration};

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{Domain, Timestamp};

/// Lifetime of the marks of an abandoned run: as long as senders retry (RFC 5321 §4.5.4.1).
const MARK_LIFETIME: Duration = Duration::from_secs(5 * 24 * 60 * 60);

/// Expiry time of each domain's mark.
type Marks = BTreeMap<Domain, Timestamp>;

const MARKS: Setting<'static, Marks> = Setting::new("unfinished-domains", Codec::VERSIONED);

/// Returns the domains that are marked as unfinished.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn unfinished_domains(
    directory: &dyn AccountDirectory,
) -> Result<Vec<Domain>, StoreError> {
    Ok(unexpired(MARKS.get(directory).await?).into_keys().collect())
}

/// Marks domains as unfinished, or removes their marks.
///
/// # Errors
/// Fails if the directory is unavailable, or the marks exceed the size of a setting.
pub async fn mark_domains(
    directory: &dyn AccountDirectory,
    domains: &[Domain],
    is_unfinished: bool,
) -> Result<(), StoreError> {
    let expiry = Timestamp::now().saturating_add(MARK_LIFETIME);
    let edit = |stored: Option<Marks>| {
        let mut marks = unexpired(stored);
        for domain in domains {
            match is_unfinished {
                true => marks.insert(domain.clone(), expiry),
                false => marks.remove(domain),
            };
        }
        Ok::<_, StoreError>((!marks.is_empty()).then_some(marks))
    };
    MARKS.update(directory, edit).await.map(drop)
}

fn unexpired(stored: Option<Marks>) -> Marks {
    let (mut marks, now) = (stored.unwrap_or_default(), Timestamp::now());
    marks.retain(|_, expiry| *expiry > now);
    marks
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;
    use crate::testing::domain;

    #[tokio::test]
    async fn mark_of_an_abandoned_run_expires() {
        let store = MemoryCluster::new();
        let expired = Marks::from([(domain("a.test"), Timestamp(1))]);
        MARKS.put(&store, Some(&expired)).await.unwrap();
        assert!(unfinished_domains(&store).await.unwrap().is_empty());
    }
}
