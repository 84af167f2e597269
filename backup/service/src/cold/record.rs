//! State of the cold tier that all nodes share. A restored cluster has another ID, and starts anew.

use std::collections::BTreeSet;

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use serde::{Deserialize, Serialize};

const RECORD: Setting<TierRecord> = Setting::new("cold-tier", Codec::JSON);

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TierRecord {
    cluster: String,
    /// Values of `cold.to` that have had a marker. They never get a second one.
    pub initialised: BTreeSet<String>,
    pub is_recalling: bool,
    /// Names of the latest claims in the tier, oldest first. A clone's soon differ from its original's.
    pub claims: Vec<String>,
}

impl TierRecord {
    pub async fn read(directory: &dyn AccountDirectory, cluster: u128) -> Result<Self, StoreError> {
        Ok(TierRecord::own(RECORD.get(directory).await?, cluster))
    }

    pub async fn update(
        directory: &dyn AccountDirectory,
        cluster: u128,
        change: impl Fn(&mut TierRecord),
    ) -> Result<(), StoreError> {
        let edit = |stored: Option<TierRecord>| {
            let mut record = TierRecord::own(stored, cluster);
            change(&mut record);
            Ok::<_, StoreError>(Some(record))
        };
        RECORD.update(directory, edit).await.map(drop)
    }

    fn own(stored: Option<TierRecord>, cluster: u128) -> TierRecord {
        let cluster = format!("{cluster:032x}");
        let own = stored.filter(|stored| stored.cluster == cluster);
        own.unwrap_or(TierRecord { cluster, ..TierRecord::default() })
    }
}
