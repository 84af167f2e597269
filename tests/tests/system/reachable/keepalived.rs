//! keepalived moves addresses (VRRP).

use std::fs;
use std::io::{self, Write};
use std::net::TcpListener;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::cluster::{Cluster, PORTS};

use super::moving::{
    ADDRESSES, Mover, configure, folder, holders, leave_nodes_that_fail, text, wait_for_spread,
};
use super::traffic::{Watcher, silence};
use super::{World, alone};

/// Machines that die in the measurement.
const DEATHS: usize = 5;
/// Time for the addresses to come back, or to be found elsewhere.
const PATIENCE: Duration = Duration::from_secs(60);

fn start(cluster: &mut Cluster, node: usize, config: &Path) -> io::Result<Mover> {
    let files = ["keepalived.pid", "vrrp.pid"].map(|name| folder(cluster, node).join(name));
    let words = [
        "keepalived",
        "--dont-fork",
        "--log-console",
        "--vrrp",
        "--use-file",
        text(config),
        "--pid",
        text(&files[0]),
        "--vrrp_pid",
        text(&files[1]),
    ];
    Mover::start(cluster, node, &words, &[])
}

#[test]
#[ignore = "needs --system"]
fn keepalived_moves_virtual_ips_off_failed_nodes() {
    let _turn = alone();
    leave_nodes_that_fail(|cluster, node| {
        let config = configure(cluster, node, "keepalived")?.join("keepalived.conf");
        start(cluster, node, &config)
    });
}

/// Has the machine with the address vanish again and again. Returns how long clients were without an answer.
fn silences(world: &World) -> Vec<Duration> {
    let cluster = &world.cluster;
    let mut found = Vec::new();
    for _ in 0..DEATHS {
        wait_for_spread(cluster, PATIENCE, [1, 1, 1]);
        let node = holders(cluster, ADDRESSES[0])[0];
        let watcher = Watcher::start(&world.clients, Duration::from_millis(5));
        watcher.wait_for_answer_of(&cluster.member(node).name());
        let since = Instant::now();
        let link = |state| {
            let space = cluster.member(node).space();
            space.run(&["ip", "link", "set", "eth0", state]).unwrap();
        };
        link("down");
        wait_for_spread(cluster, PATIENCE, [0, 1, 2]);
        thread::sleep(Duration::from_secs(3));
        let answers = watcher.end();
        found.push(silence(&answers, &cluster.member(node).name(), since).unwrap());
        link("up");
    }
    found.sort_unstable();
    found
}

/// Greets as a mail server does, without being one.
fn respond(cluster: &Cluster, node: usize) {
    let member = cluster.member(node);
    let listen = || TcpListener::bind(("0.0.0.0", PORTS.smtp));
    let listener = member.space().within(listen).unwrap().unwrap();
    let greeting = format!("220 {}.example.test\r\n", member.name());
    thread::spawn(move || {
        for stream in listener.incoming() {
            // A client may be gone already.
            let _ = stream.and_then(|mut stream| stream.write_all(greeting.as_bytes()));
        }
    });
}

/// Measures Mailrook beside a program that only greets, moved by the same configuration. For the manual.
#[test]
#[ignore = "a measurement"]
fn virtual_ip_failover_time_is_measured_against_a_trivial_server() {
    let _turn = alone();
    let mut world = World::start(ADDRESSES[0]).unwrap();
    let cluster = &mut world.cluster;
    let nodes = cluster.numbers();
    let configs: Vec<_> = nodes
        .iter()
        .map(|node| {
            let folder = configure(cluster, *node, "keepalived").unwrap();
            folder.join("keepalived.conf")
        })
        .collect();
    let run = |cluster: &mut Cluster| -> Vec<Mover> {
        let start = |node: &usize| start(cluster, *node, &configs[*node]).unwrap();
        nodes.iter().map(start).collect()
    };
    let movers = run(cluster);
    println!("Mailrook: {:?}", silences(&world));
    drop(movers);

    let cluster = &mut world.cluster;
    for node in &nodes {
        cluster.stop(*node).unwrap();
        respond(cluster, *node);
        let config = fs::read_to_string(&configs[*node]).unwrap();
        let lines = config.lines().map(|line| match line.trim_start().starts_with("script \"") {
            true => "    script \"/bin/true\"\n".to_owned(),
            false => format!("{line}\n"),
        });
        fs::write(&configs[*node], lines.collect::<String>()).unwrap();
    }
    let movers = run(cluster);
    println!("a plain responder: {:?}", silences(&world));
    drop(movers);
}
