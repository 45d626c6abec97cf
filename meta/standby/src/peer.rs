//! Calls to the other product, and what each says about itself.

use std::error::Error as _;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Site;
use codis_proto::standby::v1::standby_client::StandbyClient;
use codis_state::pairing::messages::{self, cluster_of};
use codis_state::pairing::{self, ADDRESSES_MAX};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use pb::pairing::Phase;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::context::Context;
use crate::{Result, Standby, StandbyError};

/// How long a member of the other product may take to answer a greeting.
const GREETING_MAX: Duration = Duration::from_secs(4);

/// How long one address has before the next one is tried too.
const HEAD_START: Duration = Duration::from_millis(300);

/// The largest message of the link: all users, or the scripts of one message between proxies.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// A member of the other product that has just answered.
pub(crate) struct Greeted {
    pub(crate) address: String,
    pub(crate) client: StandbyClient<Channel>,
    pub(crate) site: Site,
}

/// The error of a call to the member at `address`.
pub(crate) fn failed(address: &str, status: &Status) -> StandbyError {
    let (address, said) = (address.to_owned(), status.message());
    let why = match status.code() {
        Code::Unauthenticated => "the password is wrong: give both sites the same standby_auth",
        Code::Unimplemented => "it is no member of a metadata group, or needs an upgrade",
        Code::Unavailable => return StandbyError::Unreachable { address, why: said.to_owned() },
        _ if status.source().is_some() => {
            return StandbyError::Unreachable { address, why: "the connection broke".to_owned() };
        }
        _ => said,
    };
    StandbyError::PeerRefuses { address, why: why.to_owned() }
}

/// The reply to a call to the member at `address`, if it comes in time.
pub(crate) async fn reply<T>(
    address: &str,
    limit: Duration,
    call: impl Future<Output = std::result::Result<Response<T>, Status>>,
) -> Result<T> {
    let reply = timeout(limit, call).await.map_err(|_| silent(address))?;
    reply.map(Response::into_inner).map_err(|status| failed(address, &status))
}

pub(crate) fn silent(address: &str) -> StandbyError {
    StandbyError::Unreachable { address: address.to_owned(), why: "it does not answer".to_owned() }
}

/// The peer that a site is for a product which reaches it at `addresses`.
pub(crate) fn reached_at(site: &Site, addresses: Vec<String>) -> pb::Peer {
    let is_direct = addresses.iter().any(|address| site.members.contains(address));
    let addresses = if is_direct { site.members.clone() } else { addresses };
    pb::Peer { addresses, is_direct, ..site.product.clone().unwrap_or_default() }
}

impl Context {
    /// What this product says about itself.
    pub(crate) fn site(&self, state: &pb::State) -> Site {
        let members = self.host.members().into_iter().take(ADDRESSES_MAX).collect();
        Site { members, ..messages::site(state) }
    }

    /// A call with the link's password.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.host.authorize(request.metadata_mut());
        request
    }

    /// Greets the first of these members that answers.
    pub(crate) async fn greet(&self, addresses: &[String]) -> Result<Greeted> {
        let own = &self.site(&self.state());
        let one = |(place, address): (u32, String)| async move {
            sleep(HEAD_START * place).await;
            let channel = timeout(GREETING_MAX, self.host.dial(&address)).await;
            let client = StandbyClient::new(channel.map_err(|_| silent(&address))??);
            let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
            let site =
                reply(&address, GREETING_MAX, client.greet(self.request(own.clone()))).await?;
            Ok(Greeted { address, client, site })
        };
        let mut calls: FuturesUnordered<_> = (0..).zip(addresses.to_vec()).map(one).collect();
        let mut error = StandbyError::NotPaired;
        while let Some(greeted) = calls.next().await {
            match greeted {
                Ok(greeted) => return Ok(greeted),
                Err(_) if matches!(error, StandbyError::PeerRefuses { .. }) => {}
                Err(latest) => error = latest,
            }
        }
        Err(error)
    }

    /// Greets the peer of this product, and acts on its answer.
    pub(crate) async fn greet_peer(&self) -> Result<Greeted> {
        let greeted = self.greet(&self.pairing().peer.unwrap_or_default().addresses).await?;
        self.hear(&greeted.site).await.map(|()| greeted)
    }

    /// Records what a site says about itself, if the two products are a pair.
    pub(crate) async fn hear(&self, site: &Site) -> Result<()> {
        let state = self.state();
        let Some(change) = messages::greeted(&state, site) else {
            // The status must show whether it takes writes in another pairing.
            if state.pairing.iter().flat_map(|it| &it.peer).any(|it| it.cluster == cluster_of(site))
            {
                self.seen.lock().peer = Some(site.clone());
            }
            return Err(StandbyError::NotPaired);
        };
        if self.try_change(change.clone()).await? != state.pairing {
            let after = self.change(change).await?;
            if pairing::phase(&after) == Phase::Deposed {
                tracing::error!("the standby has been promoted: this product refuses writes");
            }
        }
        self.seen.lock().peer = Some(site.clone());
        Ok(())
    }
}

impl Standby {
    /// Answers `Greet`.
    ///
    /// # Errors
    /// This member is not the leader.
    pub async fn greeted(&self, caller: &Site) -> Result<Site> {
        self.context.read().await?;
        match self.context.hear(caller).await {
            Ok(()) | Err(StandbyError::NotPaired) => Ok(self.context.site(&self.context.state())),
            Err(error) => Err(error),
        }
    }
}
