//! Tests of this crate's public interface, in one binary to save compiling and linking.

mod bombs;
mod properties;
mod search;
mod speed;
#[path = "../../../../base/mime/tests/integration/support/mod.rs"]
mod support;

use mailrook_mime::parse_message;
use mailrook_search::SearchSignature;

/// Signature of a message, as it is stored at delivery.
fn signature(raw: &[u8]) -> SearchSignature {
    SearchSignature::of_message(raw, &parse_message(raw).structure)
}
