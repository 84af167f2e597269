//! Options that select an account's messages.

use clap::Args;
use mailrook_admin_cli::{CliError, Context};
use mailrook_types::{ShardId, Timestamp};

use super::{SourceArguments, archive_wait::wait_for_archive, backup::other_sites};
use crate::{repository::RepositorySource, selection::Selection};

/// Options that select messages.
#[derive(Debug, Args)]
pub struct SelectionArguments {
    /// Select only this mailbox and its children
    #[arg(long = "mailbox", value_name = "MAILBOX")]
    folder: Option<String>,
    /// Select only messages with these words in the subject or an address
    #[arg(long, value_name = "WORDS")]
    search: Option<String>,
    /// Select only messages deleted between this time and --at, including those that arrived in
    /// between
    #[arg(long, value_name = "TIME")]
    deleted_since: Option<String>,
    /// Read the offline copy that a failed move kept on this shard
    #[arg(long, value_name = "SHARD", conflicts_with = "deleted_since")]
    kept_copy: Option<u32>,
}

impl SelectionArguments {
    /// Opens the backup at a snapshot early enough to cover `--deleted-since`, if given.
    pub(super) fn open(
        &self,
        arguments: &SourceArguments,
        context: &Context,
    ) -> Result<(RepositorySource, Selection), CliError> {
        let since = self.deleted_since.as_ref();
        let since = since.map(|text| arguments.parse_time(text, context));
        let deleted_since = since.transpose()?;
        if deleted_since.is_some() {
            let now = Timestamp::now();
            let until = arguments.target_time(context)?.map_or(now, |at| at.min(now));
            wait_for_archive(arguments, until, context);
        }
        let site = arguments.target(context)?;
        let mut source = arguments.open_site(&site, context)?;
        if let Some(since) = deleted_since {
            if arguments.at.is_some() && source.target_time() < since {
                let text = "--deleted-since must be earlier than --at";
                return Err(CliError::Usage(text.to_owned()));
            }
            source = source.rewound(since)?;
        }
        if let Some(start) = source.late_start().map(Timestamp::rfc3339) {
            let text = format!("the backup starts at {start}: earlier deletions are not included");
            context.output.warn(&text);
            // A site that was restored has left its earlier backups behind.
            if let Some(others) = other_sites(&site) {
                context.output.warn(others.trim_end());
            }
        }
        let words = self.search.as_deref().unwrap_or_default().to_lowercase();
        let selection = Selection {
            folder: self.folder.clone(),
            words: words.split_whitespace().map(str::to_owned).collect(),
            deleted_since,
            kept_copy: self.kept_copy.map(ShardId),
        };
        Ok((source, selection))
    }
}
