//! Interfaces between the admin server and the services to which it passes requests: backups, the
//! cold tier, folder restores, migrations, sessions and site settings. All fail with an [`AdminError`].
//! [`stored_settings`] reads and writes the site settings for them.
//!
//! *Architecture Invariant:* this crate handles no request, and knows neither the admin server nor
//! the services, so that an edit of one does not rebuild the others.

mod backup;
mod cold;
mod error;
mod folder_restore;
mod migration;
mod sessions;
mod site_settings;
pub mod stored_settings;

pub use backup::BackupHost;
pub use cold::ColdHost;
pub use error::AdminError;
pub use folder_restore::{FolderRestoreHost, FolderRestoreTask, RestoreMonitor};
pub use migration::MigrationHost;
pub use sessions::{AccountLoads, SessionHost};
pub use site_settings::{NodeSettingsReport, NodeSettingsState, SiteSettingsHost};
