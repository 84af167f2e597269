//! Definitions of the C library's functions. The linker prefers them to the library's own.
//!
//! # Safety
//! Each function relies on what its manual page demands of the caller: pointers are valid for the
//! stated lengths, and strings end in NUL.

#![allow(unsafe_op_in_unsafe_fn, reason = "all bodies rest on the one contract above")]

use std::{ffi::c_int, ptr::null, sync::atomic::AtomicU32};

use crate::{descriptor::FIRST_DESCRIPTOR, kernel::Call};

/// Returns the C library's function of this name and type.
macro_rules! real {
    ($name:ident: $type:ty) => {{
        use std::sync::atomic::{AtomicPtr, Ordering};
        static FUNCTION: AtomicPtr<libc::c_void> = AtomicPtr::new(std::ptr::null_mut());
        if FUNCTION.load(Ordering::Relaxed).is_null() {
            let name = concat!(stringify!($name), "\0").as_ptr().cast();
            FUNCTION.store(libc::dlsym(libc::RTLD_NEXT, name), Ordering::Relaxed);
        }
        std::mem::transmute::<*mut libc::c_void, $type>(FUNCTION.load(Ordering::Relaxed))
    }};
}

/// Defines C functions. A body returns an [`Outcome`](crate::kernel::Outcome), or `None` to call
/// the real function.
macro_rules! define {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty $body:block)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            let simulate = || -> Option<crate::kernel::Outcome<$result>> { $body };
            match simulate() {
                Some(outcome) => outcome.unwrap_or_else(|errno| super::fail(errno) as $result),
                None => real!($name: unsafe extern "C" fn($($type),*) -> $result)($($argument),*),
            }
        }
    )*};
}

pub(crate) mod entropy;
mod files;
mod polling;
mod sockets;
mod system;
mod threads;

/// Sets `errno`, and returns -1.
unsafe fn fail(errno: c_int) -> c_int {
    *libc::__errno_location() = errno;
    -1
}

/// Enters the kernel if `descriptor` is a simulated one.
fn enter_for(descriptor: c_int) -> Option<Call> {
    if descriptor >= FIRST_DESCRIPTOR { Call::enter() } else { None }
}

/// Blocks the real thread while `word` is zero. The caller is outside the simulation or in a [`Call`].
pub(crate) fn real_futex_wait(word: &AtomicU32) {
    let operation = libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG;
    // SAFETY: `word` is a valid futex, and a null timeout means none.
    unsafe {
        libc::syscall(libc::SYS_futex, word.as_ptr(), operation, 0, null::<libc::timespec>())
    };
}

/// Wakes the real thread that waits for `word`. The caller is outside the simulation or in a [`Call`].
pub(crate) fn real_futex_wake(word: &AtomicU32) {
    let operation = libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG;
    // SAFETY: `word` is a valid futex.
    unsafe { libc::syscall(libc::SYS_futex, word.as_ptr(), operation, 1) };
}

/// Turns off the randomisation of addresses for the programs that the calling thread starts, where
/// that is permitted. Some libraries seed their choices from addresses.
pub fn fix_addresses_of_children() {
    // SAFETY: the call takes no pointer.
    unsafe { libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong) };
}

/// Closes a descriptor of an ended process.
pub(crate) fn real_close(descriptor: c_int) {
    // SAFETY: the threads that could use the descriptor never run again.
    unsafe { libc::close(descriptor) };
}

/// Writes to the real standard error, whose lock the caller may hold. Errors are ignored.
pub(crate) fn real_write_error(text: &str) {
    // SAFETY: the pointer is valid for the length.
    unsafe { libc::write(2, text.as_ptr().cast(), text.len()) };
}
