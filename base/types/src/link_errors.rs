//! Parts of the error text of a link between nodes, by which `status` recognises the cause. Released
//! nodes report only this text, so it must not change.

/// Precedes the peer's reason for rejecting this node.
pub const REJECTED_BY_PEER: &str = "rejected by the peer";

/// Follows the name of a node that is rejected as removed.
pub const NODE_REMOVED: &str = "was removed from the cluster";

/// Text of rustls for a certificate from another CA.
pub const UNKNOWN_ISSUER: &str = "UnknownIssuer";
