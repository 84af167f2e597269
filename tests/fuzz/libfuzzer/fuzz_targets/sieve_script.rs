//! See `mailrook_fuzz::sieve_script`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mailrook_fuzz::sieve_script(input));
