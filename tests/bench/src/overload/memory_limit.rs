//! Large messages over SMTP, IMAP and JMAP at once, on nodes in memory cgroups.

use std::io;
use std::time::{Duration, Instant};

use mailrook_tests::harness::{MemoryCgroups, Node, NodeOptions, ResidentMemory};
use mailrook_tests::overload::{Check, Load, Site, Uploads, watch};

use super::options::{OverloadOptions, Size};
use super::report::{Row, seconds};
use crate::storage::require_temp_on_disk;

pub(super) const SIZE: Size = Size::new(40, 25_000, "KB");
pub(super) const COLUMNS: [&str; 8] = [
    "accepted",
    "read back",
    "refused but stored",
    "retries",
    "time, s",
    "nodes killed",
    "peak anonymous by node, MiB",
    "peak resident by node, MiB",
];
/// SMTP senders for each IMAP client, and for each JMAP client.
const SENDERS_PER_CLIENT: usize = 10;
/// One recipient per shard.
const ACCOUNTS: u32 = 8;
const SAMPLE_PAUSE: Duration = Duration::from_millis(20);

pub(super) fn measure(size: Size, options: &OverloadOptions) -> io::Result<Row> {
    let cluster = start(options)?;
    let (site, info) = (Site::of(&cluster, options.timeout), cluster.info());
    let others = size.count.div_ceil(SENDERS_PER_CLIENT);
    let mut uploads = Uploads::new(&info.accounts, [size.count, others, others], size.each * 1_000);

    let mut peaks = vec![ResidentMemory::default(); info.nodes.len()];
    let sample: Check = Box::new(|| {
        for (node, peak) in info.nodes.iter().zip(&mut peaks) {
            let now = ResidentMemory::of(node.pid).unwrap_or_default();
            peak.anonymous_kib = peak.anonymous_kib.max(now.anonymous_kib);
            peak.peak_kib = peak.peak_kib.max(now.peak_kib);
        }
        Ok(())
    });
    let started = Instant::now();
    let ((answers, elapsed, mismatches), _) = watch([sample], SAMPLE_PAUSE, || {
        (uploads.run(&site), started.elapsed(), uploads.verify(&site))
    });
    let answers = answers?;

    let mut row = Row::default();
    row.note_failures("uploads", &answers);
    let mismatches = row.note_error("reading back", mismatches);
    let killed = info.nodes.iter().filter(|node| ResidentMemory::of(node.pid).is_none());
    row.cell(format!("{} of {}", answers.ok, size.count + 2 * others));
    row.optional(mismatches.map(|found| answers.ok - found.ok_without_effect));
    row.optional(mismatches.map(|found| found.refused_with_effect));
    row.cell(uploads.retries());
    row.cell(seconds(elapsed));
    row.cell(killed.count());
    row.list(peaks.iter().map(|peak| peak.anonymous_kib / 1024));
    row.list(peaks.iter().map(|peak| peak.peak_kib / 1024));
    Ok(row)
}

fn start(options: &OverloadOptions) -> io::Result<Node> {
    require_temp_on_disk()?;
    let cgroups = MemoryCgroups::new(options.nodes.into(), options.limit_mebibytes << 20)?;
    let mut cluster = Node::start_with(NodeOptions {
        nodes: options.nodes,
        accounts: ACCOUNTS,
        ..NodeOptions::default()
    })?;
    cluster.restart_in(cgroups)?;
    Ok(cluster)
}
