//! Arguments of `soak` and `upkeep`.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, io, process};

pub(super) struct Options {
    /// Stored mail, by its size as sent.
    pub bytes: u64,
    /// Memory limit of each node.
    pub limit_bytes: u64,
    pub keep_free_bytes: u64,
    /// Timeout of each admin command and wait.
    pub timeout: Duration,
    pub out: PathBuf,
    pub duration: Duration,
    pub cycles: usize,
    pub accounts: usize,
    /// Operations per second of all users together.
    pub rate: u32,
    /// Longest acceptable operation, including its retries.
    pub stall: Duration,
    pub awaits_index: bool,
    pub has_cold_tier: bool,
    pub keeps_deleted_mail: bool,
}

impl Options {
    /// Reads the arguments after `command`.
    pub fn parse(command: &str, arguments: &[String]) -> io::Result<Self> {
        let is_soak = command == "soak";
        let minutes = |count: u32| Duration::from_secs(60) * count;
        let mut options = Self {
            bytes: if is_soak { 3_000_000_000 } else { 30_000_000_000 },
            limit_bytes: 1 << 30,
            keep_free_bytes: 15_000_000_000,
            timeout: minutes(if is_soak { 30 } else { 120 }),
            out: env::temp_dir().join(format!("mailrook-{command}-{}", process::id())),
            duration: minutes(90),
            cycles: 4,
            accounts: 60,
            rate: 20,
            stall: Duration::from_secs(30),
            awaits_index: true,
            has_cold_tier: false,
            keeps_deleted_mail: false,
        };
        let mut arguments = arguments.iter();
        while let Some(name) = arguments.next() {
            if name == "--no-index-wait" && !is_soak {
                options.awaits_index = false;
                continue;
            }
            if name == "--cold" && is_soak {
                options.has_cold_tier = true;
                continue;
            }
            if name == "--keep-mail" && is_soak {
                options.keeps_deleted_mail = true;
                continue;
            }
            let invalid = |why: &str| io::Error::other(format!("{name} {why}; see --help"));
            let value = arguments.next();
            let number = || match value.map(|text| text.parse::<u32>()) {
                Some(Ok(number @ 1..)) => Ok(number),
                _ => Err(invalid("needs a number from 1")),
            };
            match name.as_str() {
                "--megabytes" => options.bytes = u64::from(number()?) * 1_000_000,
                "--limit" => options.limit_bytes = u64::from(number()?) << 20,
                "--keep-free" => options.keep_free_bytes = u64::from(number()?) * 1_000_000_000,
                "--timeout" => options.timeout = minutes(number()?),
                "--out" => options.out = value.ok_or_else(|| invalid("needs a directory"))?.into(),
                "--minutes" if is_soak => options.duration = minutes(number()?),
                "--cycles" if is_soak => options.cycles = number()? as usize,
                "--accounts" if is_soak => options.accounts = number()? as usize,
                "--rate" if is_soak => options.rate = number()?,
                "--stall" if is_soak => options.stall = Duration::from_secs(number()?.into()),
                _ => return Err(invalid("is not an option of this command")),
            }
        }
        Ok(options)
    }
}
