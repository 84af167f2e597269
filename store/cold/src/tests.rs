//! Tests of the pack format and the reader.
