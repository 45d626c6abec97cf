//! HTTP pages whose cost does not grow with the number of clients.
//!
//! A shared page is generated once for all clients that request it at the same time ([`Rounds`]).
//! Of all other pages, only a few are generated at a time. Calls that change something are not
//! affected, and do not wait for pages.

use std::sync::Arc;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::sync::Semaphore;

use crate::rounds::Rounds;

/// How many pages that are not shared are generated at a time.
const AT_A_TIME: usize = 4;

/// How many requests for pages may wait. A single connection can carry thousands.
const WAITING_MAX: usize = 1024;

/// The limits for all pages of a port. [`Pages::answer`] is a layer for its router.
#[derive(Debug)]
pub struct Pages {
    shared: Vec<(&'static str, Rounds<Page>)>,
    others: Semaphore,
    places: Semaphore,
}

#[derive(Debug, Clone)]
struct Page {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl Pages {
    /// The pages at the paths in `shared` are the same for all clients.
    #[must_use]
    pub fn new(shared: &[&'static str]) -> Arc<Self> {
        Arc::new(Self {
            shared: shared.iter().map(|path| (*path, Rounds::default())).collect(),
            others: Semaphore::new(AT_A_TIME),
            places: Semaphore::new(WAITING_MAX),
        })
    }

    /// Handles a request, for use with `axum::middleware::from_fn_with_state`.
    pub async fn answer(State(pages): State<Arc<Self>>, request: Request, next: Next) -> Response {
        if request.method() != Method::GET {
            return next.run(request).await;
        }
        let Ok(_place) = pages.places.try_acquire() else {
            let text = "too many requests for pages at the moment: try again\n";
            return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
        };
        let path = request.uri().path();
        if let Some((_, rounds)) = pages.shared.iter().find(|(shared, _)| *shared == path) {
            return rounds.ask(async { Page::read(next.run(request).await).await }).await.into();
        }
        // The semaphore is never closed.
        let _permit = pages.others.acquire().await;
        next.run(request).await
    }
}

impl Page {
    async fn read(response: Response) -> Self {
        let (head, body) = response.into_parts();
        // The body is in memory, so this cannot fail. Only a streaming handler could fail, and no
        // shared page has one.
        let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
        Self { status: head.status, headers: head.headers, body }
    }
}

impl From<Page> for Response {
    fn from(page: Page) -> Self {
        (page.status, page.headers, Body::from(page.body)).into_response()
    }
}

/// A JSON page, formatted for people.
pub fn json(status: StatusCode, page: &impl serde::Serialize) -> Response {
    match serde_json::to_vec_pretty(page) {
        Ok(mut body) => {
            body.push(b'\n');
            let kind = [("content-type", "application/json; charset=utf-8")];
            (status, kind, body).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use axum::Router;
    use axum::middleware::from_fn_with_state;
    use axum::routing::get;
    use tokio::task::JoinSet;
    use tower::ServiceExt as _;

    use super::*;

    /// Sends `times` requests for `path` at once, to a server whose pages take a moment. Returns
    /// how many pages were generated, and how many requests got one.
    async fn asked(path: &'static str, times: usize) -> (usize, usize) {
        let made = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&made);
        let page = move || async move {
            count.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(5)).await;
            "page"
        };
        let pages = Pages::new(&["/shared"]);
        let router = Router::new()
            .route("/shared", get(page.clone()))
            .route("/other", get(page))
            .layer(from_fn_with_state(pages, Pages::answer));
        let mut answers = JoinSet::new();
        for _ in 0..times {
            let request = Request::get(path).body(Body::empty()).expect("a request");
            answers.spawn(router.clone().oneshot(request));
        }
        let answers = answers.join_all().await;
        let is_page = |answer: &Result<Response, _>| {
            answer.as_ref().is_ok_and(|answer| answer.status() == StatusCode::OK)
        };
        (made.load(Ordering::Relaxed), answers.iter().filter(|answer| is_page(answer)).count())
    }

    #[tokio::test(start_paused = true)]
    async fn a_shared_page_is_built_once_for_all_concurrent_requests() {
        assert_eq!(
            asked("/shared", 500).await,
            (2, 500),
            "the first one's, and that of all others"
        );
        assert_eq!(asked("/other", 500).await, (500, 500));
    }

    #[tokio::test(start_paused = true)]
    async fn more_requests_than_can_wait_are_refused() {
        assert_eq!(asked("/shared", WAITING_MAX + 50).await.1, WAITING_MAX);
    }
}
