//! See `mailrook_fuzz::managesieve_session`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mailrook_fuzz::managesieve_session(input));
