//! Entries in etcd: keys with a lease. Only six calls of etcd's v3 API are needed, so they are
//! written here by hand.

use super::{Coordinator, Entry, ROOT, path_of};
use prost::Message;
use std::time::Duration;
use tokio_stream::once;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// How long one call may take.
const CALL_MAX: Duration = Duration::from_secs(3);

/// How many times a lease is renewed within its lifetime.
const RENEWALS: u32 = 3;

/// The messages of etcd's `rpc.proto`, without the headers and fields that are not needed.
mod wire {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct AuthenticateRequest {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(string, tag = "2")]
        pub(super) password: String,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct AuthenticateResponse {
        #[prost(string, tag = "2")]
        pub(super) token: String,
    }

    /// `ttl` is in seconds.
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct LeaseGrantRequest {
        #[prost(int64, tag = "1")]
        pub(super) ttl: i64,
    }

    /// The reply to a grant or a renewal. `ttl` is 0 if the lease no longer exists.
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct LeaseResponse {
        #[prost(int64, tag = "2")]
        pub(super) id: i64,
        #[prost(int64, tag = "3")]
        pub(super) ttl: i64,
    }

    /// Renews or revokes a lease.
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct LeaseRequest {
        #[prost(int64, tag = "1")]
        pub(super) id: i64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct PutRequest {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) key: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub(super) value: Vec<u8>,
        #[prost(int64, tag = "3")]
        pub(super) lease: i64,
    }

    /// The keys from `key` up to `range_end`; only `key` if that is empty.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RangeRequest {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) key: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub(super) range_end: Vec<u8>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RangeResponse {
        #[prost(message, repeated, tag = "2")]
        pub(super) kvs: Vec<KeyValue>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct KeyValue {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) key: Vec<u8>,
        #[prost(bytes = "vec", tag = "5")]
        pub(super) value: Vec<u8>,
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct Nothing {}
}

use wire::{
    AuthenticateRequest, AuthenticateResponse, LeaseGrantRequest, LeaseRequest, LeaseResponse,
    Nothing, PutRequest, RangeRequest, RangeResponse,
};

/// An authenticated connection to a member of the etcd cluster.
struct Client {
    grpc: Grpc<Channel>,
    token: Option<AsciiMetadataValue>,
}

impl Client {
    async fn connect(address: &str, etcd: &Coordinator) -> Result<Self, String> {
        let auth = etcd.auth.expose();
        let url = match address.split_once("://") {
            Some(("http", _)) => address.to_owned(),
            Some((scheme, _)) => {
                return Err(format!("{address}: {scheme} is not supported; use http"));
            }
            None => format!("http://{address}"),
        };
        let failed = |error: tonic::transport::Error| {
            format!("{address}: {}", crate::transport::reasons(&error))
        };
        let endpoint = Endpoint::from_shared(url).map_err(failed)?;
        let endpoint = endpoint.connect_timeout(CALL_MAX).timeout(CALL_MAX);
        let channel = endpoint.connect().await.map_err(failed)?;
        let mut client = Self { grpc: Grpc::new(channel), token: None };
        if !auth.is_empty() {
            let (name, password) = auth.split_once(':').unwrap_or((auth, ""));
            let request =
                AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
            let answer: Result<AuthenticateResponse, _> =
                client.call("/etcdserverpb.Auth/Authenticate", request).await;
            let token =
                answer.map_err(|error| format!("{}: {}", etcd.auth_name, error.message()))?.token;
            client.token = token.parse().ok();
        }
        Ok(client)
    }

    fn request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn ready(&mut self) -> Result<(), Status> {
        let ready = self.grpc.ready().await;
        ready.map_err(|error| Status::unavailable(crate::transport::reasons(&error)))
    }

    async fn call<Q, A>(&mut self, path: &'static str, message: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.ready().await?;
        let (request, path) = (self.request(message), PathAndQuery::from_static(path));
        let answer = self.grpc.unary(request, path, ProstCodec::default()).await;
        answer.map(tonic::Response::into_inner)
    }

