//! Everything that exists in a run: the site, the internet around it, and the checker's ledger.

pub mod config;
mod founding;
pub mod internet;
pub mod program;
pub mod site;
pub mod tables;

use std::{collections::BTreeMap, net::Ipv4Addr, sync::atomic::AtomicBool, time::Duration};

use mailrook_simulated_os::log;
use parking_lot::{Mutex, MutexGuard};

use crate::{
    actors::imap::OpenSession,
    checker::{AccountId, Circumstance, Ledger},
    plan::SitePlan,
    report::Report,
};

/// Working directory, by a name that is the same in each run.
pub const ROOT: &str = "/proc/self/cwd";

/// Address of the machine that has the clients, the DNS server and the remote MX host. It never fails.
pub const INTERNET: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);

/// State of a run. Only `hibernation` is held while its thread blocks.
pub struct World {
    pub plan: SitePlan,
    pub site: site::Site,
    /// True while the remote MX host defers all mail.
    pub is_mx_deferring: AtomicBool,
    /// Held while all machines hibernate, so that nothing wakes one.
    pub hibernation: Mutex<()>,
    /// Nodes that the latest fault has struck.
    pub victims: Mutex<Vec<site::Node>>,
    /// IMAP session that each user has left open.
    pub sessions: Mutex<BTreeMap<AccountId, OpenSession>>,
    ledger: Mutex<Ledger>,
    pub report: Mutex<Report>,
}

impl World {
    /// Creates a world without any node.
    pub fn new(plan: SitePlan) -> World {
        World {
            site: site::Site::new(),
            is_mx_deferring: AtomicBool::new(false),
            hibernation: Mutex::default(),
            victims: Mutex::default(),
            sessions: Mutex::default(),
            ledger: Mutex::new(Ledger::new(&plan)),
            report: Mutex::default(),
            plan,
        }
    }

    /// Locks the ledger.
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Destroys a machine with its disk.
    pub fn destroy(&self, node: site::Node) {
        self.site.power_off(node, site::Power::Destroyed);
        let mut ledger = self.ledger();
        ledger.circumstances.insert(Circumstance::LostMachine);
        ledger.history.lose_disk(node.index, Duration::ZERO);
    }

    /// Counts something that the run has reached.
    pub fn reach(&self, what: &str) {
        *self.report.lock().reached.entry(what.to_owned()).or_default() += 1;
    }

    /// Adds a line to the story of the run.
    pub fn tell(&self, line: &str) {
        log(line);
        let seconds = mailrook_simulated_os::now().as_secs_f64();
        self.report.lock().story.push(format!("{seconds:9.1} s  {line}"));
    }
}
