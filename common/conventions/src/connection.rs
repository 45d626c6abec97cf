//! How proxies name their connections to servers: `codis-proxy:<token>:<process>:<epoch>`. The
//! group's leader can then recognize them in CLIENT LIST, and kill those with an older topology.
//!
//! Only the process id decides which connections may stay. The token is for people, because two
//! processes may have the same one.

const PREFIX: &str = "codis-proxy:";

/// The middle part of the name: the proxy's token and its process id, as 16 hexadecimal digits.
#[must_use]
pub fn bearer(token: &str, process: u64) -> String {
    format!("{token}:{process:016x}")
}

/// The name of a connection that was made under the topology of `epoch`; see [`bearer`].
#[must_use]
pub fn name(bearer: &str, epoch: u64) -> String {
    format!("{PREFIX}{bearer}:{epoch}")
}

/// The parts of a connection's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Named<'a> {
    /// The proxy's token.
    pub token: &'a str,
    /// The proxy's process id.
    pub process: u64,
    /// The epoch of the topology under which the connection was made.
    pub epoch: u64,
}

/// Parses a connection's name. Returns `None` if it is not that of a proxy.
#[must_use]
pub fn parse(name: &str) -> Option<Named<'_>> {
    let (bearer, epoch) = name.strip_prefix(PREFIX)?.rsplit_once(':')?;
    let (token, process) = match bearer.rsplit_once(':') {
        Some((token, process)) => (token, u64::from_str_radix(process, 16).ok()?),
        // A proxy of release 0.1 that was not stopped must be fenced like any unknown process.
        None => (bearer, 0),
    };
    Some(Named { token, process, epoch: epoch.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_name_contains_the_proxy_and_the_epoch() {
        let named = name(&bearer("b.c-1", u64::MAX - 1), 7);
        assert_eq!(named, "codis-proxy:b.c-1:fffffffffffffffe:7");
        let told = Named { token: "b.c-1", process: u64::MAX - 1, epoch: 7 };
        assert_eq!(parse(&named), Some(told));
        for other in ["", "a", "codis-proxy:", "codis-proxy:a", "codis-proxy:a:1:", "x:a:1:4"] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
