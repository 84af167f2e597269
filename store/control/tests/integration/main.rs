//! Tests of this crate's public interface, in one binary to save compiling and linking.

mod moves;
mod simulation;
mod ten_years;
