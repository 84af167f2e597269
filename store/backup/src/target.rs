//! Names of places that backups are kept in.

use std::{
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use zeroize::Zeroizing;

use crate::BackupError;

/// Place for backups: a folder, or a bucket of an S3-compatible store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupTarget {
    /// A folder. The disk that it is on should be another than the mail's.
    Folder(PathBuf),
    /// A part of a bucket.
    Bucket(BucketTarget),
}

/// Part of a bucket of an S3-compatible store, and how to reach it.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketTarget {
    /// Name of the bucket, which exists.
    pub bucket: String,
    /// Names within the bucket begin with this and a slash, if it is not empty.
    pub prefix: String,
    /// URL of the store; without it, Amazon's for the region.
    pub endpoint: Option<String>,
    /// Region; most stores but Amazon's take any.
    pub region: Option<String>,
    /// Access key and its secret; without them, those in AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY.
    pub credentials: Option<(String, Zeroizing<String>)>,
    /// File with the CAs of the store's certificate; without it, those of the system.
    pub ca_file: Option<PathBuf>,
    /// True to put the bucket into the host name instead of the path.
    pub virtual_hosted: bool,
    /// URL of the instance metadata service, to log in with the machine's role where `credentials` are not given.
    pub metadata_endpoint: Option<String>,
    /// A request that fails is repeated for this long.
    pub retry_for: Duration,
}

/// A store that is restarted, or asks for patience, is back by then.
const RETRY_FOR: Duration = Duration::from_secs(120);

impl fmt::Debug for BucketTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketTarget")
            .field("bucket", &self.bucket)
            .field("prefix", &self.prefix)
            .field("endpoint", &self.endpoint)
            .finish_non_exhaustive()
    }
}

impl FromStr for BackupTarget {
    type Err = BackupError;

    /// Reads "DIR" or "s3://BUCKET/PREFIX".
    fn from_str(text: &str) -> Result<BackupTarget, BackupError> {
        let fail = |reason: &str| Err(BackupError::Target(reason.to_owned()));
        if let Some(place) = text.strip_prefix("s3://") {
            let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
            let named = |char: char| char.is_ascii_alphanumeric() || "-._".contains(char);
            if bucket.is_empty() || !bucket.chars().all(named) {
                return fail(
                    "an S3 target is s3://BUCKET or s3://BUCKET/PREFIX, without keys and host name: \
                     those have settings of their own",
                );
            }
            let prefix = prefix.trim_end_matches('/');
            if prefix.split('/').any(|part| matches!(part, "." | "..")) || prefix.contains("//") {
                return fail(
                    "the prefix of an S3 target has no empty part, and none of dots alone",
                );
            }
            return Ok(BackupTarget::Bucket(BucketTarget {
                bucket: bucket.to_owned(),
                prefix: prefix.to_owned(),
                endpoint: None,
                region: None,
                credentials: None,
                ca_file: None,
                virtual_hosted: false,
                metadata_endpoint: None,
                retry_for: RETRY_FOR,
            }));
        }
        if let Some((scheme, _)) = text.split_once("://") {
            return Err(BackupError::Target(format!(
                "backups go to a folder or to s3://BUCKET/PREFIX, not to {scheme}://; many stores \
                 understand S3 at an address (\"endpoint\") of their own"
            )));
        }
        if !Path::new(text).is_absolute() {
            return Err(BackupError::Target(format!(
                "a target is a folder with its whole path, as /mnt/backup, or s3://BUCKET/PREFIX, \
                 and {text:?} is neither"
            )));
        }
        Ok(BackupTarget::Folder(PathBuf::from(text)))
    }
}

impl fmt::Display for BackupTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupTarget::Folder(path) => path.display().fmt(f),
            BackupTarget::Bucket(target) if target.prefix.is_empty() => {
                write!(f, "s3://{}", target.bucket)
            }
            BackupTarget::Bucket(target) => write!(f, "s3://{}/{}", target.bucket, target.prefix),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_read_and_written() {
        for text in ["/mnt/backup", "s3://bucket", "s3://bucket/mail/one"] {
            assert_eq!(text.parse::<BackupTarget>().unwrap().to_string(), text);
        }
        let target: BackupTarget = "s3://bucket/mail/".parse().unwrap();
        assert_eq!(target.to_string(), "s3://bucket/mail");
    }

    #[test]
    fn mistakes_are_told_with_the_right_form() {
        for (text, part) in [
            ("backup", "whole path"),
            ("", "whole path"),
            ("s3://", "s3://BUCKET"),
            ("s3://key:secret@host/bucket", "settings of their own"),
            ("s3://bucket/../other", "dots alone"),
            ("gs://bucket", "not to gs://"),
        ] {
            let error = text.parse::<BackupTarget>().unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
