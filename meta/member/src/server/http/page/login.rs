//! The password form of the page.

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use codis_problems::{Problem, problem};
use serde::Deserialize;
use serde_json::json;

use super::super::access;
use crate::server::serving::Services;
use crate::server::tries::PasswordCheck;

/// The longest body with a password.
const BODY_BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize)]
struct Form {
    password: String,
}

/// `POST /api/session`: opens a session if the password is correct.
pub(super) async fn open(State(services): State<Services>, request: Request) -> Response {
    let (from, encrypted) = (access::from(request.extensions()), access::is_encrypted(&request));
    let body = to_bytes(request.into_body(), BODY_BYTES_MAX).await.unwrap_or_default();
    let Ok(form) = serde_json::from_slice::<Form>(&body) else {
        let error = json!({ "error": "the body must be {\"password\": \"...\"}" });
        return (StatusCode::BAD_REQUEST, Json(error)).into_response();
    };
    let guard = services.guard();
    match services.tries().judge(&guard, form.password.as_bytes(), from) {
        PasswordCheck::Right => {
            let cookie = access::open_session(&guard, access::hour(&services), encrypted);
            (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response()
        }
        PasswordCheck::Wrong => refused(StatusCode::UNAUTHORIZED, &problem!(WrongPassword {})),
        PasswordCheck::TooMany => {
            refused(StatusCode::TOO_MANY_REQUESTS, &problem!(TooManyPasswords {}))
        }
    }
}

/// `DELETE /api/session`
pub(super) async fn close(State(services): State<Services>, request: Request) -> Response {
    let cookie = access::close_session(&services.guard(), access::is_encrypted(&request));
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response()
}

fn refused(status: StatusCode, problem: &Problem) -> Response {
    (status, Json(crate::json::error(problem))).into_response()
}
