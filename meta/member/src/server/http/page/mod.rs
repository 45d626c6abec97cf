//! The web page at `/`: a live view of the product for operators, with every change that
//! codis-admin can make.
//!
//! - `assets`: the files of the page, embedded in the program. Browsers run them as they are,
//!   without a build step.
//! - `bridge`: every call of the operators' gRPC service as JSON, so that the page can do what
//!   codis-admin can.
//! - `stream`: one stream per open page. [`live`] computes its content once for all pages.
//! - `login`: the password form.
//!
//! [`access`](super::access) decides who may do what. The service behind the bridge decides what
//! may change.

mod assets;
mod bridge;
mod login;
mod stream;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};

use super::access;
use crate::server::live;
use crate::server::serving::Services;

pub(super) use assets::index;
pub(super) use stream::prepare;

/// The routes that the page uses.
pub(super) fn routes(services: &Services) -> Router<Services> {
    let with_password = Router::new()
        .route("/api/admin/{method}", post(bridge::call))
        .route("/api/live", get(stream::open))
        .route(live::FRAME_PATH, get(stream::frame))
        .route(live::HOUR_PATH, get(stream::hour))
        .layer(from_fn_with_state(services.clone(), access::with_password));
    Router::new()
        .route("/api/session", post(login::open).get(login::show).delete(login::close))
        .merge(with_password)
        .layer(from_fn_with_state(services.clone(), access::from_own_page))
        .route("/assets/icon.svg", get(assets::icon))
        .route("/assets/chinese.json", get(assets::chinese))
}