    /// Renews a lease. Returns its remaining time in seconds, or 0 if it no longer exists.
    async fn renew(&mut self, lease: i64) -> Result<i64, Status> {
        self.ready().await?;
        let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
        let request = self.request(once(LeaseRequest { id: lease }));
        let codec = ProstCodec::<LeaseRequest, LeaseResponse>::default();
        let mut answers = self.grpc.streaming(request, path, codec).await?.into_inner();
        let renewed = answers.message().await?;
        Ok(renewed.map_or(0, |renewed| renewed.ttl))
    }
}

/// The entry of a product, or else those of all products.
pub(super) async fn read(
    etcd: &Coordinator,
    product: Option<&str>,
) -> Result<Vec<Vec<u8>>, String> {
    // The digit 0 follows the slash in ASCII.
    let all = || (format!("{ROOT}/"), format!("{ROOT}0"));
    let (key, end) = product.map_or_else(all, |product| (path_of(product), String::new()));
    let request = RangeRequest { key: key.into_bytes(), range_end: end.into_bytes() };
    // A member that hangs must not use up the time.
    let asked = etcd.addr.split(',').map(|address| {
        let request = request.clone();
        Box::pin(async move {
            let mut client = Client::connect(address.trim(), etcd).await?;
            let range = client.call::<_, RangeResponse>("/etcdserverpb.KV/Range", request).await;
            range.map_err(|status| status.message().to_owned())
        })
    });
    let (range, _) = futures_util::future::select_ok(asked).await?;
    Ok(range.kvs.into_iter().filter(|it| it.key.ends_with(b"/topom")).map(|it| it.value).collect())
}

/// A key that has been created.
pub(super) struct Held {
    client: Client,
    lease: i64,
    life: Duration,
}

impl Held {
    pub(super) async fn make(
        etcd: &Coordinator,
        entry: &Entry,
        life: Duration,
    ) -> Result<Self, String> {
        let mut last = String::new();
        for address in etcd.addr.split(',').map(str::trim) {
            let made = match Client::connect(address, etcd).await {
                Ok(client) => Self::put(client, life, entry).await,
                Err(error) => Err(error),
            };
            match made {
                Ok(held) => return Ok(held),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn put(mut client: Client, life: Duration, entry: &Entry) -> Result<Self, String> {
        let failed = |status: Status| status.message().to_owned();
        let ttl = i64::try_from(life.as_secs().max(1)).unwrap_or(i64::MAX);
        let path = "/etcdserverpb.Lease/LeaseGrant";
        let granted: LeaseResponse =
            client.call(path, LeaseGrantRequest { ttl }).await.map_err(failed)?;
        let put = PutRequest {
            key: entry.path.clone().into_bytes(),
            value: entry.json.clone().into_bytes(),
            lease: granted.id,
        };
        let _: Nothing = client.call("/etcdserverpb.KV/Put", put).await.map_err(failed)?;
        let life = Duration::from_secs(granted.ttl.max(1).unsigned_abs());
        Ok(Self { client, lease: granted.id, life })
    }

    pub(super) async fn lost(&mut self) -> String {
        loop {
            tokio::time::sleep(self.life / RENEWALS).await;
            match self.client.renew(self.lease).await {
                Ok(0) => return "its lease has expired".to_owned(),
                Ok(_) => {}
                // The entry stays until the lease ends. Until then, another member can take it
                // over.
                Err(status) => {
                    return format!("its lease cannot be renewed: {}", status.message());
                }
            }
        }
    }

    pub(super) async fn remove(mut self) {
        // If this fails, the key is removed when the lease expires.
        let request = LeaseRequest { id: self.lease };
        let _: Result<Nothing, _> =
            self.client.call("/etcdserverpb.Lease/LeaseRevoke", request).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_member_that_accepts_connections_but_does_not_answer_is_skipped() {
        let [hung, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let address = |one: &TcpListener| one.local_addr().expect("an address").to_string();
        let addr = format!("{},{}", address(&hung), address(&other));
        let (kind, auth) = (super::super::Kind::Etcd, Default::default());
        let etcd = Coordinator { kind, addr, auth, auth_name: "" };
        let entry = Entry { path: "/jodis/p/proxy-1".into(), json: "{}".into() };
        assert!(Held::make(&etcd, &entry, CALL_MAX).await.is_err());
        other.set_nonblocking(true).expect("set");
        assert!(other.accept().is_ok(), "the second member was asked too");
    }
}
