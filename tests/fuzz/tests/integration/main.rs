//! Tests of this crate's public interface, in one binary to save compiling and linking.

mod seeds;
mod short_run;
