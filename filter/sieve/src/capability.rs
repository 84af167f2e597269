//! Extensions and their names.

/// Extensions to announce in ManageSieve and JMAP.
pub const CAPABILITIES: &[&str] = &[
    "body",
    "comparator-i;ascii-casemap",
    "comparator-i;ascii-numeric",
    "comparator-i;octet",
    UNICODE_CASEMAP,
    "copy",
    "date",
    "duplicate",
    "editheader",
    "encoded-character",
    "enotify",
    "envelope",
    "environment",
    "ereject",
    "extracttext",
    "fileinto",
    "foreverypart",
    "ihave",
    "imap4flags",
    "include",
    "index",
    "mailbox",
    "mime",
    "regex",
    "reject",
    "relational",
    "spamtest",
    "spamtestplus",
    "special-use",
    "subaddress",
    "vacation",
    "vacation-seconds",
    "variables",
];

/// Capability of the comparator `i;unicode-casemap` (RFC 5051).
pub(crate) const UNICODE_CASEMAP: &str = "comparator-i;unicode-casemap";

/// URI schemes that `notify` supports.
pub const NOTIFY_METHODS: &[&str] = &["mailto"];

/// Draft extensions that old scripts require. They are accepted, but not advertised.
const DEPRECATED: &[&str] = &["imapflags", "notify"];

/// Extensions that are implicitly enabled by another extension.
const IMPLIED: &[(&str, &str)] =
    &[("imapflags", "imap4flags"), ("spamtestplus", "spamtest"), ("vacation-seconds", "vacation")];

/// Returns the extensions that requiring `name` enables; none if it is unknown.
pub(crate) fn enabled_by(name: &[u8]) -> Vec<&'static str> {
    let known = CAPABILITIES.iter().chain(DEPRECATED).copied();
    let implied = IMPLIED.iter().filter(|(by, _)| by.as_bytes() == name);
    known
        .filter(|known| known.as_bytes() == name)
        .chain(implied.map(|(_, implied)| *implied))
        .collect()
}
