//! QRESYNC clients at random nodes change one mailbox at once, through disconnects and a failover.
//! Each one's cache must end with the server's state.

#[path = "../../../imap/server/src/tests/qresync/client.rs"]
mod client;

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    thread,
    time::Duration,
};

use mailrook_test_wait::wait_until;
use serde_json::Value;

use self::client::{Cache, QresyncClient, Random, TAG, seeds};
use crate::{by_hand::TIMEOUT, harness::Dev};

/// Addresses and credentials of a cluster.
struct Site {
    ports: Vec<u16>,
    login: String,
}

/// Model client with its connection, which is dropped after any response but OK.
struct Device {
    client: QresyncClient,
    random: Random,
    connection: Option<BufReader<TcpStream>>,
}

impl Device {
    fn new(seed: u64) -> Device {
        Device { client: QresyncClient::default(), random: Random(seed), connection: None }
    }

    /// Runs a command, and hangs up after `lines_max` responses.
    fn run(&mut self, command: &str, lines_max: usize) -> Option<()> {
        let mut connection = self.connection.take()?;
        let request = format!("{TAG}{command}\r\n");
        connection.get_mut().write_all(request.as_bytes()).ok()?;
        let mut lines = Vec::new();
        let mut line = String::new();
        while lines.len() < lines_max && !line.starts_with(TAG) {
            line.clear();
            if connection.read_line(&mut line).is_err() || !line.ends_with('\n') {
                break;
            }
            lines.push(line.trim_end().to_owned());
        }
        let is_ok = self.client.receive(command, &lines);
        self.connection = is_ok.then_some(connection);
        is_ok.then_some(())
    }

    fn connect(&mut self, site: &Site) -> Option<()> {
        let stream = TcpStream::connect(("127.0.0.1", self.random.pick(&site.ports))).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
        self.connection = Some(BufReader::new(stream));
        self.run(&site.login, usize::MAX)?;
        self.run("ENABLE QRESYNC", usize::MAX)?;
        self.run(&self.client.select(), usize::MAX)
    }

    /// Sends only a few commands, because a later change of a message repairs its entry.
    fn work(&mut self, site: &Site) {
        for _ in 0..3 {
            if self.connection.is_none() {
                self.connect(site);
            }
            let command = self.client.random_command(&mut self.random);
            let lines_max = match self.random.below(8) {
                0 => 1 + self.random.below(3),
                _ => usize::MAX,
            };
            self.run(&command, lines_max);
        }
        if self.client.is_muted || self.random.below(3) == 0 {
            self.connection = None;
        }
    }

    fn synchronise(&mut self, site: &Site) {
        wait_until(TIMEOUT, "a resynchronisation", || {
            self.run("NOOP", usize::MAX)
                .or_else(|| self.connect(site))
                .and_then(|()| self.run(&self.client.fetch_new(), usize::MAX))
                .ok_or_else(|| "the node is unavailable".to_owned())
        })
        .unwrap();
    }

    /// Reads the whole mailbox without a cache.
    fn download(&mut self, site: &Site) -> Cache {
        self.client = QresyncClient::default();
        self.synchronise(site);
        self.client.cache.clone()
    }
}

/// Index of the node that leads an account's shard at the moment.
fn current_leader(dev: &Dev, user: &str) -> usize {
    let ask = |arguments: &[&str]| serde_json::from_str::<Value>(&dev.admin(arguments).1).ok();
    let find = || {
        let shard = ask(&["mailbox", "where", user, "--json"])?["shard"].clone();
        let status = ask(&["status", "--json"])?;
        let groups = status["cluster"]["groups"].as_array()?;
        let leader = &groups.iter().find(|group| group["shard"] == shard)?["leader"];
        leader.as_str()?.strip_prefix("node")?.parse::<usize>().ok()
    };
    let mut number = 0;
    wait_until(TIMEOUT, "a leader", || {
        number = find().ok_or("none is known")?;
        Ok(())
    })
    .unwrap();
    number - 1
}

#[test]
fn qresync_caches_match_the_cluster_after_disconnects_and_a_failover() {
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    let rounds = if is_long { 200 } else { 20 };
    for seed in seeds(1, 10) {
        let dev = Dev::start(&["--plaintext", "--nodes", "3"], &[]);
        let [user, password] =
            ["user", "password"].map(|key| dev.info["accounts"][0][key].as_str().unwrap());
        let mut site = Site {
            ports: (0..3).map(|node| dev.port_of(node, "imap")).collect(),
            login: format!("LOGIN {user} {password}"),
        };
        let mut devices = [0, 1, 2, 3].map(|number| Device::new(seed * 4 + number));
        let mut observer = Device::new(seed);
        for round in 0..rounds {
            let victim = (round == rounds * 3 / 4).then(|| current_leader(&dev, user));
            thread::scope(|scope| {
                let site = &site;
                for device in &mut devices {
                    scope.spawn(move || device.work(site));
                }
                if let Some(leader) = victim {
                    // Each seed interrupts the commands at another point.
                    thread::sleep(Duration::from_millis(2 + seed % 10));
                    dev.kill_node(leader);
                }
            });
            if let Some(leader) = victim {
                site.ports.remove(leader);
            }
            // The command of a broken connection may still take effect.
            let server = loop {
                let before = observer.download(&site);
                for device in &mut devices {
                    device.synchronise(&site);
                }
                if observer.download(&site) == before {
                    break before;
                }
            };
            for device in &mut devices {
                device.client.assert_cache(&server, seed);
            }
        }
    }
}
