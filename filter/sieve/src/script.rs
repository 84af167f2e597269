//! Compiled script.

use crate::address::parse_outgoing;
use crate::limits::SCRIPT_BYTES_MAX;
use crate::program::{ActionCommand, Block, CommandKind};
use crate::{Diagnostic, ScriptRef};

/// Options of [`compile`](crate::compile).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileOptions {
    /// Maximum size of the source; [`SCRIPT_BYTES_MAX`] by default.
    pub script_bytes_max: usize,
}

impl Default for CompileOptions {
    fn default() -> Self {
        Self { script_bytes_max: SCRIPT_BYTES_MAX }
    }
}

/// Compiled script. It is `Send` and `Sync`, and does not borrow its source.
#[derive(Debug, Default)]
pub struct Script {
    pub(crate) commands: Block,
    pub(crate) has_variables: bool,
    /// Hash of the source, by which an `include` recognises the script that the chain started with.
    pub(crate) fingerprint: u64,
    pub(crate) warnings: Vec<Diagnostic>,
    pub(crate) includes: Vec<ScriptRef>,
    pub(crate) required_includes: Vec<(u32, ScriptRef)>,
    pub(crate) redirects: Vec<(u32, String)>,
    pub(crate) notified: Vec<String>,
    pub(crate) has_computed_target: bool,
    pub(crate) needs_body: bool,
    pub(crate) uses_subaddress: bool,
    pub(crate) memory_bytes: usize,
}

impl Script {
    /// Returns the warnings in source order.
    pub fn warnings(&self) -> &[Diagnostic] {
        &self.warnings
    }

    /// Returns the scripts that `include` commands name. They need not exist until the run.
    pub fn includes(&self) -> &[ScriptRef] {
        &self.includes
    }

    /// Returns line and script of each `include` without `:optional`.
    pub fn required_includes(&self) -> &[(u32, ScriptRef)] {
        &self.required_includes
    }

    /// Returns line and address of each `redirect` whose address has no variable, so that a
    /// forbidden target can be refused on upload.
    pub fn redirects(&self) -> &[(u32, String)] {
        &self.redirects
    }

    /// Returns the target of the first `redirect` that can run only after `max` others have.
    pub fn excess_redirect(&self, max: usize) -> Option<String> {
        excess_redirect(&self.commands, &mut Vec::new(), max)
    }

    /// Returns the targets of all `redirect` and `notify` commands; `None` if one has a variable.
    pub fn targets(&self) -> Option<Vec<&str>> {
        let redirected = self.redirects.iter().map(|(_, to)| to);
        let all = redirected.chain(&self.notified).map(String::as_str);
        (!self.has_computed_target).then(|| all.collect())
    }

    /// True if the script may read more than the header. The scripts that it includes do not count.
    pub fn needs_body(&self) -> bool {
        self.needs_body
    }

    /// True if the script tests `:user` or `:detail`, or includes a script that might.
    pub fn may_split_addresses(&self) -> bool {
        self.uses_subaddress || !self.includes().is_empty()
    }

    /// Estimates the memory held, as a weight for caches.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

/// `taken` has the targets of the earlier redirects in the enclosing blocks.
fn excess_redirect(block: &Block, taken: &mut Vec<String>, max: usize) -> Option<String> {
    let outer = taken.len();
    let excess = block.iter().find_map(|command| match &command.kind {
        CommandKind::If(branches) => (branches.iter())
            .filter(|(test, _)| test.constant() != Some(false))
            .find_map(|(_, block)| excess_redirect(block, taken, max)),
        CommandKind::Action(action) => {
            let ActionCommand::Redirect { address, .. } = &**action else {
                return None;
            };
            let target = parse_outgoing(address.literal()?).ok()?;
            if !taken.contains(&target) {
                taken.push(target);
            }
            taken.get(max).cloned()
        }
        _ => None,
    });
    taken.truncate(outer);
    excess
}
