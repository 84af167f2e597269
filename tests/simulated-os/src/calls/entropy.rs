//! Entropy of AWS-LC, which would otherwise come from the processor's jitter. Node IDs depend on it.
//!
//! The declarations are those of `crypto/fipsmodule/rand/entropy/internal.h`. Its symbols contain the
//! version of aws-lc-sys, so an update of that crate makes the link fail until they are checked again.

use std::ffi::{c_int, c_void};

use aws_lc_rs as _;

/// `CTR_DRBG_ENTROPY_LEN`
const SEED_BYTES: usize = 48;

type Fill = unsafe extern "C" fn(*const c_void, *mut c_void) -> c_int;

#[repr(C)]
struct Methods {
    initialize: extern "C" fn(*mut c_void) -> c_int,
    zeroize_thread: extern "C" fn(*mut c_void),
    free_thread: extern "C" fn(*mut c_void),
    get_seed: Fill,
    get_extra_entropy: Option<Fill>,
    get_prediction_resistance: Option<Fill>,
    id: c_int,
}

unsafe extern "C" {
    #[link_name = "aws_lc_0_48_0_override_entropy_source_method_FOR_TESTING"]
    fn override_entropy_source(methods: &'static Methods);
}

/// Makes AWS-LC seed each new thread's generator by `getrandom` alone.
pub(crate) fn use_getrandom() {
    static METHODS: Methods = Methods {
        initialize,
        zeroize_thread: ignore,
        free_thread: ignore,
        get_seed,
        get_extra_entropy: None,
        get_prediction_resistance: None,
        id: 0,
    };
    static ONCE: std::sync::Once = std::sync::Once::new();
    // SAFETY: `Methods` has the layout of `entropy_source_methods`.
    ONCE.call_once(|| unsafe { override_entropy_source(&METHODS) });
}

extern "C" fn initialize(_source: *mut c_void) -> c_int {
    1
}

extern "C" fn ignore(_source: *mut c_void) {}

unsafe extern "C" fn get_seed(_source: *const c_void, seed: *mut c_void) -> c_int {
    (libc::getrandom(seed, SEED_BYTES, 0) == SEED_BYTES as isize).into()
}
