//! Tests of kept mail.
