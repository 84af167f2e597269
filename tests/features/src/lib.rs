//! One feature set for `mailrook-dev run` and `test`.
//!
//! Cargo enables the features that the selected packages ask for, and rebuilds every dependent of a
//! crate whose features change. `mailrook-dev` selects this package next to the program or the
//! crate under test, so that each selection gets the features of the whole workspace.
//! `mailrook-dev check` verifies that. The release binary is built without it.
//!
//! *Architecture Invariant:* this crate has no code, and nothing depends on it.
