//! DNS blocklists and allowlists (RFC 5782), and forward-confirmed reverse DNS.

mod dnsbl;
mod masking;
mod reverse_dns;

pub use dnsbl::{DnsList, DnsListError, DnsListStatus, check_address, check_domain};
pub use masking::masked_zone;
pub use reverse_dns::{NAMES_MAX, ReverseDnsStatus, check_reverse_dns, reverse_query_name};
