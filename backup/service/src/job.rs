//! Backup job: the repository location, and everything that a node needs to write to it.

use std::{env, io, path::Path};

use mailrook_admin_api::{BackupDestination, S3Access, Secret};
use mailrook_backup::{BackupError, BackupTarget, BackupWriter, Recipient, RepositorySecrets};
use mailrook_config::{BackupConfig, ColdConfig};
use mailrook_types::NodeId;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::error::{SettingsError, TaskError};

/// Address of EC2's instance metadata service, unless `AWS_EC2_METADATA_SERVICE_ENDPOINT` names another.
const METADATA_ENDPOINT: &str = "http://169.254.169.254";

/// Destination, recipients and credentials of a backup. The coordinator sends it with each request, so that all nodes
/// write with its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupJob {
    /// Directory, or `s3://BUCKET/PREFIX`.
    pub to: String,
    pub s3: S3Access,
    pub recipients: Vec<Recipient>,
    pub secrets: RepositorySecrets,
    /// Read rate limit per node, in bytes per second; 0 means unlimited.
    #[serde(default)]
    pub rate_max: u64,
}

impl BackupJob {
    /// Builds the job for the configured repository; `None` if none is configured.
    ///
    /// # Errors
    /// Fails if a recipient or the S3 secret key file is invalid.
    pub fn configured(
        config: &BackupConfig,
        secrets: &RepositorySecrets,
    ) -> Result<Option<BackupJob>, SettingsError> {
        let Some(to) = &config.to else {
            return Ok(None);
        };
        Ok(Some(BackupJob {
            to: to.clone(),
            s3: configured_access(config)?,
            recipients: recipients(&config.recipients)?,
            secrets: secrets.clone(),
            rate_max: config.rate_max.0,
        }))
    }

    /// Builds the job for a repository given by an administrator. Missing S3 settings are taken
    /// from the configuration.
    ///
    /// # Errors
    /// Fails if a recipient or the S3 secret key file is invalid.
    pub fn to_destination(
        destination: BackupDestination,
        config: &BackupConfig,
        secrets: &RepositorySecrets,
    ) -> Result<BackupJob, SettingsError> {
        let BackupDestination { to, recipients: given, s3 } = destination;
        let known = match to.starts_with("s3://") {
            true => configured_access(config)?,
            false => S3Access::default(),
        };
        // The access key and the secret key must come from the same source.
        let has_login = s3.access_key.is_some();
        Ok(BackupJob {
            to,
            s3: S3Access {
                endpoint: s3.endpoint.or(known.endpoint),
                region: s3.region.or(known.region),
                access_key: if has_login { s3.access_key } else { known.access_key },
                secret_key: if has_login { s3.secret_key } else { known.secret_key },
                instance_role: !has_login && (s3.instance_role || known.instance_role),
                virtual_hosted: s3.virtual_hosted || known.virtual_hosted,
                ca_file: s3.ca_file.or(known.ca_file),
            },
            recipients: recipients(match given.is_empty() {
                true => &config.recipients,
                false => &given,
            })?,
            secrets: secrets.clone(),
            rate_max: config.rate_max.0,
        })
    }

    /// Parses the repository location.
    ///
    /// # Errors
    /// Fails if the location is neither a directory nor a bucket.
    pub fn target(&self) -> Result<BackupTarget, SettingsError> {
        target(&self.to, &self.s3)
    }

    /// Returns the only node that can be assumed to reach the repository: this node (`own`) for a
    /// directory, `None` for a bucket, which all nodes share.
    pub fn only_seen_by(&self, own: NodeId) -> Option<NodeId> {
        (!self.to.starts_with("s3://")).then_some(own)
    }

    /// Opens the existing repository. Blocks.
    ///
    /// # Errors
    /// Fails if the location is invalid or unreachable, or cannot be used by this cluster.
    pub fn open(&self) -> Result<BackupWriter, TaskError> {
        self.opened(BackupWriter::open)
    }

    /// Opens or creates the repository. Blocks.
    ///
    /// # Errors
    /// Fails if the location is invalid or unreachable, or cannot be used by this cluster.
    pub fn create(&self) -> Result<BackupWriter, TaskError> {
        self.opened(BackupWriter::create)
    }

