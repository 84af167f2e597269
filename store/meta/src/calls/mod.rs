//! Typed calls to the meta group. Each module is named after a request enum, and each function after
//! one of its variants.

pub mod meta_command;
pub mod meta_list;
pub mod meta_query;

use mailrook_types::Call;

use crate::{MetaAnswer, MetaCommand, MetaQuery, MetaRefusal, MetaReply};

/// Call from [`meta_query`] that returns a `T`.
pub type MetaQueryCall<T> = Call<MetaQuery, MetaAnswer, T>;

/// Call from [`meta_command`] that returns a `T`, unless it is refused.
pub type MetaCommandCall<T> = Call<MetaCommand, MetaReply, Result<T, MetaRefusal>>;
