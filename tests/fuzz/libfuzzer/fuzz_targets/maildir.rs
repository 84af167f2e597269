//! See `mailrook_fuzz::maildir`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mailrook_fuzz::maildir(input));
