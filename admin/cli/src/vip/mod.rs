//! `mailrook cluster vip …`: virtual IPs that fail over to a ready node. keepalived or ucarp performs the
//! failover; this module generates their configuration and provides their health check.

mod address;
mod check;
mod interface;
mod keepalived;
mod nodes;
mod output;
mod plan;
mod program;
mod spread;
mod ucarp;

use std::{env, net::IpAddr, path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use mailrook_config::{Config, ListenAddress, TimeSpan};

use self::{
    address::VirtualAddress,
    keepalived::Interfaces,
    output::{OutputFile, OutputFiles, about},
    plan::AddressPlan,
    program::HealthCheck,
};
use crate::{CliError, Context};

/// Services that clients reach through a virtual IP.
const FOR_CLIENTS: [&str; 8] =
    ["smtp", "submission", "submissions", "imap", "imaps", "pop3", "pop3s", "managesieve"];
/// Time for keepalived to detect a stopping server, and for the next node to take over.
const NOTICED_WITHIN: Duration = Duration::from_secs(2);

/// Subcommands of `mailrook cluster vip`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Generate a keepalived or ucarp configuration that keeps virtual IPs on ready nodes
    #[command(
        after_help = "Examples:\n  mailrook cluster vip config keepalived 192.0.2.10\n  mailrook cluster vip config keepalived \
         192.0.2.10 192.0.2.11 192.0.2.12 --out /etc/keepalived/keepalived.conf\n  mailrook \
         cluster vip config ucarp 192.0.2.10 | sh\n\nRun this on each node with the same addresses, and \
         again whenever a node joins or leaves. The output includes the command\nthat starts the \
         service. Multiple addresses are spread evenly over the nodes, even after a node fails."
    )]
    Config(ConfigArguments),
    /// Commands that `mailrook vip` has too.
    #[command(flatten)]
    Health(HealthCommand),
}

/// Subcommands of `mailrook vip`, which the generated files run.
#[derive(Debug, Subcommand)]
pub enum HealthCommand {
    /// Health check: exit with status 0 if this node may hold a virtual IP
    #[command(
        after_help = "Examples:\n  mailrook vip check\n  mailrook cluster vip check --ready\n\nExit status: 0 yes, 1 \
         no (the server is stopping, or is cut off from the other nodes), 3 the server does not \
         respond."
    )]
    Check {
        /// Also exit with status 1 if the server is not ready, that is, if it can only return
        /// temporary failures
        #[arg(long)]
        ready: bool,
    },
}

/// Failover daemon that manages the virtual IPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MovedBy {
    /// VRRP, for IPv4 and IPv6; detects an unhealthy server within a second
    Keepalived,
    /// CARP, for IPv4 only; fails over three seconds slower
    Ucarp,
}

/// Arguments of `mailrook cluster vip config`.
#[derive(Debug, Args)]
pub struct ConfigArguments {
    /// Failover daemon to configure
    #[arg(value_enum)]
    program: MovedBy,
    /// Virtual IPs: unused addresses in the network that nodes and clients share
    #[arg(required = true, value_name = "ADDRESS[/PREFIX]", value_parser = VirtualAddress::parse)]
    addresses: Vec<VirtualAddress>,
    /// IP address of this node; by default queried from the running server
    #[arg(long, value_name = "ADDRESS", requires = "peer")]
    node: Option<IpAddr>,
    /// IP address of another node; repeat for each node
    #[arg(long, value_name = "ADDRESS", requires = "node")]
    peer: Vec<IpAddr>,
    /// Interface for the virtual IPs [default: the interface of their network]
    #[arg(long, value_name = "NAME", value_parser = interface::parse_name)]
    interface: Option<String>,
    /// First virtual router ID, from 1 to 255 [default: the last byte of the address]
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u8).range(1..))]
    router_id: Option<u8>,
    /// Time a node must stay ready before its virtual IPs fail back to it, from 1s to 1h
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_return_after)]
    return_after: TimeSpan,
    /// File or directory to write to instead of standard output
    #[arg(long = "out", value_name = "PATH")]
    output: Option<PathBuf>,
}

