//! Tests of this crate's public interface, in one binary to save compiling and linking.

mod cluster;
mod directory;
mod formats;
mod model;
