//! See `mailrook_fuzz::document`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mailrook_fuzz::document(input));
