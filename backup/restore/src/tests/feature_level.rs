//! Feature level of a restored cluster.

use mailrook_store_api::meta::{SETTING_UPGRADE_PROGRESS, meta_query};

use super::*;
use crate::cluster_import::read_directory;

#[test]
fn restore_keeps_the_level_and_restarts_the_upgrade_delay() {
    let mut cluster = TestCluster::new();
    cluster.meta(MetaCommand::RaiseFeatureLevel { to: 14 });
    cluster.meta(MetaCommand::PutSetting {
        name: SETTING_UPGRADE_PROGRESS.to_owned(),
        value: Some(b"{}".to_vec()),
    });
    cluster.back_up();

    let dir = tempfile::tempdir().unwrap();
    let folder = import_folder(&dir.path().join("store"));
    let import = DataDirImport::open(&folder, &cluster.shards(), "").unwrap();
    import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    let meta = import.group(ShardId::META).unwrap();
    let settings = read_directory(meta, meta_query::cluster_settings()).unwrap();
    assert_eq!(settings.feature_level, 14);
    let progress = meta_query::setting(SETTING_UPGRADE_PROGRESS.to_owned());
    assert_eq!(read_directory(meta, progress).unwrap(), None);
}
