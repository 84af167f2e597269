//! Arguments and responses of the standard methods (RFC 8620 §5).

mod changes;
mod copy;
mod get;
mod query;
mod set;

pub use changes::{ChangesArguments, ChangesResponse};
pub use copy::{CopyArguments, CopyResponse};
pub use get::{GetArguments, GetResponse};
pub use query::{
    AddedItem, Comparator, Filter, FilterOperator, QueryArguments, QueryChangesArguments,
    QueryChangesResponse, QueryResponse,
};
pub use set::{SetArguments, SetResponse, sort_creations};

use crate::{Arguments, MethodError};

/// Takes `maxChanges`: at least 1 if it is given (RFC 8620 §5.2).
fn take_max_changes(arguments: &mut Arguments) -> Result<Option<u64>, MethodError> {
    match arguments.take_optional("maxChanges")? {
        Some(0) => Err(MethodError::invalid_arguments("\"maxChanges\" must be at least 1")),
        max_changes => Ok(max_changes),
    }
}
