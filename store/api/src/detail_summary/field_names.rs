//! Names of the header fields that mail clients fetch to list a mailbox.
//!
//! A summary records which names it omits, so these lists can change without a new format.

/// Fields that are always stored. Each client adds its names to those above it.
pub(super) const LISTED: &[u16] = &hash_names([
    // Thunderbird
    "From",
    "To",
    "Cc",
    "Bcc",
    "Subject",
    "Date",
    "Message-ID",
    "Priority",
    "X-Priority",
    "References",
    "Newsgroups",
    "In-Reply-To",
    "Content-Type",
    "Reply-To",
    // Apple Mail
    "X-Uniform-Type-Identifier",
    "X-Universally-Unique-Identifier",
    "List-Id",
    "List-Unsubscribe",
    "Received-SPF",
    "X-Spam-Status",
    "X-Spam-Flag",
    // Outlook Express and its successors
    "X-Ref",
    "X-MSMail-Priority",
    "X-MSOESRec",
    "Importance",
    // K-9 Mail
    "X-K9mail-Identity",
    "Chat-Version",
    // Mutt and NeoMutt
    "Sender",
    "Content-Description",
    "Lines",
    "List-Post",
    "List-Subscribe",
    "X-Label",
    "X-Original-To",
    // Roundcube
    "Disposition-Notification-To",
    "Content-Transfer-Encoding",
    "Mail-Followup-To",
    "Mail-Reply-To",
    "Resent-Bcc",
    "Return-Path",
    "X-Draft-Info",
]);

/// Field that recent versions of Apple Mail list, but that is not stored: the 288 incompressible
/// bytes of one RSA-2048 signature and its body hash are twice the cost of all other fields.
pub(super) const DKIM_SIGNATURE: &str = "DKIM-Signature";

/// Fields that are listed together with [`DKIM_SIGNATURE`], and so save a read only for unsigned mail.
pub(super) const LISTED_WITH_SIGNATURE: &[u16] = &hash_names([
    "Authentication-Results",
    "BIMI-Indicator",
    "BIMI-Location",
    "X-BIMI-Indicator-Hash",
    "X-Forefront-Antispam-Report",
]);

/// FNV-1a of a name in lower case, folded to 16 bits. It is part of the storage format.
pub(super) const fn hash_name(mut name: &[u8]) -> u16 {
    let mut hash: u32 = 0x811c_9dc5;
    while let [byte, rest @ ..] = name {
        hash = (hash ^ (byte.to_ascii_lowercase() as u32)).wrapping_mul(0x0100_0193);
        name = rest;
    }
    ((hash >> 16) ^ hash) as u16
}

const fn hash_names<const N: usize>(names: [&str; N]) -> [u16; N] {
    let (mut hashes, mut at) = ([0; N], 0);
    while at < N {
        hashes[at] = hash_name(names[at].as_bytes());
        at += 1;
    }
    hashes
}
