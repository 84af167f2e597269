//! Names of message files: a unique name, then `:2,` and a letter for each flag.

use mailrook_types::{SystemFlags, Timestamp};

/// Letters of the system flags, in the order in which they are written.
pub(super) const FLAG_LETTERS: [(char, SystemFlags); 5] = [
    ('D', SystemFlags::DRAFT),
    ('F', SystemFlags::FLAGGED),
    ('R', SystemFlags::ANSWERED),
    ('S', SystemFlags::SEEN),
    ('T', SystemFlags::DELETED),
];

/// Substitutes for the colon, which Windows forbids: those of mbsync and OfflineIMAP, and those of
/// Samba and WSL.
const COLON_SUBSTITUTES: [&str; 4] = [";2,", "!2,", "\u{f022}2,", "\u{f03a}2,"];

/// Splits a file name into the unique name and the flag letters.
pub(super) fn split(name: &str) -> (&str, &str) {
    if let Some((unique, info)) = name.split_once(':') {
        let letters = info.strip_prefix("2,").unwrap_or_default();
        // Some programs put further fields after the flags.
        return (unique, letters.split(',').next().unwrap_or_default());
    }
    let split = |colon: &&str| name.rsplit_once(*colon);
    // Archive tools use an underscore, which may also be part of a unique name: `host_2,S=1000`.
    let has_only_letters = |(_, info): &(&str, &str)| info.bytes().all(|b| b.is_ascii_alphabetic());
    COLON_SUBSTITUTES
        .iter()
        .find_map(split)
        .or_else(|| split(&"_2,").filter(has_only_letters))
        .unwrap_or((name, ""))
}

/// Parses the creation time at the start of a unique name.
pub(super) fn creation_time(unique: &str) -> Option<Timestamp> {
    // 1995 to 2106. Maildir is not older, so other numbers are counters.
    let seconds: u32 = unique.split(['.', '_']).next()?.parse().ok()?;
    (seconds >= 788_918_400).then(|| Timestamp::from_secs(seconds.into()))
}
