//! Authentication of the admin API, through its router.

pub(super) mod fixture;
mod grants;
mod requests;
mod sessions;
mod tokens;
