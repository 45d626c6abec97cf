//! What `viewer_auth` allows, on the web page and in calls.

use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::accept::Authenticate;
use crate::auth::Guard;

/// The calls of `admin.proto` that a read-only login may make. They change nothing, and cost
/// little.
const READS: [&str; 24] = [
    "EstimateMemory",
    "FindProxies",
    "GetBackups",
    "GetHistory",
    "GetLocalView",
    "GetMembers",
    "GetMoves",
    "GetPlacement",
    "GetServer",
    "GetSettings",
    "GetShape",
    "GetSlowLog",
    "GetStandby",
    "GetStatus",
    "ListBackups",
    "ListGroups",
    "ListOperations",
    "ListProxies",
    "ListSentinels",
    "ListSlots",
    "ListUsers",
    "LocateKey",
    "SuggestPlacement",
    "Watch",
];

/// Marks a call that has only the viewer's password.
#[derive(Clone)]
struct Viewer;

/// Whether a viewer may make a call, whose name is written as in `admin.proto` or as in Rust.
pub(super) fn may_call(name: &str) -> bool {
    let name = name.replace('_', "");
    READS.iter().any(|read| read.eq_ignore_ascii_case(&name))
}

/// Refuses a viewer's call unless it only reads.
pub(super) fn check<T>(request: &Request<T>, name: &str) -> Result<(), Status> {
    if request.extensions().get::<Viewer>().is_none() || may_call(name) {
        return Ok(());
    }
    Err(Status::permission_denied("viewer_auth does not allow this: use product_auth"))
}

/// The token check of a service that also admits viewers.
#[derive(Clone)]
pub(super) struct AuthenticateViewer(pub(super) Option<Guard>, pub(super) Authenticate);

impl Interceptor for AuthenticateViewer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let Some(guard) = self.0.clone().filter(|it| it.check(request.metadata()).is_ok()) else {
            return self.1.call(request);
        };
        request.extensions_mut().insert(Viewer);
        Authenticate(guard).call(request)
    }
}
