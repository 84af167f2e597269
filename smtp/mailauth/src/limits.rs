//! Resource limits, with their rationale.

use std::time::Duration;

/// Timeout for an SPF check (RFC 7208 §4.6.4: at least 20 seconds).
pub const SPF_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for validating the client's PTR names, for `ptr` and `%{p}`. RFC 7208 §5.5 ignores names
/// that cannot be looked up.
pub const SPF_NAMES_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for all lookups of a message. A client waits ten minutes for the reply to its final dot
/// (RFC 5321 §4.5.3.2.6), and the store needs part of that time.
pub const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of signatures verified per message, in header order. Mail that passed through two
/// lists and a forwarder has five.
pub const SIGNATURES_MAX: usize = 10;

/// Maximum number of ARC sets per message (RFC 8617 §5.1.1.1).
pub const ARC_SETS_MAX: usize = 50;

/// Maximum total size of the ARC sets. Each seal covers all earlier sets, so the work is quadratic.
pub const ARC_BYTES_MAX: usize = 256 << 10;

/// Maximum number of header fields per message. Real mail has fewer than a hundred; above the
/// limit, no fields are parsed.
pub const FIELDS_MAX: usize = 4_096;

/// Maximum header size for verification, because each signature hashes its fields separately.
/// Postfix rejects more than 100 KiB.
pub const HEADER_BYTES_MAX: usize = 1 << 20;

/// Maximum size of a signature field. A signature from an 8,192-bit key has 1,400 octets, and the
/// list of signed fields may be long.
pub const SIGNATURE_BYTES_MAX: usize = 16 << 10;

/// Maximum number of fields covered by one signature, including repeated names.
pub const SIGNED_FIELDS_MAX: usize = 256;

/// Maximum size of a key or policy record. An 8,192-bit key has 1,400 octets.
pub const RECORD_BYTES_MAX: usize = 4_096;

/// Maximum number of `From` domains that DMARC looks up. Multiple authors are rare, multiple
/// domains rarer still, and each costs lookups.
pub const FROM_DOMAINS_MAX: usize = 4;

/// Maximum number of DNS queries for one domain's policy (RFC 9989 §4.10).
pub const TREE_WALK_QUERIES_MAX: usize = 8;

/// Maximum number of DNS queries for the policies of all author domains: enough for one domain of
/// maximum depth, or four typical ones.
pub const POLICY_QUERIES_MAX: usize = 16;

/// Maximum number of DNS queries to determine alignment. Typically there is one, such as for
/// `bounces.example.org`.
pub const ALIGNMENT_QUERIES_MAX: usize = 8;

/// Timeout for the DNS queries that determine DMARC alignment. All other queries have finished by
/// then, and most parent domains are already known.
pub const ALIGNMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of authors read per message. RFC 5322 §3.6.2 sets no limit, and nearly all mail
/// has one.
pub const AUTHORS_MAX: usize = 64;

/// Maximum number of `From` octets parsed: enough for 64 authors with names of a thousand octets.
pub const AUTHORS_BYTES_MAX: usize = 64 << 10;

/// Shortest RSA key that is accepted (RFC 8301 §3.2).
pub const RSA_BITS_MIN: usize = 1_024;

/// Maximum number of SPF terms that cause DNS lookups (RFC 7208 §4.6.4).
pub const SPF_TERMS_MAX: u32 = 10;

/// Maximum number of SPF void lookups (RFC 7208 §4.6.4).
pub const SPF_VOID_LOOKUPS_MAX: u32 = 2;

/// Maximum number of hosts per `mx` or `ptr` mechanism (RFC 7208 §4.6.4).
pub const SPF_HOSTS_MAX: usize = 10;

/// Maximum length of a `domain-spec` in an SPF record. Real ones have dozens of octets, and each
/// macro may expand to hundreds.
pub const SPF_NAME_BYTES_MAX: usize = 1_024;

/// Body octets hashed before yielding to other tasks: about half a millisecond of work.
pub const HASH_BYTES_AT_ONCE: usize = 512 << 10;
