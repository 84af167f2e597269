//! The standard methods for data types with so few objects that each call reads all of them, such
//! as identities, quotas and Sieve scripts. States are derived from the objects, so nothing is
//! stored for them.

mod changes;
mod get;
mod query;
mod read;

pub use changes::{changes_response, digest_state};
pub use get::get_response;
pub use query::{ObjectCondition, query_response};
pub use read::read_collection;
