//! Tests of the records of the cold tier.
