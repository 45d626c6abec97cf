//! Redis Sentinel.

use api::admin_server::Admin as _;
use codis_proto::admin::v1 as api;
use tonic::{Request, Status};

use super::{Calls, Reply, done, ok, unknown};

impl Calls {
    /// `sentinels/...`
    pub(super) async fn sentinels(&self, path: &[&str]) -> Reply {
        match *path {
            ["add", addr] => {
                let request = api::AddSentinelRequest { call: self.call(), addr: addr.to_owned() };
                done(self.services.add_sentinel(Request::new(request)).await)
            }
            // An unreachable sentinel is removed without `force` as well.
            ["del", addr, _force] => {
                let request =
                    api::RemoveSentinelRequest { call: self.call(), addr: addr.to_owned() };
                done(self.services.remove_sentinel(Request::new(request)).await)
            }
            ["resync-all"] => self.resync_sentinels().await,
            _ => unknown(),
        }
    }

    async fn resync_sentinels(&self) -> Reply {
        let request = Request::new(api::ResyncSentinelsRequest {});
        let sentinels = self.services.resync_sentinels(request).await?.into_inner().sentinels;
        let troubled = sentinels.iter().filter(|sentinel| !sentinel.trouble.is_empty());
        let troubles: Vec<String> =
            troubled.map(|one| format!("{}: {}", one.addr, one.trouble)).collect();
        if troubles.is_empty() {
            return ok();
        }
        Err(Status::failed_precondition(format!(
            "these sentinels do not watch the masters as they should: {}",
            troubles.join("; ")
        )))
    }
}
