//! The file that holds the search index while the node is stopped.
//!
//! It is deleted at startup, so erasure never has to rewrite it. It is only a cache: it is not
//! synced, and a failure to write or read it is only logged.

use std::{
    fs::{self, File},
    io::{self, BufReader},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use mailrook_cluster::simulation::run_blocking;
use mailrook_store_api::{Mailstore, SearchIndexDump};
use tracing::{info, warn};

use super::store::StoreServices;

const FILE_NAME: &str = "search-index";

/// Writes the search index to the store's directory, using at most half of the space above the
/// disk reserve.
pub(super) async fn save(store: &StoreServices, dir: &Path) {
    let status = store.node.status();
    // Signatures reveal the words of a message, and a front-end or drained node stores no mail.
    if status.groups.is_empty() {
        return;
    }
    let dump = SearchIndexDump::collect(&store.client).await;
    if dump.is_empty() {
        return;
    }
    let spare_bytes = status.disk_free_bytes.saturating_sub(status.disk_reserve_bytes);
    let (path, node) = (dir.join(FILE_NAME), store.node.node_id());
    let written = run_blocking(move || {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(path)?;
        dump.write(node, spare_bytes / 2, &mut file)
    });
    if let Err(error) | Ok(Err(error)) = written.await {
        warn!(%error, "cannot save the search index; searches will rebuild it");
    }
}

/// Loads the saved search index, if there is one, and deletes its file.
pub(super) async fn load(store: &StoreServices, dir: &Path) {
    let (path, node) = (dir.join(FILE_NAME), store.node.node_id());
    let client = store.client.clone();
    let loaded = run_blocking(move || {
        let file = File::open(&path);
        fs::remove_file(&path)?;
        client.search_index().load(node, BufReader::new(file?))
    });
    match loaded.await {
        Ok(Ok(())) => info!("loaded the saved search index"),
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) | Ok(Err(error)) => {
            warn!(%error, "cannot load the saved search index; searches will rebuild it");
        }
    }
}
