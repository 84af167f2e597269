//! Tests of this crate's public interface, in one binary to save compiling and linking.

mod moves;
mod recovered_group;
mod simulation;
mod ten_years;
