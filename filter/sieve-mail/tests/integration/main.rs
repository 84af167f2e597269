//! Tests of the engine together with this crate, on whole scripts.

mod clients;
mod differential;
