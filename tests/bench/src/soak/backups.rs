//! The soak test's backups, and the restore at its end.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Instant;
use std::{fs, io};

use mailrook_tests::cluster::Cluster;
use mailrook_tests::harness::mailrook_bin;
use serde_json::Value;
use tempfile::TempDir;

use super::run::Run;
use super::{admin, ensure};

pub(crate) struct Repository {
    /// The nodes' `[backup]` section.
    pub settings: String,
    key: String,
    _folder: TempDir,
}

impl Repository {
    /// Creates a key, and settings for snapshots at this interval.
    pub fn new(every: &str) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("mailrook-backup-").tempdir()?;
        // The nodes change to an ordinary user.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o1777))?;
        let [key, to] =
            ["key", "repository"].map(|name| folder.path().join(name).display().to_string());
        let output =
            Command::new(mailrook_bin()?).args(["backup", "key", &key, "--json"]).output()?;
        ensure(output.status.success(), String::from_utf8_lossy(&output.stderr))?;
        let made: Value = serde_json::from_slice(&output.stdout)?;
        Ok(Self {
            settings: format!(
                "[backup]\nto = {to:?}\nrecipients = [{}]\nevery = {every:?}\n",
                made["public_key"]
            ),
            key,
            _folder: folder,
        })
    }

    /// Destroys all nodes, and restores the latest recovery point on a new one.
    pub(super) fn restore(&self, run: &Run, cluster: &mut Cluster) -> io::Result<()> {
        for number in cluster.numbers() {
            run.check(cluster.stop(number));
            run.publish_nodes(cluster);
            run.save_logs(cluster);
            cluster.destroy_node(number)?;
        }
        let arguments = ["restore", "cluster", "--key", &self.key];
        cluster.add_node_with(|_, member| admin::ask(run, member, &arguments).map(drop))?;
        run.publish_nodes(cluster);
        Ok(())
    }
}

pub(super) fn create(run: &Run, cluster: &Cluster) -> io::Result<String> {
    let answer = admin::retry(run, || admin::ask(run, cluster.member(0), &["backup", "create"]))?;
    let snapshot = &answer["outcome"]["done"];
    ensure(snapshot["id"].is_string(), format!("no snapshot: {answer}"))?;
    Ok(snapshot.to_string())
}

/// Waits until the log archive has passed this time, and verifies the repository.
pub(super) fn await_archive(run: &Run, cluster: &Cluster, time: Instant) -> io::Result<String> {
    run.poll(run.options.timeout, || {
        let age = time.elapsed().as_secs();
        let backup = admin::status(run, cluster, 0)?["backup"].take();
        let has_passed = backup["lag_seconds"].as_u64().is_some_and(|lag| lag < age);
        ensure(has_passed, format!("the archive lags: {backup}"))
    })?;
    admin::ask(run, cluster.member(0), &["backup", "verify"])?;
    Ok("current and intact".to_owned())
}
