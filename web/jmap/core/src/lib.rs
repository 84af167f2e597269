//! JMAP's core (RFC 8620): requests, their method calls and the arguments that all data types share.
//!
//! The request body is parsed into a [`Request`]. [`execute()`] resolves the references between its
//! calls, dispatches each call to a [`Methods`], and collects the [`Response`]. A data type's
//! methods parse their arguments with types such as [`GetArguments`] and [`SetArguments`], and
//! respond with types such as [`GetResponse`].
//!
//! Everything that a client controls is bounded: the size of the JSON, the number of its values, of calls and of
//! objects, and the bytes that references copy.
//!
//! *Architecture Invariant:* this crate knows no sockets and no data type but `Core`. Only [`uploads`] uses the store.

mod arguments;
mod budget;
pub mod collection;
mod context;
mod creation_reference;
mod date;
mod execute;
mod id;
mod json;
mod limits;
mod method_error;
mod patch;
mod refusal_reason;
mod request;
mod request_error;
mod result_reference;
mod set_error;
mod shared_account;
mod standard;
pub mod uploads;

#[cfg(test)]
mod tests;

pub use arguments::Arguments;
pub use budget::{BudgetExceeded, ByteBudget};
pub use context::{AccessibleAccount, CallContext};
pub use date::{OffsetDate, UtcDate};
pub use execute::{Methods, execute};
pub use id::{Id, IdReference, InvalidId};
pub use limits::Limits;
pub use method_error::{MethodError, MethodErrorType};
pub use patch::{Patch, PatchObject};
pub use refusal_reason::RefusalReason;
pub use request::{Invocation, Request, Response};
pub use request_error::RequestError;
pub use set_error::{SetError, SetErrorType};
pub use shared_account::{NoSharedAccounts, SharedAccount, SharedAccountSource, TypeStates};
pub use standard::{
    AddedItem, ChangesArguments, ChangesResponse, Comparator, CopyArguments, CopyResponse, Filter,
    FilterOperator, GetArguments, GetResponse, QueryArguments, QueryChangesArguments,
    QueryChangesResponse, QueryResponse, SetArguments, SetResponse, sort_creations,
};

/// Capability that every request may use.
pub const CORE_CAPABILITY: &str = "urn:ietf:params:jmap:core";
