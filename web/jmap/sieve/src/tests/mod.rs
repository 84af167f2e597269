//! The methods over the in-memory store.

mod apply;
mod rig;
mod saved_searches;
mod scripts;
mod settings;
