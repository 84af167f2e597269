//! OpenAPI 3.1 document of the admin API. A test generates `openapi.json` from the types of this
//! crate, so that the program does not contain the generator.

#[cfg(test)]
mod document;
#[cfg(test)]
mod manual;
#[cfg(test)]
mod routes;
#[cfg(test)]
mod schemas;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod typescript;

use std::sync::LazyLock;

use serde_json::Value;

/// Returns the document that `GET /v1/openapi.json` serves.
pub fn openapi() -> &'static Value {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
        #[cfg(not(test))]
        let mut document = committed();
        // The file may be stale, and one run of the tests must update all generated files.
        #[cfg(test)]
        let mut document = document::generate();
        document["info"]["version"] = env!("CARGO_PKG_VERSION").into();
        document
    });
    &DOCUMENT
}

fn committed() -> Value {
    serde_json::from_str(include_str!("../../openapi.json")).expect("a test parses this file")
}
