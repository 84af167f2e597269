//! The methods over the in-memory store.

mod apply;
mod rig;
mod scripts;
mod settings;
