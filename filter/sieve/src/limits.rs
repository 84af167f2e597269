//! Limits on scripts and runs. The values are Pigeonhole's, unless marked as Mailrook-specific.

/// Limits of a run that a site may choose. Each applies to every script of the chain on its own,
/// together with the scripts that it includes. Exceeding one is a runtime error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum actions other than `redirect`; 32 by default.
    pub actions_max: usize,
    /// Maximum `notify` actions; 4 by default.
    pub notifications_max: usize,
    /// Maximum work. A step is about the cost of comparing one byte.
    pub steps_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { actions_max: 32, notifications_max: 4, steps_max: 500_000_000 }
    }
}

/// Maximum `redirect` actions (Mailrook-specific). The caller applies the site's lower limit, and can
/// skip the excess without failing the script.
pub const REDIRECTS_MAX: usize = 256;

/// Default maximum size of a script.
pub const SCRIPT_BYTES_MAX: usize = 1 << 20;

/// Maximum runs with the same [`Facts`](crate::Facts), enough for the deepest includes
/// (Mailrook-specific). In the last run, or once the runs have used [`Limits::steps_max`] in total,
/// a missing lookup result is a runtime error.
pub const ROUNDS_MAX: u32 = 16;

/// Maximum nesting of blocks, and of tests. Bounds all recursion over a script.
pub const NESTING_MAX: usize = 32;

/// Maximum commands and tests in a script, more than 1 MiB of real rules has (Mailrook-specific).
pub const NODES_MAX: usize = 100_000;

/// Maximum errors, and maximum warnings, reported for a script.
pub const DIAGNOSTICS_MAX: usize = 10;

/// Maximum variables in a script, and maximum global variables.
pub const VARIABLES_MAX: usize = 255;

/// Maximum length of a variable; the rest is cut off (RFC 5229 §6).
pub const VARIABLE_BYTES_MAX: usize = 4 << 10;

/// Maximum match variables, counting `${0}`.
pub const CAPTURES_MAX: usize = 32;

/// Maximum length of a string or string list after variable expansion (Mailrook-specific).
pub const EXPANDED_BYTES_MAX: usize = 1 << 20;

/// Maximum `include` commands carried out for one script of a chain.
pub const INCLUDES_MAX: usize = 255;

/// Maximum nesting of `include`.
pub const INCLUDE_DEPTH_MAX: usize = 10;

/// Maximum mailbox and duplicate lookups per message (Mailrook-specific).
pub const QUESTIONS_MAX: usize = 256;

/// Maximum atoms in a regular expression with its repetitions expanded (Mailrook-specific).
pub const REGEX_ATOMS_MAX: usize = 10_000;

/// Maximum estimated memory of a script's regular expressions (Mailrook-specific).
pub const REGEX_BYTES_TOTAL_MAX: usize = 64 << 20;
/// Maximum estimated memory of an account's compiled scripts, more than a single script can take
/// (Mailrook-specific).
pub const SET_MEMORY_BYTES_MAX: usize = 96 << 20;

/// Maximum header fields that scripts see (Mailrook-specific). Later fields, and those beyond the
/// parser's [`HEADER_BYTES_MAX`](mailrook_mime::limits::HEADER_BYTES_MAX), are delivered but not
/// tested.
pub const FIELDS_MAX: usize = 10_000;

/// Maximum length of a field that `addheader` adds.
pub const ADDED_FIELD_BYTES_MAX: usize = 2 << 10;

/// Maximum `addheader` commands executed per message (Mailrook-specific).
pub const ADDED_FIELDS_MAX: usize = 255;

/// Maximum recipients of a notification.
pub const NOTIFY_RECIPIENTS_MAX: usize = 8;

/// Default lifetime of an id of the `duplicate` test.
pub const DUPLICATE_SECONDS_DEFAULT: u64 = 12 * 3600;

/// Maximum lifetime of an id of the `duplicate` test.
pub const DUPLICATE_SECONDS_MAX: u64 = 2 * 86_400;

/// Maximum entries in a trace (Mailrook-specific).
pub const TRACE_ENTRIES_MAX: usize = 10_000;
