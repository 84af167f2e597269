//! Selection and size of the loads.

use std::fmt;
use std::io;
use std::time::Duration;

use mailrook_tests::overload::Load;

use super::loads::SCENARIOS;
use super::server::{Server, ServerKind};

/// Name of the load on nodes with a memory limit.
pub(super) const MEMORY: &str = "memory";

/// Options of `mailrook-bench overload`.
pub struct OverloadOptions {
    /// Names of loads; empty for all.
    only: Vec<String>,
    count: Option<usize>,
    scale_percent: usize,
    pub(super) servers: Vec<ServerKind>,
    pub(super) rounds: usize,
    pub(super) timeout: Duration,
    /// Nodes of the `memory` load, and the limit of each.
    pub(super) nodes: u16,
    pub(super) limit_mebibytes: u64,
}

/// A named load with its default size.
pub(super) struct Scenario {
    pub name: &'static str,
    pub size: Size,
    pub has_small_disks: bool,
    pub load: fn(&mut Server, Size) -> io::Result<BoxedLoad>,
}

pub(super) type BoxedLoad = Box<dyn Load + Send>;

/// Size of a load: `count` clients or repetitions, with `each` units of work.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub count: usize,
    pub each: usize,
    unit: &'static str,
}

impl Size {
    pub const fn new(count: usize, each: usize, unit: &'static str) -> Self {
        Self { count, each, unit }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} × {} {})", self.count, self.each, self.unit)
    }
}

impl OverloadOptions {
    /// Reads the arguments after `overload`.
    pub fn parse(arguments: &[String]) -> io::Result<Self> {
        let mut options = Self {
            only: Vec::new(),
            count: None,
            scale_percent: 100,
            servers: vec![ServerKind::Peer, ServerKind::Cluster],
            rounds: 1,
            timeout: Duration::from_secs(120),
            nodes: 3,
            limit_mebibytes: 512,
        };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut number = || match arguments.next().map(|text| text.parse::<u16>()) {
                Some(Ok(number @ 1..)) => Ok(number),
                _ => Err(io::Error::other(format!("{argument} needs a number from 1 to 65535"))),
            };
            match argument.as_str() {
                "--count" => options.count = Some(number()?.into()),
                "--scale" => options.scale_percent = number()?.into(),
                "--rounds" => options.rounds = number()?.into(),
                "--timeout" => options.timeout = Duration::from_secs(number()?.into()),
                "--nodes" => options.nodes = number()?,
                "--limit" => options.limit_mebibytes = number()?.into(),
                "--peer-only" => options.servers = vec![ServerKind::Peer],
                "--mailrook-only" => options.servers = vec![ServerKind::Cluster],
                name if name == MEMORY || SCENARIOS.iter().any(|it| it.name == name) => {
                    options.only.push(name.to_owned());
                }
                other => {
                    return Err(io::Error::other(format!(
                        "unknown load or option {other}; see --help"
                    )));
                }
            }
        }
        Ok(options)
    }

    pub(super) fn includes(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    pub(super) fn size(&self, default: Size) -> Size {
        Size {
            count: self.count.unwrap_or(default.count),
            each: (default.each * self.scale_percent).div_ceil(100),
            ..default
        }
    }
}
