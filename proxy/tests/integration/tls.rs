//! TLS for connections from clients and to servers.

use crate::authority::{Authority, Identity};
use crate::cluster::Cluster;
use codis_testbed::{Redis, RedisOptions, encode, eventually, free_port};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// Two servers, and a proxy that also listens on `port` with TLS.
struct Secured {
    cluster: Cluster,
    authority: Authority,
    port: u16,
}

impl Secured {
    fn start(settings: &str, users: &str) -> Self {
        let (authority, port) = (Authority::new(), free_port());
        let Identity { certificate, key } = authority.sign("proxy");
        let cluster = Cluster::with(|options| {
            let mut options = options
                .set(&format!("proxy_tls_addr = \"127.0.0.1:{port}\""))
                .set(&format!("proxy_tls_certificate = {certificate:?}"))
                .set(&format!("proxy_tls_key = {key:?}"))
                .set(&settings.replace("CA", &format!("{:?}", authority.ca())));
            options.tables.push_str(users);
            options
        });
        Self { cluster, authority, port }
    }

    fn connect(&self, shown: Option<&Identity>) -> Encrypted {
        Encrypted::connect(self.port, &self.authority, shown)
    }
}

/// A client that uses TLS.
struct Encrypted(StreamOwned<ClientConnection, TcpStream>);

impl Encrypted {
    fn connect(port: u16, authority: &Authority, shown: Option<&Identity>) -> Self {
        Self::connect_with(
            port,
            authority,
            shown,
            CryptoProvider::clone(&codis_service::tls::provider()),
        )
    }

    fn connect_with(
        port: u16,
        authority: &Authority,
        shown: Option<&Identity>,
        provider: CryptoProvider,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_file(authority.ca()).expect("the CA");
        roots.add(ca).expect("it is one");
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .expect("there are some")
            .with_root_certificates(roots);
        let config = match shown {
            None => builder.with_no_client_auth(),
            Some(identity) => builder
                .with_client_auth_cert(
                    vec![CertificateDer::from_pem_file(&identity.certificate).expect("read")],
                    PrivateKeyDer::from_pem_file(&identity.key).expect("read"),
                )
                .expect("they belong together"),
        };
        let name = ServerName::try_from("127.0.0.1").expect("a name");
        let connection = ClientConnection::new(Arc::new(config), name).expect("a connection");
        let socket = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        socket.set_read_timeout(Some(Duration::from_secs(30))).expect("a time");
        Self(StreamOwned::new(connection, socket))
    }

    /// Sends a request, and reads a reply with this length in bytes.
    fn ask(&mut self, request: &[&str], length: usize) -> Vec<u8> {
        self.0.write_all(&encode(request)).expect("it is sent");
        let mut reply = vec![0; length];
        self.0.read_exact(&mut reply).expect("it is answered");
        reply
    }

    /// The data that the other side sent before it closed the connection.
    fn refusal(mut self) -> String {
        let mut rest = Vec::new();
        let asked = self.0.write_all(&encode(&["PING"])).and_then(|()| self.0.flush());
        let read = asked.and_then(|()| self.0.read_to_end(&mut rest));
        read.expect_err("it is refused").to_string()
    }
}

