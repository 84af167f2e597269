//! Tests of this crate's public interface, in one binary to save compiling and linking.

mod envelope;
mod properties;
mod second_parser;
mod section;
mod structure;
mod support;
