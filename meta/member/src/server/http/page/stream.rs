//! `GET /api/live`: sends the updates of [`live`](crate::server::live) to an open page, and to
//! other members.

use std::pin::Pin;
use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::stream::unfold;
use tonic::Status;

use super::assets::takes_gzip;
use crate::json::attached;
use crate::server::admin;
use crate::server::live::{Event, Frame, GZIP_HEAD};
use crate::server::serving::{Services, Serving};

/// Starts computing the frame for a page that is about to open, unless a frame exists or is already
/// being computed.
pub(in crate::server::http) fn prepare(services: &Services) {
    let Ok(serving) = services.begun() else { return };
    if serving.live.is_idle() {
        tokio::spawn(async move { next_frame(&serving, 0).await });
    }
}

/// The frame after `seen`, as soon as it is due.
async fn next_frame(serving: &Serving, seen: u64) -> Arc<Frame> {
    serving.live.next(seen, admin::status::brief(serving)).await
}

/// The stream of an open page.
struct Page {
    serving: Arc<Serving>,
    stopped: Pin<Box<dyn Future<Output = ()> + Send>>,
    packed: bool,
    /// The number of the last frame that was sent; 0 before the first one.
    seen: u64,
    /// The frame whose details have to be sent.
    unfinished: Option<Arc<Frame>>,
}

impl Page {
    fn bytes_of(&self, event: &Event) -> Bytes {
        if self.packed { &event.packed } else { &event.plain }.clone()
    }

    /// The next bytes, or none if the port is closing.
    async fn next(mut self) -> Option<(Result<Bytes, !>, Self)> {
        if let Some(frame) = self.unfinished.take() {
            return Some((Ok(self.bytes_of(frame.details())), self));
        }
        let frame = tokio::select! {
            frame = next_frame(&self.serving, self.seen) => frame,
            () = &mut self.stopped => return None,
        };
        let mut bytes = self.bytes_of(frame.event(self.seen));
        if self.packed && self.seen == 0 {
            bytes = [&GZIP_HEAD[..], &bytes].concat().into();
        }
        self.unfinished = frame.is_new_to(self.seen).then(|| Arc::clone(&frame));
        self.seen = frame.number;
        Some((Ok(bytes), self))
    }
}

/// `GET /api/live`
pub(super) async fn open(State(services): State<Services>, headers: HeaderMap) -> Response {
    let serving = match services.begun() {
        Ok(serving) => serving,
        Err(status) => return refused(&status),
    };
    let stopped = Box::pin(serving.links.stopped());
    let packed = takes_gzip(&headers);
    let page = Page { serving, stopped, packed, seen: 0, unfinished: None };
    let head = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // Tells nginx not to buffer the stream.
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    let events = Body::from_stream(unfold(page, Page::next));
    match packed {
        true => (head, [(header::CONTENT_ENCODING, "gzip")], events).into_response(),
        false => (head, events).into_response(),
    }
}

/// The frame after `seen`, for another member.
pub(super) async fn frame(State(services): State<Services>, Path(seen): Path<u64>) -> Response {
    match services.begun() {
        Ok(serving) if serving.node.standing().borrow().leads => {
            Json(next_frame(&serving, seen).await.for_member(seen)).into_response()
        }
        Ok(_) => refused(&Status::unavailable("this member is not the leader")),
        Err(status) => refused(&status),
    }
}

/// The samples of the last hour after a point in time, for another member.
pub(super) async fn hour(State(services): State<Services>, Path(after): Path<u64>) -> Response {
    match services.begun() {
        Ok(serving) => Json(serving.live.hour_after(after)).into_response(),
        Err(status) => refused(&status),
    }
}

fn refused(status: &Status) -> Response {
    let error = serde_json::json!({ "error": status.message(), "problem": attached(status) });
    (StatusCode::SERVICE_UNAVAILABLE, Json(error)).into_response()
}
