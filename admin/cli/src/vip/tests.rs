//! Checks the generated files with the programs that consume them.

use std::{fs, net::IpAddr, process::Command};

use super::*;

const NODES: [&str; 4] = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"];

fn plan(own: usize, nodes: &[&str], addresses: &[&str]) -> AddressPlan {
    let ip = |text: &&str| text.parse::<IpAddr>().unwrap();
    let mut all: Vec<IpAddr> = nodes.iter().map(ip).collect();
    let (own, others) = nodes::by_hand(all.remove(own), &all);
    let read = |text: &&str| VirtualAddress::parse(text).unwrap();
    let addresses: Vec<VirtualAddress> = addresses.iter().map(read).collect();
    AddressPlan::new(&own, &others, &addresses, None).unwrap()
}

fn interfaces() -> Interfaces {
    Interfaces { clients: "eth0".to_owned(), nodes: "eth1".to_owned() }
}

fn check() -> HealthCheck {
    HealthCheck::new("/usr/bin/env".into(), "/srv/my mail/m.toml".into(), 30).unwrap()
}

/// Runs a shell command in a private network namespace with two interfaces.
fn in_a_network(command: &str) -> (bool, String) {
    let process = fs::metadata("/proc/self").unwrap();
    let user = std::os::unix::fs::MetadataExt::uid(&process);
    assert!(user == 0, "[skip: needs root]");
    let script = format!(
        "for name in eth0 eth1; do ip link add $name type bridge && ip link set $name up || exit 9; done; {command} 2>&1"
    );
    let output = Command::new("unshare").args(["--net", "sh", "-c", &script]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), said)
}

#[test]
#[ignore = "needs --system"]
fn keepalived_takes_what_is_written_for_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keepalived.conf");
    for (nodes, addresses) in [
        (&NODES[..2], &["10.0.0.50"][..]),
        (&NODES[..3], &["10.0.0.50/24", "10.0.0.51/24", "fd00::50"]),
        (&NODES, &["10.0.0.50", "10.0.1.50", "192.0.2.1", "192.0.2.2"]),
        (&["fd00::1", "fd00::2"], &["fd00::50/64", "10.0.0.50"]),
    ] {
        for own in 0..nodes.len() {
            let plan = plan(own, nodes, addresses);
            let files = for_keepalived(&plan, &interfaces(), &check());
            fs::write(&path, &files.files[0].text).unwrap();
            let test = format!("keepalived --config-test --use-file {}", path.display());
            let (is_taken, said) = in_a_network(&test);
            assert!(is_taken && said.trim().is_empty(), "{said}\n{}", files.files[0].text);
        }
    }
}

#[test]
fn the_best_rank_is_at_one_node_for_each_address() {
    let ranks = |own| {
        let text = for_keepalived(
            &plan(own, &NODES[..3], &["10.0.0.50", "10.0.0.51", "10.0.0.52"]),
            &interfaces(),
            &check(),
        );
        let text = text.files[0].text.clone();
        let lines = text.lines().filter_map(|line| line.trim().strip_prefix("priority "));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let all: Vec<Vec<String>> = (0..3).map(ranks).collect();
    for address in 0..3 {
        let mut ranks: Vec<&str> = all.iter().map(|node| node[address].as_str()).collect();
        ranks.sort_unstable();
        assert_eq!(ranks, ["210", "230", "250"]);
    }
    for node in &all {
        assert_eq!(node.iter().filter(|rank| *rank == "250").count(), 1);
    }
}

#[test]
fn the_script_for_ucarp_is_one() {
    let plan = plan(1, &NODES[..3], &["10.0.0.50/24", "10.0.0.51"]);
    let files = for_ucarp(&plan, &interfaces(), &check()).unwrap();
    let script = &files.files[0];
    assert!(script.text.starts_with("#!/bin/sh\n") && script.is_program);
    let output = Command::new("sh").args(["-n", "-c", &script.text]).output();
    let said = output.unwrap().stderr;
    assert!(said.is_empty(), "{}", String::from_utf8_lossy(&said));
    assert!(script.text.contains("\naddresses='10.0.0.50,50,"), "{}", script.text);
}

#[test]
fn ucarp_is_not_asked_for_what_it_cannot_do() {
    let plan = plan(0, &NODES[..2], &["10.0.0.50", "fd00::50"]);
    let error = for_ucarp(&plan, &interfaces(), &check()).unwrap_err();
    assert!(error.to_string().contains("keepalived supports both"), "{error}");
}

#[test]
fn a_server_that_would_refuse_clients_is_noticed() {
    let warned = |listen: &str, address: &str| {
        let text = format!(
            "hostname = \"m.example.org\"\n[listen]\nimap = [{listen}]\n[cluster]\nstop_pause = \"3s\"\n[[tls.certificate]]\nchain = \"c\"\nkey = \"k\"\n"
        );
        let config = Config::parse(&text, std::path::Path::new("/etc/mailrook/mailrook.toml"));
        let config = config.unwrap_or_else(|problems| panic!("{problems}"));
        !warnings(&config, &[VirtualAddress::parse(address).unwrap()]).is_empty()
    };
    assert!(!warned("\"*:143\"", "192.0.2.10"));
    assert!(!warned("\"0.0.0.0:143\"", "192.0.2.10"));
    assert!(!warned("\"[::]:143\"", "192.0.2.10"));
    assert!(!warned("", "192.0.2.10"));
    assert!(warned("\"0.0.0.0:143\"", "2001:db8::10"));
    assert!(warned("\"192.0.2.1:143\"", "192.0.2.10"));
}
