//! Script and systemd unit for ucarp, which implements CARP. See ucarp(8) for the options.

use super::{
    plan::AddressPlan,
    program::{HealthCheck, quoted},
};

/// Part of the script that is the same on every node.
const BODY: &str = include_str!("ucarp.sh");
/// Largest `--advskew`, in 256ths of a second.
const SKEW_MAX: usize = 240;
/// Skew gap between two nodes. ucarp may read a packet a second late, so a small gap would have no
/// effect.
const STEP_MAX: usize = 100;

/// Path of the script.
pub const SCRIPT: &str = "/usr/local/sbin/mailrook-vip";
/// Path of the unit.
pub const UNIT: &str = "/etc/systemd/system/mailrook-vip.service";

/// Rejects plans that ucarp does not support.
pub fn check_plan(plan: &AddressPlan) -> Result<(), String> {
    let mut addresses = plan.groups.iter().flat_map(|group| group.addresses());
    match addresses.find(|address| address.ip.is_ipv6()) {
        Some(address) => Err(format!(
            "ucarp supports only IPv4, and {} is an IPv6 address; keepalived supports both",
            address.ip
        )),
        None => Ok(()),
    }
}

/// Generates the ucarp script for this node.
pub fn script(plan: &AddressPlan, interface: &str, check: &HealthCheck, about: &str) -> String {
    let step = (SKEW_MAX / plan.nodes.len().saturating_sub(1).max(1)).min(STEP_MAX);
    let entry = |group: &super::plan::AddressGroup| {
        let skew = group.rank(plan.own) * step;
        format!("{},{},{skew}", group.main.ip, group.router_id)
    };
    let entries: Vec<String> = plan.groups.iter().map(entry).collect();
    let prefixes = plan.groups.iter().map(|group| group.main);
    let prefixes: String = prefixes
        .filter(|address| address.prefix != 32)
        .map(|address| format!("    {}) echo {} ;;\n", address.ip, address.prefix))
        .collect();
    format!(
        "\
#!/bin/sh
{about}
# Virtual IP, virtual host ID, and advertisement skew (the node with the lowest skew wins).
addresses='{entries}'
interface={interface}
own={own}
return_after={seconds}
serves() {{ timeout 3 {answers}; }} >/dev/null 2>&1
is_ready() {{ timeout 3 {ready}; }} >/dev/null 2>&1
prefix_of() {{
    case $1 in
{prefixes}    *) echo 32 ;;
    esac
}}
{BODY}",
        entries = entries.join(" "),
        interface = quoted(interface),
        own = plan.own_node().ip,
        seconds = check.return_after_seconds,
        answers = check.command(&[]),
        ready = check.command(&["--ready"]),
    )
}

/// Generates the systemd unit that runs the script.
pub fn unit() -> String {
    format!(
        "\
[Unit]
Description=Virtual IP failover for Mailrook
After=network-online.target
Wants=network-online.target

[Service]
ExecStart={SCRIPT}
RuntimeDirectory=mailrook-vip
Restart=always
RestartSec=1s

[Install]
WantedBy=multi-user.target
"
    )
}
