//! Empty crate that exists only to build its dependencies.
