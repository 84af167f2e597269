//! A new server for one load.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use mailrook_tests::cluster::{Cluster, ClusterOptions, DISK_RESERVE_MEBIBYTES};
use mailrook_tests::harness::{Account, wait_until};
use mailrook_tests::overload::{Site, Users};
use mailrook_tests::peer::{Peer, PeerOptions, install};

use crate::leaders::{BALANCE_TIMEOUT, is_balanced};

/// Four shards for busy users, and one for a quiet user.
const SHARDS: u32 = 5;
/// One account per shard, and the quiet user who shares one.
const ACCOUNTS: usize = SHARDS as usize + 1;
const SMALL_DISK_MEBIBYTES: u64 = 2_048;
const IMPORTED_PASSWORD: &str = "secret";
/// From `openssl passwd -6 -salt overload secret`.
const IMPORTED_HASH: &str = "{SHA512-CRYPT}$6$overload$adfDCLwP5CwqGd94heNo8R97Z1fyI43QaSUgCG0Z8G68r1/eXi9f/J.vYfn1mNxocOQXLUTlenv1M.CCgn1bp.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServerKind {
    Peer,
    Cluster,
}

impl ServerKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Peer => "Dovecot",
            Self::Cluster => "Mailrook",
        }
    }
}

/// Three nodes, or Postfix with Dovecot. Stopped when dropped.
pub(super) struct Server {
    pub site: Site,
    pub users: Users,
    processes: Processes,
}

enum Processes {
    Peer(Box<Peer>),
    Cluster(Box<Cluster>),
}

impl Server {
    pub fn start(
        kind: ServerKind,
        has_small_disks: bool,
        timeout: Duration,
        folder: &Path,
    ) -> io::Result<Self> {
        match kind {
            ServerKind::Peer => Self::start_peer(&folder.join("peer"), timeout),
            ServerKind::Cluster => Self::start_cluster(has_small_disks, timeout),
        }
    }

    pub fn cluster(&self) -> Option<&Cluster> {
        match &self.processes {
            Processes::Peer(_) => None,
            Processes::Cluster(cluster) => Some(cluster),
        }
    }

    /// Sets a user's quota, and fills small disks up to `free_bytes` above their reserve. The peer
    /// is unaffected.
    pub fn limit_space(
        &self,
        account: &Account,
        quota_bytes: u64,
        free_bytes: u64,
    ) -> io::Result<()> {
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        let quota = format!("{}KB", quota_bytes / 1_000);
        cluster.member(0).ask(&["quota", "set", "--account", &account.user, &quota], "")?;
        for number in cluster.numbers() {
            if let Some(disk) = &cluster.member(number).disk {
                disk.fill_to((DISK_RESERVE_MEBIBYTES << 20) + free_bytes)?;
            }
        }
        Ok(())
    }

    /// Adds accounts with SHA512-CRYPT hashes.
    pub fn import_users(&mut self, count: usize) -> io::Result<Vec<Account>> {
        let (mut accounts, mut lines) = (Vec::new(), String::new());
        for number in 0..count {
            let user = format!("imported{number}@example.test");
            lines += &format!("{user}:{IMPORTED_HASH}::::::\n");
            let password = IMPORTED_PASSWORD.to_owned();
            accounts.push(Account { user, password });
        }
        match &mut self.processes {
            Processes::Peer(peer) => {
                let file = peer.mail_folder().with_file_name("etc").join("users");
                fs::write(&file, fs::read_to_string(&file)? + &lines)?;
                peer.add_settings("auth_cache_size = 10M\n")?;
            }
            Processes::Cluster(cluster) => {
                cluster.member(0).ask(&["account", "import", "-"], &lines)?;
            }
        }
        Ok(accounts)
    }

    fn start_peer(folder: &Path, timeout: Duration) -> io::Result<Self> {
        install()?;
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
        let options = PeerOptions { mdbox: true, reuse: true, tls: false };
        let peer = Peer::start(folder, options)?;
        let accounts = peer.accounts();
        Ok(Self {
            site: Site {
                ports: peer.ports(),
                ca: None,
                // Postfix would look up any other address in the DNS.
                quiet_sender: Ipv4Addr::LOCALHOST,
                timeout,
            },
            users: Users {
                busy: accounts[2..ACCOUNTS].to_vec(),
                quiet: [accounts[0].clone(), accounts[1].clone()],
            },
            processes: Processes::Peer(Box::new(peer)),
        })
    }

    fn start_cluster(has_small_disks: bool, timeout: Duration) -> io::Result<Self> {
        let cluster = Cluster::start(ClusterOptions {
            accounts: ACCOUNTS,
            shards: SHARDS,
            disk_mebibytes: has_small_disks.then_some(SMALL_DISK_MEBIBYTES),
            ..ClusterOptions::default()
        })?;
        // A new cluster's leadership transfers would count as elections.
        wait_until(BALANCE_TIMEOUT, "balanced leaderships", || {
            cluster.view().is_ok_and(|view| is_balanced(&view, cluster.copies()))
        })?;
        let listed = cluster.member(0).ask(&["account", "list"], "")?;
        Ok(Self {
            site: Site {
                ports: cluster.ports(),
                ca: None,
                quiet_sender: Site::OTHER_NETWORK,
                timeout,
            },
            users: Users::by_shard(cluster.accounts(), &listed)?,
            processes: Processes::Cluster(Box::new(cluster)),
        })
    }
}