    fn opened(&self, open: OpenRepository) -> Result<BackupWriter, TaskError> {
        let writer = open(&self.target()?, &self.recipients, &self.secrets)?;
        writer.set_rate_limit(Some(self.rate_max).filter(|rate| *rate > 0));
        Ok(writer)
    }
}

type OpenRepository =
    fn(&BackupTarget, &[Recipient], &RepositorySecrets) -> Result<BackupWriter, BackupError>;

/// Builds a repository location, including its S3 settings.
pub fn target(to: &str, s3: &S3Access) -> Result<BackupTarget, SettingsError> {
    let parsed = to.parse::<BackupTarget>();
    let mut target = parsed.map_err(SettingsError::Location)?;
    if let BackupTarget::Bucket(bucket) = &mut target {
        bucket.endpoint.clone_from(&s3.endpoint);
        bucket.region.clone_from(&s3.region);
        bucket.ca_file.clone_from(&s3.ca_file);
        bucket.virtual_hosted = s3.virtual_hosted;
        bucket.metadata_endpoint = s3.instance_role.then(|| {
            env::var("AWS_EC2_METADATA_SERVICE_ENDPOINT")
                .unwrap_or_else(|_| METADATA_ENDPOINT.to_owned())
        });
        let login = s3.access_key.as_ref().zip(s3.secret_key.as_ref());
        bucket.credentials =
            login.map(|(key, secret)| (key.clone(), Zeroizing::new(secret.reveal().to_owned())));
    }
    Ok(target)
}

/// Parses public keys.
pub fn recipients(texts: &[String]) -> Result<Vec<Recipient>, SettingsError> {
    let parse = |text: &String| text.parse::<Recipient>();
    let parsed: Result<Vec<Recipient>, _> = texts.iter().map(parse).collect();
    parsed.map_err(SettingsError::Recipient)
}

/// Reads the `s3_*` keys of a table.
macro_rules! s3_access {
    ($config:ident) => {
        Ok(S3Access {
            endpoint: $config.s3_endpoint.clone(),
            region: Some($config.s3_region.clone()),
            access_key: $config.s3_access_key.clone(),
            secret_key: $config.s3_secret_key_file.as_deref().map(read_secret).transpose()?,
            instance_role: $config.s3_instance_role,
            virtual_hosted: $config.s3_virtual_hosted,
            ca_file: $config.s3_ca_file.clone(),
        })
    };
}

/// S3 settings from the configuration, with the secret key read from its file.
pub fn configured_access(config: &BackupConfig) -> Result<S3Access, SettingsError> {
    s3_access!(config)
}

/// Like [`configured_access`], for the cold tier.
pub fn cold_access(config: &ColdConfig) -> Result<S3Access, SettingsError> {
    s3_access!(config)
}

/// Reads the secret key. While its file is missing or half written, returns the previous one.
fn read_secret(path: &Path) -> Result<Secret, SettingsError> {
    let secret = mailrook_net::load_secret(path).or_else(|_| mailrook_net::read_secret(path));
    let path = path.to_owned();
    secret.map(Secret::new).map_err(|cause| match cause.kind() {
        io::ErrorKind::InvalidData => SettingsError::InvalidSecret(path),
        _ => SettingsError::UnreadableSecret { path, cause },
    })
}

#[cfg(test)]
mod tests {
    use mailrook_config::Config;

    use super::*;

    #[test]
    fn s3_settings_reach_the_target() {
        let text = "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n\
                    [backup]\ns3_ca_file = \"/etc/ca.pem\"\ns3_virtual_hosted = true\n";
        let config = Config::parse(text, Path::new("/etc/x.toml")).unwrap();
        let access = configured_access(&config.backup).unwrap();
        let Ok(BackupTarget::Bucket(bucket)) = target("s3://mail", &access) else {
            panic!("it is a bucket");
        };
        assert_eq!(bucket.ca_file.as_deref(), Some(Path::new("/etc/ca.pem")));
        assert!(bucket.virtual_hosted);
        assert_eq!(bucket.metadata_endpoint, None);
    }
}
