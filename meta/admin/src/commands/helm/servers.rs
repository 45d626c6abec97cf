//! Reads and prepares the servers of a release. The leader does not know all that matters for a
//! restart.

use super::rules::{Group, Harm, Pod, ServerFacts};
use super::values::Values;
use crate::Failure;
use codis_client::{CallError, CallResult, Client, Dialer, Login, TlsSettings, Value, connect};
use codis_client::{Contact, request};
use codis_conventions::info::Info;
use codis_conventions::reserved::FENCE_KEY;
use codis_proto::admin::v1 as api;
use codis_service::address::host_port;
use std::net::ToSocketAddrs as _;
use std::sync::Arc;
use std::time::Duration;

const CALL_MAX: Duration = Duration::from_secs(3);

/// Where the chart mounts the certificate.
const TLS_FOLDER: &str = "/etc/codis-tls";

/// Whether the name server says that there is no such pod. If it does not answer, there may be one.
pub(super) fn is_gone(address: &str) -> bool {
    // With the whole name, a failure of the other domains does not count.
    let resolver = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let domains = resolver.lines().find_map(|line| line.strip_prefix("search "));
    let domain = domains.and_then(|it| it.split_whitespace().next());
    host_port(address).ok().zip(domain).is_some_and(|((host, _), domain)| {
        let found = (format!("{host}.{domain}."), 0).to_socket_addrs();
        found.is_err_and(|error| error.to_string().contains("not known"))
    })
}

/// The ACL rule that adds a password by its hash.
pub(super) fn hash_rule(password: &str) -> String {
    codis_member::users::hashed(format!(">{password}").as_bytes()).unwrap_or_default()
}

/// The commands that a configuration renames.
pub(super) fn renamed(config: &str) -> Vec<String> {
    let name = |line: &str| {
        let line = line.to_lowercase().replace(['"', '\''], "");
        let mut words = line.split_whitespace();
        words.next().filter(|it| *it == "rename-command").and(words.next()).map(str::to_owned)
    };
    config.lines().filter_map(name).collect()
}

pub(super) struct Servers {
    dialer: Dialer,
    login: Login,
}

impl Servers {
    pub(super) fn new(values: &Values, password: &str) -> Result<Self, Failure> {
        let login = Login::with_password(password);
        if values.tls_name.is_empty() {
            return Ok(Self { dialer: Dialer::default(), login });
        }
        let [ca, certificate, key] =
            ["ca.crt", "tls.crt", "tls.key"].map(|name| format!("{TLS_FOLDER}/{name}"));
        let tls =
            TlsSettings { ca, certificate, key, check_name: true, name: values.tls_name.clone() };
        let dialer = Dialer::with_tls(tls).map_err(|error| Failure::Said(error.to_string()))?;
        Ok(Self { dialer, login })
    }

    async fn connect(&self, address: &str) -> CallResult<Client> {
        let socket = connect(&self.dialer, address, &self.login, CALL_MAX).await?;
        Ok(Client::new(socket).timed(Arc::new(Contact::default()), CALL_MAX))
    }

    async fn facts(&self, values: &Values, address: &str) -> CallResult<ServerFacts> {
        let mut client = self.connect(address).await?;
        // A server that is loading refuses it.
        client.call(&["PING"]).await?;
        // It runs, so it must not be skipped. The rules refuse facts that are unknown.
        Ok(self.read(values, address, client).await.unwrap_or_default())
    }

    async fn read(
        &self,
        values: &Values,
        address: &str,
        mut client: Client,
    ) -> CallResult<ServerFacts> {
        let text = client.call(&["INFO"]).await?.into_text();
        let modules =
            text.lines().filter_map(|it| it.strip_prefix("module:name=")?.split(',').next());
        let mut facts = ServerFacts {
            info: Info::parse(&text),
            modules: modules.map(str::to_owned).collect(),
            ..ServerFacts::default()
        };
        let mut ask = async |parts: &[&str]| -> CallResult<Value> {
            Ok(client.ask(&[request(parts)]).await?.pop().unwrap_or(Value::Nil))
        };
        facts.settings = ask(&["CONFIG", "GET", "*"]).await?.into_fields();
        facts.passwords = passwords(ask(&["ACL", "GETUSER", "default"]).await?);
        for name in renamed(&values.renames) {
            let described = ask(&["COMMAND", "INFO", &name]).await?;
            let flags = match described.into_items().map(|mut all| all.pop()) {
                Some(Some(Value::Nil)) => continue,
                Some(Some(command)) => command.into_list().into_iter().nth(2),
                _ => None,
            };
            let writes = flags.is_some_and(|it| it.into_texts().iter().any(|it| it == "write"));
            facts.loses_commands.insert(name, writes);
        }
        // A dumped value has the format of the snapshots of its release.
        let dumped = ask(&["DUMP", FENCE_KEY]).await?.into_bytes();
        if let Some(value) = dumped.filter(|_| address != values.trial_server) {
            facts.is_readable = Some(self.is_readable(&values.trial_server, &value).await?);
        }
        Ok(facts)
    }

