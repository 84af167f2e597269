//! Counters that the SMTP server and its filters export as metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// Defines a struct of counters, with a method `snapshot` that returns the name and value of each.
#[macro_export]
macro_rules! counters {
    ($(#[$struct_doc:meta])* pub struct $counters:ident { $($(#[$doc:meta])* $name:ident,)* }) => {
        $(#[$struct_doc])*
        #[derive(Debug, Default)]
        pub struct $counters {
            $($(#[$doc])* pub $name: ::std::sync::atomic::AtomicU64,)*
        }

        impl $counters {
            /// Names and values of all counters.
            pub fn snapshot(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(::std::sync::atomic::Ordering::Relaxed)),)*]
            }
        }
    };
}

/// Adds one to a counter.
pub fn count(counter: &AtomicU64) {
    add(counter, 1);
}

/// Adds `n` to a counter.
pub fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}
