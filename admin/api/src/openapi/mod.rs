//! OpenAPI 3.1 document of the admin API, generated from the types of this crate.

mod routes;
mod schemas;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod typescript;

use std::sync::LazyLock;

use serde_json::{Value, json};

use self::schemas::Schemas;
use crate::CONSOLE_COOKIE;

const DESCRIPTION: &str = "Administration of a Mailrook server or cluster. Each request is checked \
    against the caller's role. Operations marked `x-read-only` change nothing and can be retried. \
    Later versions add operations, optional request fields, reply fields and enum values.";

/// Returns the document that `GET /v1/openapi.json` serves.
pub fn openapi() -> &'static Value {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(generate);
    &DOCUMENT
}

fn generate() -> Value {
    let schemas = Schemas::generate();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Mailrook admin API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": DESCRIPTION,
            "license": {"name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE")},
        },
        "security": [{"token": []}, {"session": []}],
        "paths": routes::paths(&schemas),
        "components": {
            "schemas": schemas.0,
            "responses": routes::error_responses(),
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "Token from `mailrook admin token add`.",
                },
                "session": {
                    "type": "apiKey",
                    "in": "cookie",
                    "name": CONSOLE_COOKIE,
                    "description": "Cookie from `POST /v1/session`, for the console.",
                },
            },
        },
    })
}
