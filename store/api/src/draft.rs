//! Throwaway copy of the directory. A dry run executes the real run's code on it, and so meets the
//! same refusals.
//!
//! This module sends no command to the cluster.

use std::{fmt::Display, sync::Arc};

use crate::{AccountDirectory, DirectoryCalls, StoreError, StoreFuture};
use futures::future::try_join_all;
use mailrook_meta::{
    DirectoryContents, DirectoryDraft, MetaAnswer, MetaCommand, MetaQuery, MetaReply, PolicyKind,
    PolicySelection, SETTING_ABUSE, SETTING_POSTMASTER, SETTING_POSTMASTER_CURSOR,
    SETTING_TRANSACTION_EPOCH, meta_list, meta_query,
};
use mailrook_types::{RecipientDelimiters, Timestamp};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

/// Settings that the directory's own checks read.
const SETTINGS: [&str; 5] = [
    SETTING_POSTMASTER,
    SETTING_ABUSE,
    SETTING_POSTMASTER_CURSOR,
    SETTING_TRANSACTION_EPOCH,
    RecipientDelimiters::SETTING,
];

/// Directory whose commands change only a copy in memory. New accounts get no mailboxes.
pub struct DraftDirectory {
    draft: Arc<Mutex<DirectoryDraft>>,
    /// Source of the records that are not copied, such as shared scripts and most settings.
    origin: Option<Arc<dyn AccountDirectory>>,
}

impl DraftDirectory {
    /// Creates a draft from the result of [`read_contents`]. Without an `origin`, the records that
    /// are not copied appear to be missing.
    pub async fn new(
        contents: DirectoryContents,
        origin: Option<Arc<dyn AccountDirectory>>,
    ) -> Result<DraftDirectory, StoreError> {
        let loaded = spawn_blocking(|| DirectoryDraft::new(contents)).await;
        let draft = loaded.map_err(internal)?.map_err(internal)?;
        Ok(DraftDirectory { draft: Arc::new(Mutex::new(draft)), origin })
    }

    async fn apply(&self, command: MetaCommand) -> Result<MetaReply, StoreError> {
        let draft = Arc::clone(&self.draft);
        let applied = spawn_blocking(move || draft.lock().apply(Timestamp::now(), command)).await;
        applied.map_err(internal)?.map_err(internal)
    }

    fn answer(&self, query: &MetaQuery) -> Result<MetaAnswer, StoreError> {
        self.draft.lock().answer(Timestamp::now(), query).map_err(internal)
    }
}

impl AccountDirectory for DraftDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        Box::pin(async move {
            // The store client makes this check before it sends a command.
            command.check_addresses().map_err(|text| StoreError::Unacceptable(text.to_owned()))?;
            // The caller may have read the expected value from the origin.
            if let MetaCommand::CompareAndPutSetting { name, .. } = &command {
                let (name, value) = (name.clone(), self.setting(name).await?);
                self.apply(MetaCommand::PutSetting { name, value }).await?;
            }
            self.apply(command).await
        })
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        Box::pin(async move {
            let answer = self.answer(&query)?;
            match &self.origin {
                Some(origin) if !is_copied(&query, &answer) => origin.query(query).await,
                _ => Ok(answer),
            }
        })
    }
}

/// Reads all domains, accounts, aliases, back ends and policies, with one query per thousand
/// records. Records are read before those that they refer to, so that concurrent additions leave no
/// reference dangling.
pub async fn read_contents(
    directory: &dyn AccountDirectory,
) -> Result<DirectoryContents, StoreError> {
    let mut contents = DirectoryContents::default();
    // A list of kinds would miss the next new one.
    let kinds = Vec::from_iter((0..=u8::MAX).map(PolicyKind));
    let lookups = Vec::from_iter(kinds.iter().map(|of| directory.setting(&of.version_setting())));
    let versions = try_join_all(lookups).await?;
    for (kind, version) in kinds.into_iter().zip(versions) {
        if version.is_some() {
            let records = meta_list::policies(PolicySelection::Kind(kind));
            contents.policies.extend(directory.list(records).all().await?);
        }
    }
    for name in SETTINGS {
        if let Some(value) = directory.setting(name).await? {
            contents.settings.push((name, value));
        }
    }
    contents.aliases = directory.list(meta_list::aliases(None)).all().await?;
    contents.accounts = directory.list(meta_list::accounts(None)).all().await?;
    contents.domains = directory.list(meta_list::domains()).all().await?;
    contents.backends = directory.backends().await?;
    contents.feature_level = directory.read(meta_query::cluster_settings()).await?.feature_level;
    Ok(contents)
}

/// True if the draft has the records from which it gave this answer.
fn is_copied(query: &MetaQuery, answer: &MetaAnswer) -> bool {
    matches!(answer, MetaAnswer::Setting(Some(_)))
        || matches!(
            query,
            MetaQuery::Resolve(_)
                | MetaQuery::Login(_)
                | MetaQuery::CanonicalAddress(_)
                | MetaQuery::Domain(_)
                | MetaQuery::Domains { .. }
                | MetaQuery::Account(_)
                | MetaQuery::AccountById(_)
                | MetaQuery::Accounts { .. }
                | MetaQuery::AccountAliases(_)
                | MetaQuery::Aliases { .. }
                | MetaQuery::TraversedAliases(_)
                | MetaQuery::Backend(_)
                | MetaQuery::Backends { .. }
                | MetaQuery::Policies { .. }
                | MetaQuery::PolicyChanges { .. }
        )
}

fn internal(error: impl Display) -> StoreError {
    StoreError::Internal(error.to_string())
}
