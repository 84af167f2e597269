//! Search index: bit-sliced signatures, in immutable segments of 4,096 consecutive UIDs.
//!
//! The index is a filter in front of the scan. It excludes only messages that it contains and that the
//! scan would reject, so a missing or incomplete segment costs time but changes no result.

mod bit_slices;
mod segment;
mod segment_uids;
mod text_query;

pub use self::{
    segment::{IndexSegment, SignatureSource},
    segment_uids::SegmentUids,
    text_query::TextQuery,
};
