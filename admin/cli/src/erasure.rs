//! `mailrook cluster erase-deleted`

use mailrook_admin_api::{AdminRequest, ErasureGap, ErasureReport, list_shards};
use mailrook_types::ShardId;

use super::{
    CliError, Context,
    output::{counted, human_bytes},
};

/// Erases deleted mail on all nodes, and fails if some may remain.
pub fn run(no_wait: bool, context: &Context) -> Result<(), CliError> {
    if !no_wait {
        let notice = "if mail was just deleted, erasure first waits five minutes for its readers";
        context.output.warn(notice);
    }
    let report = context.send(AdminRequest::erase_deleted(no_wait))?;
    context.output.print(&report, || text(&report));
    match report.remaining.is_empty() {
        true => Ok(()),
        false => Err(CliError::Refused("the erasure is incomplete".to_owned())),
    }
}

fn text(report: &ErasureReport) -> String {
    let nodes = report.erased_on.join(", ");
    let mut lines = Vec::new();
    if report.remaining.is_empty() {
        lines.push(format!("Deleted mail was erased on {nodes}."));
    } else {
        lines.push("Deleted mail may remain:".to_owned());
        lines.extend(report.remaining.iter().map(gap_line));
        if !nodes.is_empty() {
            lines.push(format!("All other deleted mail was erased on {nodes}."));
        }
    }
    if let Some(kept) = report.kept {
        let (messages, size) =
            (counted(kept.messages, "message", "messages"), human_bytes(kept.bytes));
        lines.push(format!(
            "Kept mail, which users can restore, is not erased: {messages} ({size}) at the last count.\n  \
             To end one account's, run `mailrook autoexpunge set --account ADDRESS --keep-deleted none`, \
             and repeat the erasure."
        ));
        if kept.held_messages > 0 {
            lines.push(format!(
                "  A legal hold preserves {} of them until it is lifted: see `mailrook legal-hold list`.",
                kept.held_messages
            ));
        }
    }
    lines.push("Backups keep deleted mail until their snapshots are pruned.".to_owned());
    lines.join("\n")
}

fn gap_line(gap: &ErasureGap) -> String {
    let node = gap.node.as_deref().unwrap_or("all nodes");
    let shards: Vec<ShardId> = gap.shards.iter().copied().map(ShardId).collect();
    match shards.is_empty() {
        true => format!("  on {node}: {}", gap.reason),
        false => format!("  on {node}, in {}: {}", list_shards(&shards), gap.reason),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::KeptMailTotals;

    use super::*;

    #[test]
    fn report_says_what_is_kept_and_why() {
        assert!(!text(&ErasureReport::default()).contains("Kept mail"));
        let kept = Some(KeptMailTotals { messages: 3, bytes: 2_000, held_messages: 2 });
        let text = text(&ErasureReport { kept, ..ErasureReport::default() });
        for part in ["3 messages (2.0 KB)", "--keep-deleted none", "legal hold preserves 2 "] {
            assert!(text.contains(part), "{text}");
        }
    }
}
