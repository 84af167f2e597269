//! MTA-STS (RFC 8461): policies over HTTPS that name a domain's mail hosts, for zones without DNSSEC.

mod fetch;
mod policy;
mod policy_cache;
mod record;

pub use fetch::{HttpsPolicyFetcher, MtaStsPolicyFetcher, POLICY_BYTES_MAX};
pub use policy::{
    MAX_AGE_MAX, MX_PATTERNS_MAX, MtaStsMode, MtaStsPolicy, MtaStsPolicyError, MxPattern,
};
pub use policy_cache::{
    DOMAINS_MAX, FETCH_RETRY_DELAY, MtaStsError, MtaStsLookupResult, MtaStsPolicyCache,
    MtaStsPolicyStore, REFRESH_INTERVAL, StoredPolicy, mta_sts_status,
};
pub use record::{MtaStsRecord, TEXT_BYTES_MAX};
