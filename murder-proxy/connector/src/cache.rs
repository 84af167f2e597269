//! Connectors that a node shares between its proxied sessions, probes and migrations.

use std::{collections::HashMap, sync::Arc};

use mailrook_store_api::meta::BackendRecord;
use parking_lot::Mutex;

use crate::BackendConnector;

/// Connector of each back end, by name, with the epoch of its settings.
#[derive(Debug, Default)]
pub struct ConnectorCache {
    connectors: Mutex<HashMap<String, (u64, Arc<BackendConnector>)>>,
}

impl ConnectorCache {
    /// Returns the connector for the current settings of a back end. It is kept for its TLS sessions
    /// and tokens.
    pub fn get(&self, record: &BackendRecord) -> Result<Arc<BackendConnector>, String> {
        let name = &record.backend.name;
        if let Some((epoch, connector)) = self.connectors.lock().get(name)
            && *epoch == record.epoch
        {
            return Ok(Arc::clone(connector));
        }
        let connector = Arc::new(BackendConnector::new(record.backend.clone())?);
        let entry = (record.epoch, Arc::clone(&connector));
        self.connectors.lock().insert(name.clone(), entry);
        Ok(connector)
    }

    /// Drops the connectors of the back ends whose names `is_used` rejects.
    pub fn retain(&self, is_used: impl Fn(&String) -> bool) {
        self.connectors.lock().retain(|name, _| is_used(name));
    }
}
