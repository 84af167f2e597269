//! Generates `openapi.json`.

use std::{env, fs, path::Path};

use serde_json::{Value, json};

use super::{
    committed, routes,
    schemas::{Schemas, without_titles},
};
use crate::CONSOLE_COOKIE;

pub(super) const UPDATE_COMMAND: &str =
    "MAILROOK_UPDATE_API_TYPES=1 cargo test -p mailrook-admin-api";

const DESCRIPTION: &str = "Administration of a Mailrook server or cluster. Each request is checked \
    against the caller's role. Operations marked `x-read-only` change nothing and can be retried. \
    Later versions add operations, optional request fields, reply fields and enum values.";

#[test]
fn the_committed_document_is_current() {
    if env::var_os("MAILROOK_UPDATE_API_TYPES").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("openapi.json");
        fs::write(path, format!("{:#}\n", generate())).unwrap();
    } else {
        let is_current = committed() == generate();
        assert!(is_current, "openapi.json is stale; run: {UPDATE_COMMAND}");
    }
}

/// Generates the document without `info.version`, which would make the file stale at each release.
pub(super) fn generate() -> Value {
    let schemas = Schemas::generate();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Mailrook admin API",
            "description": DESCRIPTION,
            "license": {"name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE")},
        },
        "security": [{"token": []}, {"session": []}],
        "paths": without_titles(routes::paths(&schemas)),
        "components": {
            "schemas": without_titles(schemas.0.into()),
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