#[test]
fn redis_cli_speaks_tls_to_the_proxy() {
    let secured = Secured::start("", "");
    let ask = |ca: &std::path::Path| {
        let port = secured.port.to_string();
        let mut cli = Command::new("redis-cli");
        cli.args(["--tls", "-h", "127.0.0.1", "-p", &port, "--cacert"]).arg(ca);
        let output = cli.args(["SET", "a", "b"]).output().expect("redis-cli runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    assert_eq!(ask(&secured.authority.ca()), "OK\n");
    // Both ports serve the same keys.
    assert_eq!(secured.cluster.client().run("GET a").text(), "b");
    let stranger = Authority::new();
    assert!(ask(&stranger.ca()).contains("certificate verify failed"));
}

#[test]
fn the_ports_for_cluster_mode_and_sentinel_mode_use_tls_after_a_load_balancers_header() {
    let (cluster, sentinel) = (free_port(), free_port());
    let settings = format!(
        "proxy_cluster_addr = \"127.0.0.1:{cluster}\"\nproxy_cluster_tls = true\n\
         proxy_sentinel_addr = \"127.0.0.1:{sentinel}\"\nproxy_sentinel_tls = true\n\
         proxy_protocol_from = [\"127.0.0.1\"]\nprotected_mode = false"
    );
    let secured = Secured::start(&settings, "");
    let ask = |port: u16, request: &[&str]| {
        let mut client = Encrypted::connect(port, &secured.authority, None).0;
        client.sock.write_all(b"PROXY TCP4 192.0.2.9 192.0.2.1 5000 1\r\n").expect("it is sent");
        client.write_all(&[encode(request), encode(&["QUIT"])].concat()).expect("it is sent");
        let mut replies = String::new();
        client.read_to_string(&mut replies).expect("it is answered");
        replies
    };
    assert!(ask(secured.port, &["CLIENT", "INFO"]).contains(" addr=192.0.2.9:5000 "));
    assert!(ask(cluster, &["CLUSTER", "SHARDS"]).contains(&format!("tls-port\r\n:{cluster}\r\n")));
    assert!(ask(sentinel, &["SENTINEL", "MASTERS"]).contains(&format!("\n{}\r", secured.port)));
}

#[test]
fn requests_and_replies_of_any_size_pass_through_encrypted_connections_in_order() {
    let secured = Secured::start("", "");
    let mut client = secured.connect(None);
    for size in [0, 1, 16 << 10, 100_000, 20 << 20] {
        let value = "x".repeat(size);
        assert_eq!(client.ask(&["SET", "k", &value], 5), b"+OK\r\n");
        let reply = format!("${size}\r\n{value}\r\n");
        assert!(client.ask(&["GET", "k"], reply.len()) == reply.as_bytes(), "{size} bytes");
    }
    let numbers: Vec<String> = (0..20_000).map(|number| number.to_string()).collect();
    let requests: Vec<u8> = numbers.iter().flat_map(|number| encode(&["ECHO", number])).collect();
    let replies: String =
        numbers.iter().map(|number| format!("${}\r\n{number}\r\n", number.len())).collect();
    client.0.write_all(&requests).expect("they are sent");
    let mut got = vec![0; replies.len()];
    client.0.read_exact(&mut got).expect("they are answered");
    assert!(got == replies.as_bytes());
    assert_eq!(client.ask(&["QUIT"], 5), b"+OK\r\n");
    // The proxy closes the TLS session in an orderly way. Otherwise this would be an error.
    assert_eq!(client.0.read(&mut [0]).expect("an orderly end"), 0);
}

#[test]
fn an_expensive_key_exchange_is_used_only_if_the_client_supports_no_other() {
    let secured = Secured::start("", "");
    let [expensive, cheap] = [kx_group::SECP384R1, kx_group::SECP256R1];
    for (supported, used) in [(vec![expensive, cheap], cheap), (vec![expensive], expensive)] {
        let provider = CryptoProvider {
            kx_groups: supported,
            ..CryptoProvider::clone(&codis_service::tls::provider())
        };
        let (port, authority) = (secured.port, &secured.authority);
        let mut client = Encrypted::connect_with(port, authority, None, provider);
        assert_eq!(client.ask(&["PING"], 7), b"+PONG\r\n");
        let group = client.0.conn.negotiated_key_exchange_group().expect("the handshake is over");
        assert_eq!(group.name(), used.name());
    }
}

#[test]
fn the_name_in_a_certificate_is_the_clients_user() {
    let users = "[[users]]\nname = \"app\"\ncommands = \"+get +acl|whoami\"\nkeys = [\"*\"]\n";
    let secured = Secured::start("proxy_tls_client_ca = CA\nproxy_tls_users = true", users);
    let who = |identity: &Identity, length: usize| {
        let reply = secured.connect(Some(identity)).ask(&["ACL", "WHOAMI"], length);
        String::from_utf8(reply).expect("text")
    };
    assert_eq!(who(&secured.authority.sign("app"), 9), "$3\r\napp\r\n");
    assert_eq!(who(&secured.authority.sign("nobody"), 13), "$7\r\ndefault\r\n");
    let mut app = secured.connect(Some(&secured.authority.sign("app")));
    assert!(app.ask(&["SET", "a", "b"], 7).starts_with(b"-NOPERM"));
}

#[test]
fn a_client_with_a_missing_expired_or_foreign_certificate_gets_an_error() {
    let secured = Secured::start("proxy_tls_client_ca = CA", "");
    assert!(secured.connect(None).refusal().contains("CertificateRequired"));
    let expired = secured.authority.sign_until("late", 2001);
    assert!(secured.connect(Some(&expired)).refusal().contains("CertificateExpired"));
    let stranger = Authority::new();
    let refusal = secured.connect(Some(&stranger.sign("foreign"))).refusal();
    assert!(refusal.contains("UnknownCA") || refusal.contains("DecryptError"), "{refusal}");
    let mut known = secured.connect(Some(&secured.authority.sign("known")));
    assert_eq!(known.ask(&["PING"], 7), b"+PONG\r\n");
}

#[test]
fn a_connection_ends_with_close_notify_whatever_closes_it() {
    let secured = Secured::start("", "");
    let connect = || {
        let mut client = secured.connect(None);
        assert_eq!(client.ask(&["PING"], 7), b"+PONG\r\n");
        client
    };
    // Without close_notify, the read fails with an unexpected end.
    let ends = |mut client: Encrypted, how: &str| {
        client.0.read_to_end(&mut Vec::new()).unwrap_or_else(|error| panic!("{how}: {error}"));
    };
    let killed = connect();
    assert!(secured.cluster.client().run("CLIENT KILL TYPE normal").integer() > 0);
    ends(killed, "CLIENT KILL");
    let mut done = connect();
    done.0.conn.send_close_notify();
    done.0.flush().expect("it is sent");
    ends(done, "the client's own close_notify");
    let idle = connect();
    assert_eq!(secured.cluster.client().run("CONFIG SET session_recv_timeout 1s").error(), None);
    ends(idle, "session_recv_timeout");
}

#[test]
fn a_proxy_that_stops_sends_close_notify_also_if_it_does_not_wait_for_its_clients() {
    for timeout in ["30s", "1ms"] {
        let mut secured = Secured::start(&format!("shutdown_timeout = {timeout:?}"), "");
        let mut client = secured.connect(None);
        assert_eq!(client.ask(&["PING"], 7), b"+PONG\r\n");
        secured.cluster.proxy().process().terminate();
        client.0.read_to_end(&mut Vec::new()).unwrap_or_else(|error| panic!("{timeout}: {error}"));
    }
}

#[test]
fn a_renewed_certificate_is_shown_without_a_restart() {
    let secured = Secured::start("", "");
    let shown = || {
        let mut client = secured.connect(None);
        client.ask(&["PING"], 7);
        client.0.conn.peer_certificates().expect("it shows one")[0].clone()
    };
    let first = shown();
    let mut old = secured.connect(None);
    old.ask(&["PING"], 7);
    secured.authority.sign("proxy");
    eventually("the new one is shown", || shown() != first);
    assert_eq!(old.ask(&["PING"], 7), b"+PONG\r\n");
}

/// A server with a second port that requires TLS.
fn encrypted_server(authority: &Authority, name: &str) -> (Redis, String) {
    let Identity { certificate, key } = authority.sign(name);
    let port = free_port();
    let mut args = vec!["--tls-port".to_owned(), port.to_string()];
    for (option, file) in [
        ("--tls-cert-file", &certificate),
        ("--tls-key-file", &key),
        ("--tls-ca-cert-file", &authority.ca()),
    ] {
        args.extend([option.to_owned(), file.display().to_string()]);
    }
    let server = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    (server, format!("127.0.0.1:{port}"))
}

#[test]
fn connections_to_servers_use_tls_and_need_a_certificate_of_the_ca() {
    let authority = Authority::new();
    let (server, address) = encrypted_server(&authority, "server");
    let Identity { certificate, key } = authority.sign("client");
    let cluster = |ca: std::path::PathBuf| {
        Cluster::with(|mut options| {
            options.slots.truncate(1);
            options.slots[0].slots = 0..1024;
            options.slots[0].backend.clone_from(&address);
            options
                .set("backend_tls = true")
                .set(&format!("backend_tls_ca = {ca:?}"))
                .set(&format!("backend_tls_certificate = {certificate:?}"))
                .set(&format!("backend_tls_key = {key:?}"))
        })
    };
    let trusting = cluster(authority.ca());
    let value = "x".repeat(5 << 20);
    assert_eq!(trusting.client().call(&["SET", "k", &value]).text(), "OK");
    assert!(trusting.client().call(&["GET", "k"]).text() == value);
    assert_eq!(server.client().run("STRLEN k").integer(), 5 << 20);
    let stranger = Authority::new();
    let refusing = cluster(stranger.ca());
    let mut client = refusing.client();
    eventually("it says why", || {
        client
            .run("GET k")
            .error()
            .is_some_and(|why| why.contains("not issued by the configured CA"))
    });
}
