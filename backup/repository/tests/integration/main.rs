//! Tests of this crate's public interface, in one binary to save compiling and linking.

mod bucket;
mod folder;
mod format_1;
mod memory;
mod small_disk;
mod support;
mod years;
