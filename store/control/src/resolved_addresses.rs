//! File with the peers' last known IP addresses, so that a restarted node need not wait for DNS.
//!
//! It is only a cache: a missing or damaged file is ignored.

use std::{collections::BTreeMap, net::SocketAddr, path::Path};

use mailrook_kv::{decode, encode};
use mailrook_transport::AddressCache;
use serde::{Deserialize, Serialize};

use crate::files;

/// File name, next to the address book.
pub(crate) const FILE: &str = "resolved-addresses";

#[derive(Serialize, Deserialize)]
enum StoredAddresses {
    V1(BTreeMap<String, Vec<SocketAddr>>),
}

/// Adds the file's addresses to the cache.
pub(crate) fn load(path: &Path, cache: &AddressCache) {
    if let Ok(Some(bytes)) = files::read(path)
        && let Ok(StoredAddresses::V1(names)) = decode::<StoredAddresses>(&bytes)
    {
        for (name, addresses) in names {
            cache.restore(&name, addresses);
        }
    }
}

/// Returns the file's content for these names; `None` if the cache has none of them.
pub(crate) fn content(
    names: impl Iterator<Item = String>,
    cache: &AddressCache,
) -> Option<Vec<u8>> {
    let mut known = BTreeMap::new();
    for name in names {
        let mut addresses = cache.known(&name);
        // Round-robin DNS must not cause writes.
        addresses.sort();
        if !addresses.is_empty() {
            known.insert(name, addresses);
        }
    }
    (!known.is_empty()).then(|| encode(&StoredAddresses::V1(known)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolved_addresses_survive_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        let addresses = vec![SocketAddr::from(([127, 0, 0, 2], 7))];
        let (before, after) = (AddressCache::default(), AddressCache::default());
        before.restore("n:7", addresses.clone());
        let bytes = content(std::iter::once("n:7".to_owned()), &before).unwrap();
        for (saved, expected) in [(&bytes[..4], Vec::new()), (&bytes[..], addresses)] {
            files::replace(&path, saved).unwrap();
            load(&path, &after);
            assert_eq!(after.known("n:7"), expected);
        }
    }
}
