//! Configuration for keepalived, which implements VRRP (RFC 5798). See keepalived.conf(5) for the
//! keywords.

use std::fmt::Write;

use super::{
    address::VirtualAddress,
    plan::{AddressGroup, AddressPlan},
    program::HealthCheck,
};

/// Priority of an address's preferred node; 255 is reserved for the address owner
/// (RFC 5798 §5.2.4). Higher priorities fail over sooner: a node takes over (256 - priority) / 256
/// seconds after the master resigns.
const HIGHEST: usize = 250;
/// Priority penalty for a node that is not ready, which ranks it below all ready nodes.
const NOT_READY: usize = 100;
/// Priority gap between two nodes, large enough that the higher-ranked node takes over first.
const STEP_MAX: usize = 20;

/// Generates the keepalived configuration for this node.
pub fn configuration(plan: &AddressPlan, interfaces: &Interfaces, check: &HealthCheck) -> String {
    let mut text = format!(
        "\
global_defs {{
    script_user root
    enable_script_security
    # Send adverts on time even on a busy machine.
    max_auto_priority 50
}}

# Server not responding, or cut off from the other nodes: the node releases its virtual IPs at once.
vrrp_script mailrook_answers {{
    script \"{answers}\"
    interval 1
    timeout 3
    fall 1
    rise 1
    init_fail
}}

# Not ready, or drained: any ready node has priority. If no node is ready, clients get temporary failures.
# Virtual IPs fail back to a node once it has been ready for {seconds} seconds.
vrrp_script mailrook_ready {{
    script \"{ready}\"
    interval 1
    timeout 3
    fall 1
    rise {seconds}
    init_fail
    weight -{NOT_READY}
}}
",
        answers = check.command(&[]),
        ready = check.command(&["--ready"]),
        seconds = check.return_after_seconds,
    );
    for group in &plan.groups {
        text += &instance(plan, group, interfaces);
    }
    text
}

/// Network interfaces of this node.
pub struct Interfaces {
    /// Interface of the virtual IPs.
    pub clients: String,
    /// Interface of the node's own address.
    pub nodes: String,
}

fn priority(rank: usize, nodes: usize) -> usize {
    // The lowest-ranked ready node must outrank the highest-ranked node that is not ready.
    let step = (NOT_READY - 1) / nodes.saturating_sub(1).max(1);
    HIGHEST - rank * step.min(STEP_MAX)
}

fn instance(plan: &AddressPlan, group: &AddressGroup, interfaces: &Interfaces) -> String {
    let Interfaces { clients, nodes } = interfaces;
    // Accept only packets from the local network: routers decrement the TTL.
    let peers = plan.peers().map(|peer| format!("{} min_ttl 255 max_ttl 255", peer.ip));
    let on_interface = |address: &VirtualAddress| format!("{address} dev {clients}");
    let mut blocks: Vec<(&str, Vec<String>)> = vec![
        ("unicast_peer", peers.collect()),
        ("virtual_ipaddress", vec![on_interface(&group.main)]),
        ("virtual_ipaddress_excluded", group.others.iter().map(on_interface).collect()),
        ("track_script", vec!["mailrook_answers".to_owned(), "mailrook_ready".to_owned()]),
    ];
    if clients != nodes {
        blocks.push(("track_interface", vec![clients.clone()]));
    }
    let mut text = format!(
        "
vrrp_instance mailrook_{name} {{
    state BACKUP
    interface {nodes}
    virtual_router_id {id}
    priority {priority}
    advert_int 1
    garp_master_refresh 60
    unicast_src_ip {own}
    unicast_ttl 255
",
        name = group.main.ip,
        id = group.router_id,
        priority = priority(group.rank(plan.own), plan.nodes.len()),
        own = plan.own_node().ip,
    );
    for (name, lines) in blocks.iter().filter(|(_, lines)| !lines.is_empty()) {
        let lines: String = lines.iter().map(|line| format!("        {line}\n")).collect();
        // Writing to a string does not fail.
        let _ = write!(text, "    {name} {{\n{lines}    }}\n");
    }
    text + "}\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_ready_comes_before_who_is_not() {
        for nodes in 2..=16 {
            let all: Vec<usize> = (0..nodes).map(|rank| priority(rank, nodes)).collect();
            assert!(all.windows(2).all(|pair| pair[0] > pair[1]), "{all:?}");
            assert!(all[nodes - 1] > all[0] - NOT_READY, "{all:?}");
        }
    }
}