    async fn is_readable(&self, trial: &str, value: &[u8]) -> CallResult<bool> {
        let mut client = self.connect(trial).await?;
        let restore = request(&[b"RESTORE", b"probe".as_slice(), b"0", value, b"REPLACE"]);
        let replies = client.ask(&[restore]).await?;
        Ok(!matches!(&replies[..], [Value::Error(why)] if why.contains("payload")))
    }

    /// The server that has been started with these values.
    pub(super) async fn trial(&self, values: &Values) -> Result<ServerFacts, Harm> {
        let address = &values.trial_server;
        let silent = |why: String| Harm::TrialSilent { server: address.clone(), why };
        let facts = self.facts(values, address).await.map_err(|it| silent(it.to_string()))?;
        if facts.info.process.run_id.is_none() {
            return Err(silent("it does not answer INFO".to_owned()));
        } else if !facts.settings.is_empty() && !facts.has_template(values) {
            return Err(silent("it has the values of an earlier upgrade".to_owned()));
        }
        Ok(facts)
    }

    /// Lets the trial server accept the writes of [`Self::groups`].
    pub(super) async fn unlock_trial(&self, values: &Values) -> CallResult<()> {
        let mut client = self.connect(&values.trial_server).await?;
        let unlock = |name| request(&["CONFIG", "SET", name, "0"]);
        client.calls(&["min-replicas-to-write", "maxmemory"].map(unlock)).await.map(drop)
    }

    pub(super) async fn groups(&self, values: &Values, listed: &[api::Group]) -> Vec<Group> {
        let mut groups = Vec::new();
        for group in listed.iter().filter(|group| !group.servers.is_empty()) {
            let mut pods = Vec::new();
            for server in &group.servers {
                let facts = self.facts(values, &server.addr).await.map_err(|it| it.to_string());
                pods.push(Pod { address: server.addr.clone(), facts });
            }
            groups.push(Group { id: group.gid, write_acks: group.write_acks as usize, pods });
        }
        groups
    }

    /// Makes a server save a snapshot when it gets SIGTERM, whatever its persistence.
    pub(super) async fn save_at_stop(&self, address: &str) -> Result<(), Failure> {
        let set = async {
            let mut client = self.connect(address).await?;
            match client.call(&["CONFIG", "SET", "shutdown-on-sigterm", "save"]).await {
                // Redis 6.2
                Err(CallError::Refused(_)) => {
                    client.call(&["CONFIG", "SET", "save", "3600 1"]).await
                }
                set => set,
            }
        };
        set.await.map(drop).map_err(|why| {
            Failure::Said(format!("{address} cannot be told to save its data when it stops: {why}"))
        })
    }

    pub(super) async fn set_passwords(
        &self,
        address: &str,
        own: &str,
        also: &str,
    ) -> Result<(), Failure> {
        let set = async {
            let mut client = self.connect(address).await?;
            let mut line = ["ACL", "SETUSER", "default", "resetpass"].map(str::to_owned).to_vec();
            line.push(hash_rule(own));
            if !also.is_empty() {
                line.push(hash_rule(also));
            } else if passwords(client.call(&["ACL", "GETUSER", "default"]).await?).len() > 1 {
                // Only now, because it removes all other passwords.
                client.call(&["CONFIG", "SET", "requirepass", own]).await?;
            } else {
                return Ok(());
            }
            client.call(&line).await.map(drop)
        };
        set.await.map_err(|why: CallError| {
            Failure::Said(format!(
                "cannot set the passwords of {address}: {why}. Check its pod, and repeat this upgrade"
            ))
        })
    }
}

/// The hashes in a reply to ACL GETUSER.
fn passwords(user: Value) -> Vec<String> {
    let mut fields = user.into_list().into_iter().skip_while(|it| it.text() != Some("passwords"));
    fields.nth(1).map(Value::into_texts).unwrap_or_default()
}
