//! Error responses, which are always JSON.

use axum::{
    Json,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use mailrook_admin_api::{ErrorBody, SignInRefusal};

use crate::AdminError;

/// Failure of an HTTP request.
pub(crate) struct HttpError {
    pub(super) status: StatusCode,
    pub(super) text: String,
    /// True for a sign-in that lacks only a valid second-factor code.
    pub(super) needs_code: bool,
}

impl HttpError {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> HttpError {
        HttpError { status, text: text.into(), needs_code: false }
    }

    pub(super) fn unauthorized(text: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::UNAUTHORIZED, text)
    }

    pub(super) fn bad_request(text: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::BAD_REQUEST, text)
    }
}

impl From<AdminError> for HttpError {
    fn from(error: AdminError) -> HttpError {
        let status = match error {
            AdminError::Refused(_) | AdminError::LegalHold(_) => StatusCode::CONFLICT,
            AdminError::Invalid(_) => StatusCode::BAD_REQUEST,
            AdminError::Forbidden(_) => StatusCode::FORBIDDEN,
            AdminError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            AdminError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        HttpError::new(status, error.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let HttpError { status, text: error, needs_code } = self;
        // RFC 9110 §15.5.2
        let challenge =
            (status == StatusCode::UNAUTHORIZED).then_some([(header::WWW_AUTHENTICATE, "Bearer")]);
        // These can leave the body unread, and hyper then closes the connection. Without notice, the
        // client's next request would fail (RFC 9110 §10.1.1).
        let close = matches!(status.as_u16(), 401 | 403..=405 | 408 | 413 | 503)
            .then_some([(header::CONNECTION, "close")]);
        match needs_code {
            true => (status, challenge, close, Json(SignInRefusal { error, needs_code }))
                .into_response(),
            false => (status, challenge, close, Json(ErrorBody { error })).into_response(),
        }
    }
}
