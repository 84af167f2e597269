//! See `mailrook_fuzz::mbox`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mailrook_fuzz::mbox(input));
