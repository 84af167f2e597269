//! Routes of the admin API. A handler authenticates its caller before it reads a body.

mod body;
mod browser;
mod caller;
mod commands;
pub(crate) mod connection;
mod error;
mod session;
mod single_sign_on;

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::State,
    http::{HeaderValue, StatusCode, header},
    middleware::map_response,
    response::Response,
    routing::{get, post},
};

use self::error::HttpError;
pub use self::{connection::serve_admin_connection, single_sign_on::CONSOLE_SIGN_ON_CALLBACK_PATH};
use crate::AdminEntryPoint;

type EntryPoint = State<Arc<AdminEntryPoint>>;

/// Builds the router of the admin API, together with the routes of the console's files.
pub fn admin_router(entry_point: Arc<AdminEntryPoint>, console: Router) -> Router {
    Router::new()
        .route("/v1/command", post(commands::command))
        .route("/v1/commands/{*id}", post(commands::operation))
        .route("/v1/status", get(commands::status))
        .route("/v1/restore", post(commands::restore))
        .route("/v1/mail", post(commands::mail))
        .route("/v1/recover", post(commands::recover))
        .route("/v1/openapi.json", get(async || Json(mailrook_admin_api::openapi())))
        .route("/v1/session", get(session::show).post(session::sign_in).delete(session::sign_out))
        .route("/v1/sign-in", get(session::options))
        .route(single_sign_on::START_PATH, get(single_sign_on::start))
        .route(CONSOLE_SIGN_ON_CALLBACK_PATH, get(single_sign_on::callback))
        .with_state(entry_point)
        .merge(console)
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(map_response(add_default_headers))
}

async fn not_found() -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, "no such route; /v1/openapi.json lists the routes")
}

async fn method_not_allowed() -> HttpError {
    HttpError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method not allowed; the Allow header lists the methods of this route",
    )
}

/// Adds headers that prevent caching and cross-origin embedding. The console's files set their own.
async fn add_default_headers(mut response: Response) -> Response {
    // A browser would apply these headers to the file that it has cached.
    if response.status() == StatusCode::NOT_MODIFIED {
        return response;
    }
    for (name, value) in [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}