fn parse_return_after(text: &str) -> Result<TimeSpan, String> {
    let time = TimeSpan::parse(text)?;
    match time.0.as_secs() {
        1..=3_600 => Ok(time),
        _ => Err("expected a duration from 1s to 1h".to_owned()),
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    context.require_local()?;
    match command {
        Command::Config(arguments) => write_config(&arguments, context),
        Command::Health(HealthCommand::Check { ready }) => check::run(ready, context),
    }
}

fn write_config(arguments: &ConfigArguments, context: &Context) -> Result<(), CliError> {
    let (own, others) = match arguments.node {
        Some(own) => nodes::by_hand(own, &arguments.peer),
        None => nodes::of_cluster(context)?,
    };
    let addresses = &arguments.addresses;
    let plan = AddressPlan::new(&own, &others, addresses, arguments.router_id);
    let plan = plan.map_err(CliError::Usage)?;
    let interfaces = interfaces(arguments, &plan)?;
    let check = health_check(arguments, context)?;
    let files = match arguments.program {
        MovedBy::Keepalived => for_keepalived(&plan, &interfaces, &check),
        MovedBy::Ucarp => for_ucarp(&plan, &interfaces, &check)?,
    };
    if let Ok(config) = context.config() {
        if !has_client_ports(&config) {
            let text = "this node has no client listeners, so it must not hold a virtual IP";
            return Err(CliError::Refused(text.to_owned()));
        }
        warnings(&config, addresses).iter().for_each(|warning| context.output.warn(warning));
    }
    if arguments.program == MovedBy::Keepalived
        && let Some(warning) = check.replaceable()
    {
        context.output.warn(&warning);
    }
    output::write(&files, arguments.output.as_deref(), context)
}

fn for_keepalived(plan: &AddressPlan, interfaces: &Interfaces, check: &HealthCheck) -> OutputFiles {
    const START: &str = "systemctl enable keepalived && systemctl restart keepalived";
    let text = keepalived::configuration(plan, interfaces, check);
    let file = OutputFile {
        path: "/etc/keepalived/keepalived.conf",
        text: format!("{}\n{text}", about(plan, START)),
        is_program: false,
    };
    OutputFiles { files: vec![file], start: START }
}

fn for_ucarp(
    plan: &AddressPlan,
    interfaces: &Interfaces,
    check: &HealthCheck,
) -> Result<OutputFiles, CliError> {
    const START: &str = "systemctl daemon-reload && systemctl enable mailrook-vip && systemctl restart mailrook-vip";
    ucarp::check_plan(plan).map_err(CliError::Usage)?;
    let about = about(plan, START);
    let script = OutputFile {
        path: ucarp::SCRIPT,
        text: ucarp::script(plan, &interfaces.clients, check, &about),
        is_program: true,
    };
    let unit = OutputFile {
        path: ucarp::UNIT,
        text: format!("{about}\n{}", ucarp::unit()),
        is_program: false,
    };
    Ok(OutputFiles { files: vec![script, unit], start: START })
}

fn interfaces(arguments: &ConfigArguments, plan: &AddressPlan) -> Result<Interfaces, CliError> {
    let find = |ip: IpAddr| {
        interface::interface_for(ip).ok_or_else(|| {
            CliError::Refused(format!(
                "no route to {ip}, so its interface is unknown; specify it with --interface, as \
                 in --interface eth0"
            ))
        })
    };
    let clients = match &arguments.interface {
        Some(name) => name.clone(),
        None => find(plan.groups[0].main.ip)?,
    };
    let peer = plan.peers().next().map(|peer| peer.ip);
    let nodes = peer.and_then(interface::interface_for);
    Ok(Interfaces { nodes: nodes.unwrap_or_else(|| clients.clone()), clients })
}

fn health_check(arguments: &ConfigArguments, context: &Context) -> Result<HealthCheck, CliError> {
    let program = env::current_exe();
    let program = program.map_err(|error| {
        CliError::Refused(format!("cannot determine the path of this executable: {error}"))
    })?;
    let config = std::path::absolute(context.config_path());
    let config = config.unwrap_or_else(|_| context.config_path().to_owned());
    let seconds = arguments.return_after.0.as_secs();
    HealthCheck::new(program, config, seconds).map_err(CliError::Refused)
}

fn has_client_ports(config: &Config) -> bool {
    let mut services = config.listen.services().into_iter();
    services.any(|(service, at)| FOR_CLIENTS.contains(&service) && !at.is_empty())
}

/// Warns of server settings that would refuse clients on a virtual IP.
fn warnings(config: &Config, addresses: &[VirtualAddress]) -> Vec<String> {
    let refuses = |service: &(&str, &Vec<ListenAddress>)| {
        let hears = |address: &VirtualAddress| service.1.iter().any(|at| takes(at, address.ip));
        FOR_CLIENTS.contains(&service.0) && !addresses.iter().all(hears)
    };
    let everywhere = |(service, listen): (&str, &Vec<ListenAddress>)| {
        let port = listen.iter().find_map(|at| match at {
            ListenAddress::Tcp(at) => Some(at.port()),
            _ => None,
        });
        Some(format!("{service} = [\"*:{}\"]", port?))
    };
    let services = config.listen.services().into_iter().filter(refuses);
    let better: Vec<String> = services.filter_map(everywhere).collect();
    let mut warnings = Vec::new();
    if !better.is_empty() {
        warnings.push(format!(
            "the server does not listen on all addresses, so connections to a virtual IP would be \
             refused; set in [listen]: {}",
            better.join(", ")
        ));
    }
    if config.cluster.stop_pause.0 < NOTICED_WITHIN {
        warnings.push(
            "when this server stops, connections are refused for a second or two until the \
             virtual IP fails over; to avoid that, set stop_pause = \"3s\" in [cluster]"
                .to_owned(),
        );
    }
    warnings
}

fn takes(listen: &ListenAddress, ip: IpAddr) -> bool {
    match listen {
        ListenAddress::Any(_) | ListenAddress::Systemd(_) => true,
        ListenAddress::Tcp(at) => {
            at.ip() == ip || at.ip().is_unspecified() && (at.is_ipv6() || ip.is_ipv4())
        }
        ListenAddress::Unix(_) => false,
    }
}

#[cfg(test)]
mod tests;
