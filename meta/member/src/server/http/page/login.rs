//! The password form of the page.

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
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
    let password = form.password.as_bytes();
    let mut guards = [services.guard()].into_iter().chain(services.viewer().cloned());
    let guard = guards.find(|guard| guard.knows(password));
    match services.tries().count(guard.is_some(), from) {
        PasswordCheck::Right => {
            let cookie = access::open_session(
                &guard.unwrap_or_default(),
                access::hour(&services),
                encrypted,
            );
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
    let guards = [services.guard()].into_iter().chain(services.viewer().cloned());
    let cookie =
        |guard| (header::SET_COOKIE, access::close_session(&guard, access::is_encrypted(&request)));
    (StatusCode::NO_CONTENT, AppendHeaders(guards.map(cookie).collect::<Vec<_>>())).into_response()
}

/// `GET /api/session`: whether this login can change nothing.
pub(super) async fn show(State(services): State<Services>, request: Request) -> Response {
    let is_viewer = access::is_viewer(&services, request.headers());
    Json(json!({ "read_only": is_viewer && !access::is_allowed(&services, &request) }))
        .into_response()
}

fn refused(status: StatusCode, problem: &Problem) -> Response {
    (status, Json(crate::json::error(problem))).into_response()
}
