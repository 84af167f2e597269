//! The benchmark's realistic mail, and its distribution over accounts.

use mailrook_tests::corpus::{Correspondence, Message};

/// Seed of the mail whose size is measured, and which `calibration` checks.
const SITE_SEED: u64 = 1;
const ACCOUNTS: usize = 100;

/// Kind of mail.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MailSet {
    /// Threads with inline images and forwarded files.
    Attachments,
    /// Plain text.
    ShortText,
}

impl MailSet {
    /// The mail of a site, each message with the index of its only recipient. A thread stays in one
    /// account, while signature images and forwarded files recur in unrelated accounts.
    pub(crate) fn site(self) -> Vec<(usize, Message)> {
        let mut source = Correspondence::new(SITE_SEED);
        let threaded: Vec<_> = match self {
            // As many as in the real set, because sharing grows with the amount of mail.
            Self::Attachments => (0..2_400).map(|_| source.threaded_message()).collect(),
            Self::ShortText => (0..6_000).map(|n| (n, source.short_text())).collect(),
        };
        let address = |(thread, message)| (thread % ACCOUNTS, message);
        threaded.into_iter().map(address).collect()
    }
}

/// Endless mail of both kinds. Three in four messages are short text, for a mean of about 23 KB.
pub(crate) fn realistic_mail(seed: u64) -> impl Iterator<Item = Message> {
    let mut source = Correspondence::new(seed);
    (0_u64..).map(move |serial| match serial % 4 {
        0 => source.message(),
        _ => source.short_text(),
    })
}
