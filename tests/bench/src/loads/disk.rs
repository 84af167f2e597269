//! Disk used per GB of mail: real mail delivered by LMTP, each message to one mailbox; allocated blocks are counted.
//!
//! The processor time is that of delivering one MB, which includes its compression.

use std::io;

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::harness::in_parallel;

use super::{amount, mail_of};
use crate::sample::{Better, Meter, Metric, Sample};
use crate::system::{System, disk_bytes};

const OCTETS: usize = 300_000_000;
const SESSIONS: usize = 8;
const RUNNING: Metric = Metric {
    name: "disk per GB of mail, while running",
    unit: "GB",
    better: Better::Lower,
    target: Some(1.2),
};
const STOPPED: Metric = Metric {
    name: "disk per GB of mail, after a restart",
    unit: "GB",
    better: Better::Lower,
    target: Some(1.2),
};

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    let each = amount(OCTETS, quick) / SESSIONS;
    let before = disk_bytes(&system.mail_folder());
    let meter = Meter::start(system);
    let octets = in_parallel(SESSIONS, |session| {
        let mut lmtp = Smtp::connect_lmtp(system.ports().lmtp)?;
        let mut octets = 0;
        let seed = round * 100 + session as u64;
        for (index, message) in mail_of(seed, each, 4_000_000).into_iter().enumerate() {
            let user = &system.account(index * SESSIONS + session).user;
            for reply in lmtp.lmtp_stuffed(
                "sender@client.example",
                &[user],
                &dot_stuffed(&message.bytes),
            )? {
                reply.expect(250)?;
            }
            octets += message.bytes.len();
        }
        Ok(octets)
    })?;
    let reading = meter.stop();
    let octets: usize = octets.iter().sum();
    let share = |now: u64| now.saturating_sub(before) as f64 / octets as f64;
    let running = share(disk_bytes(&system.mail_folder()));
    system.restart()?;
    let stopped = share(disk_bytes(&system.mail_folder()));
    Ok(vec![
        reading.sample(RUNNING, running, octets / 1_000_000),
        reading.sample(STOPPED, stopped, octets / 1_000_000),
    ])
}
