//! Sets a site up as the manual describes, and adds nodes to it.

use std::{fs, io, path::Path, thread::sleep, time::Duration};

use mailrook_simulated_os::Chance;
use mailrook_tests::cluster::ServerCertificate;
use serde_json::json;

use super::{
    ROOT, World,
    config::{self, BACKUP_KEY},
    program::{call, run},
    site::Node,
};
use crate::{
    actors::{SIEVE_SCRIPT, Turn, add_account},
    checker::DOMAIN,
};

/// Number of accounts that a site begins with.
const FIRST_ACCOUNTS: usize = 3;

impl World {
    /// Starts the nodes, and creates the domain and the first accounts.
    pub fn found(&'static self) -> io::Result<()> {
        let (plan, first) = (&self.plan, self.site.add_node());
        ServerCertificate::make(Path::new(ROOT))?;
        if plan.has_backup {
            run(&first, &format!("backup key {BACKUP_KEY}")).checked()?;
        }
        config::write(plan, &first, plan.nodes == 1);
        if plan.nodes > 1 {
            run(&first, "cluster init").checked()?;
        }
        self.site.start(first);
        retry(|| run(&first, "status --ready").checked())?;
        config::write(plan, &first, false);
        for _ in 1..plan.nodes {
            self.join_node(first)?;
        }
        if plan.nodes == 2 {
            retry(|| run(&first, "cluster set --primary mail1 --yes").checked())?;
        }
        // An RSA key for DKIM would take a fifth of a second.
        call(&first, "domain-add", &json!({"domain": DOMAIN, "without_keys": true})).checked()?;
        for _ in 0..FIRST_ACCOUNTS {
            add_account(&mut Turn::new(self, Chance::of(0, 0), first, 0))?;
        }
        let addresses = self.ledger().addresses();
        // Checking main passwords would take a fifth of the CPU time. Later accounts use theirs.
        for (account, address) in addresses.iter().enumerate() {
            let request = json!({"address": address, "name": "client"});
            let reply = call(&first, "app-password-add", &request).json()?;
            let password = reply["app_password"].as_str();
            self.ledger().accounts[account].password = password.expect("it is new").to_owned();
        }
        if plan.has_catch_all {
            run(&first, &format!("domain catch-all {DOMAIN} {}", addresses[0])).checked()?;
        }
        if plan.has_sieve {
            let script = format!("{ROOT}/filter.sieve");
            fs::write(&script, SIEVE_SCRIPT)?;
            for address in addresses {
                run(&first, &format!("sieve put --account {address} filter {script} --activate"))
                    .checked()?;
            }
        }
        Ok(())
    }

    /// Adds a machine to the cluster of `member`.
    pub fn join_node(&self, member: Node) -> io::Result<Node> {
        let printed = run(&member, "node token").checked()?;
        let token = printed.split_whitespace().find(|word| word.starts_with("mrj"));
        let node = self.install_node();
        run(&node, &format!("node join {}", token.unwrap_or_default())).checked()?;
        self.site.start(node);
        Ok(node)
    }

    /// Adds a machine that has the site's configuration, and no data.
    pub fn install_node(&self) -> Node {
        let node = self.site.add_node();
        config::write(&self.plan, &node, false);
        node
    }
}

fn retry<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..30 {
        sleep(Duration::from_secs(1));
        if let Ok(result) = attempt() {
            return Ok(result);
        }
    }
    attempt()
}
