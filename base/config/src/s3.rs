//! Location and S3 keys, which `[backup]` and `[cold]` have in common.

use super::{
    reader::{TableReader, TomlValue},
    value::{self, path},
};

/// URL prefix of a location in a bucket.
pub(crate) const S3: &str = "s3://";

/// Like `settings!`, and appends the `s3_*` keys. Its first line has the scope in which nodes agree
/// on the bucket, and further options for the credentials.
macro_rules! settings_with_s3 {
    (
        s3($scope:ident $($login:tt)*);
        $(#[$($attribute:tt)*])*
        pub struct $struct:ident for Plain($table:literal) { $($keys:tt)* }
    ) => {
        $crate::declaration::settings! {
            $(#[$($attribute)*])*
            pub struct $struct for Plain($table) {
                $($keys)*
                /// URL of an S3-compatible service.
                #[serde(skip_serializing_if = "Option::is_none")]
                s3_endpoint: Option<String>, $crate::value::parsed_string($crate::s3::endpoint),
                    reloadable, agree($scope), default_is("Amazon S3"),
                    example("https://s3.example.net");
                /// Region of the bucket.
                s3_region: String = ($crate::BackupConfig::DEFAULT_S3_REGION),
                    $crate::value::single_line, reloadable, agree($scope);
                /// ID of the S3 access key.
                #[serde(skip_serializing_if = "Option::is_none")]
                s3_access_key: Option<String>, $crate::value::single_line, reloadable $($login)*,
                    example("mailrook");
                /// File that contains only the S3 secret key.
                #[serde(skip_serializing_if = "Option::is_none")]
                s3_secret_key_file: Option<std::path::PathBuf>, $crate::value::path,
                    reloadable $($login)*, example("/etc/mailrook/s3-secret");
                /// Authenticates with the EC2 instance role (IMDSv2) instead of an access key.
                s3_instance_role: bool = false, $crate::value::boolean, reloadable $($login)*;
                /// Puts the bucket in the host name (`BUCKET.s3.example.net`) instead of the path.
                s3_virtual_hosted: bool = false, $crate::value::boolean, reloadable, agree($scope);
                /// PEM file of CA certificates for verifying the S3 service, at the same path on
                /// all nodes.
                #[serde(skip_serializing_if = "Option::is_none")]
                s3_ca_file: Option<std::path::PathBuf>, $crate::value::path, reloadable $($login)*,
                    default_is("the system's CAs"), example("/etc/mailrook/s3-ca.pem");
            }
        }
    };
}

pub(crate) use settings_with_s3;

/// Returns the conflicts between a table's location and its S3 keys, each with its line.
pub(crate) fn conflicts(
    section: &TableReader<'_, '_>,
    to: Option<&str>,
    instance_role: bool,
) -> Vec<(Option<usize>, String)> {
    let (table, mut found) = (&section.path, Vec::new());
    let mut report = |name: &str, text: String| found.push((section.line_of(name), text));
    let has = |name: &str| section.line_of(name).is_some();
    if to.is_some_and(|to| !to.starts_with(S3)) && has("s3_endpoint") {
        let text = format!(
            "{table}.s3_endpoint requires to = \"s3://BUCKET/PREFIX\", but {table}.to is a \
             directory; remove one of them"
        );
        report("s3_endpoint", text);
    }
    if instance_role && has("s3_access_key") {
        let text = format!(
            "{table}.s3_instance_role and s3_access_key are mutually exclusive; remove one of them"
        );
        report("s3_instance_role", text);
    }
    if has("s3_access_key") != has("s3_secret_key_file") {
        let text = format!(
            "{table}.s3_access_key and s3_secret_key_file must be set together; the file contains \
             only the secret key"
        );
        report(if has("s3_access_key") { "s3_access_key" } else { "s3_secret_key_file" }, text);
    }
    found
}

/// Parses a location: a directory or an S3 URL.
pub(crate) fn target(value: &TomlValue<'_, '_>) -> Result<String, String> {
    let text = value::string(value)?;
    if let Some(place) = text.strip_prefix(S3) {
        return match place.split('/').next() {
            Some(bucket) if !bucket.is_empty() => Ok(text),
            _ => Err(format!("{text:?} has no bucket name; use \"s3://BUCKET/PREFIX\"")),
        };
    }
    if text.contains("://") {
        return Err(format!("{text:?} is neither a directory nor \"s3://BUCKET/PREFIX\""));
    }
    if text.split('/').next().is_some_and(|first| first.contains(':')) {
        return Err(format!(
            "{text:?} looks like a remote path, which is not supported: mount the share and use \
             its mount point, or use \"s3://BUCKET/PREFIX\""
        ));
    }
    Ok(path(value)?.display().to_string())
}

pub(crate) fn endpoint(text: &str) -> Result<String, String> {
    let host = ["https://", "http://"].iter().find_map(|scheme| text.strip_prefix(scheme));
    match host {
        Some(host) if !host.is_empty() && !host.contains(['@', ' ']) => Ok(text.to_owned()),
        _ => Err(format!(
            "{text:?} is not an S3 endpoint; expected a URL such as \"https://s3.example.net\""
        )),
    }
}
