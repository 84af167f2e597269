//! Reads chunks of bodies from tables that are out of service.

use std::path::Path;

use mailrook_kv::KeySpace;
use rocksdb::{DB, Options};

use super::{
    read_current,
    rocksdb_engine::{METADATA_FAMILY, column_family_name},
};

/// A lookup needs one table per level and a blob file. Without a limit, RocksDB opens all tables.
const OPEN_FILES_MAX: i32 = 32;

/// Reads a flushed chunk from `dir`, the directory of a group or of its tables. It takes no lock and
/// changes no file, so it cannot disturb a repair.
pub(crate) fn salvage_chunk(dir: &Path, key: &[u8]) -> Option<Vec<u8>> {
    let folder = read_current(dir).unwrap_or_else(|_| dir.to_owned());
    let mut options = Options::default();
    // A table that does not open then fails only the reads that need it. Checksums are still verified.
    options.set_paranoid_checks(false);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_file_opening_threads(1);
    let bodies = column_family_name(KeySpace::Body);
    let files =
        DB::open_cf_for_read_only(&options, folder, [METADATA_FAMILY, bodies], false).ok()?;
    let family = files.cf_handle(bodies)?;
    files.get_cf(&family, key).ok().flatten()
}
