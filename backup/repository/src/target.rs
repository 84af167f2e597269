//! Backup repository locations.

use std::{
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use zeroize::Zeroizing;

use crate::BackupError;

/// Location of a backup repository: a directory, or a bucket in an S3-compatible store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupTarget {
    /// A directory, which should be on a different disk than the mail store.
    Folder(PathBuf),
    /// A prefix in an S3 bucket.
    Bucket(BucketTarget),
}

/// Bucket, prefix and connection settings for an S3-compatible store.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketTarget {
    /// Name of an existing bucket.
    pub bucket: String,
    /// Prefix of all object names, followed by a slash unless it is empty.
    pub prefix: String,
    /// Endpoint URL. Defaults to Amazon's endpoint for the region.
    pub endpoint: Option<String>,
    /// S3 region. Most stores other than Amazon's accept any value.
    pub region: Option<String>,
    /// Access key and secret key. Default to AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    pub credentials: Option<(String, Zeroizing<String>)>,
    /// CA file for verifying the store's certificate. Defaults to the system CAs.
    pub ca_file: Option<PathBuf>,
    /// True to put the bucket into the host name instead of the path.
    pub virtual_hosted: bool,
    /// URL of the instance metadata service, for authenticating with the instance role if
    /// `credentials` is unset.
    pub metadata_endpoint: Option<String>,
    /// Duration for which a failed request is retried.
    pub retry_for: Duration,
}

/// Default retry period, long enough for a store that is restarting or throttling.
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

    /// Parses "DIR" or "s3://BUCKET/PREFIX".
    fn from_str(text: &str) -> Result<BackupTarget, BackupError> {
        let fail = |reason: &str| Err(BackupError::Target(reason.to_owned()));
        if let Some(place) = text.strip_prefix("s3://") {
            let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
            let named = |char: char| char.is_ascii_alphanumeric() || "-._".contains(char);
            if bucket.is_empty() || !bucket.chars().all(named) {
                return fail(
                    "an S3 target must be s3://BUCKET or s3://BUCKET/PREFIX; credentials and host \
                     name are separate settings",
                );
            }
            let prefix = prefix.trim_end_matches('/');
            if prefix.split('/').any(|part| matches!(part, "." | "..")) || prefix.contains("//") {
                return fail(
                    "the prefix of an S3 target must not contain an empty segment or a segment of only dots",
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
                "unsupported scheme {scheme}://: use a directory or s3://BUCKET/PREFIX; many \
                 object stores offer an S3-compatible endpoint"
            )));
        }
        if !Path::new(text).is_absolute() {
            return Err(BackupError::Target(format!(
                "invalid backup target {text:?}: expected an absolute path such as /mnt/backup, \
                 or s3://BUCKET/PREFIX"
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
            ("backup", "absolute path"),
            ("", "absolute path"),
            ("s3://", "s3://BUCKET"),
            ("s3://key:secret@host/bucket", "separate settings"),
            ("s3://bucket/../other", "only dots"),
            ("gs://bucket", "unsupported scheme gs://"),
        ] {
            let error = text.parse::<BackupTarget>().unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
