//! Limits of the core capability.

use serde::Serialize;

/// Limits as the session object announces them (RFC 8620 §2), with the RFC's names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// Maximum size of an upload, in bytes.
    pub max_size_upload: u64,
    /// Maximum concurrent uploads per user.
    pub max_concurrent_upload: u32,
    /// Maximum size of a request, in bytes.
    pub max_size_request: u64,
    /// Maximum concurrent requests per user.
    pub max_concurrent_requests: u32,
    /// Maximum method calls per request.
    pub max_calls_in_request: usize,
    /// Maximum objects per `/get`.
    pub max_objects_in_get: usize,
    /// Maximum objects that one `/set` creates, updates and destroys.
    pub max_objects_in_set: usize,
    /// Supported collation algorithms (RFC 4790).
    pub collation_algorithms: Vec<String>,
}

impl Default for Limits {
    /// Returns the minimum limits that RFC 8620 §2 suggests, or higher ones where that is cheap.
    fn default() -> Limits {
        Limits {
            max_size_upload: 50_000_000,
            max_concurrent_upload: 4,
            max_size_request: 10_000_000,
            max_concurrent_requests: 8,
            max_calls_in_request: 64,
            max_objects_in_get: 500,
            max_objects_in_set: 500,
            collation_algorithms: vec!["i;ascii-casemap".to_owned()],
        }
    }
}
