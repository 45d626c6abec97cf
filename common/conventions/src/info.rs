//! Reads the text of a server's INFO and CLIENT LIST.

/// The name and the value of each field of INFO.
pub fn fields(info: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = info.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.trim_end().split_once(':'))
}

/// A field of INFO.
#[must_use]
pub fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let begins_line = |at: &usize| *at == 0 || info.as_bytes()[at - 1] == b'\n';
    let mut starts = memchr::memmem::find_iter(info.as_bytes(), name).filter(begins_line);
    let rest = starts.find_map(|at| info[at + name.len()..].strip_prefix(':'))?;
    Some(rest.lines().next().unwrap_or_default().trim())
}

/// A part of a field's value, such as `port` in `ip=10.0.0.1,port=6379`.
#[must_use]
pub fn part<'a>(value: &'a str, name: &str) -> Option<&'a str> {
    value.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

/// The number in the name of a field such as `db3` or `slave0`.
#[must_use]
pub fn index<N: std::str::FromStr>(name: &str, prefix: &str) -> Option<N> {
    name.strip_prefix(prefix)?.parse().ok()
}

/// The databases that have keys, each with its counts: `keys=2,expires=0,avg_ttl=0`.
pub fn keyspace(info: &str) -> impl Iterator<Item = (u64, &str)> {
    fields(info).filter_map(|(name, counts)| Some((index(name, "db")?, counts)))
}

/// The replicas that a master lists: `ip=10.0.0.2,port=1,state=online,offset=7,lag=0`. Processes
/// that copy keys follow a master too. They announce no port, and are left out.
pub fn replicas(info: &str) -> impl Iterator<Item = &str> {
    let listed = fields(info).filter(|(name, _)| index::<u32>(name, "slave").is_some());
    listed.map(|(_, replica)| replica).filter(|replica| part(replica, "port") != Some("0"))
}

/// A field of a line of CLIENT LIST.
#[must_use]
pub fn client_field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_and_parts_are_found_by_their_whole_names() {
        let info = "# Server: x\r\nmaster_run_id:b\r\nrun_id:a\r\nmaster_host:::1\r\n";
        assert_eq!([field(info, "run_id"), field(info, "run")], [Some("a"), None]);
        assert_eq!(fields(info).nth(2), Some(("master_host", "::1")));
        assert_eq!(part("subexpiry=1,expires=2,expire=3", "expire"), Some("3"));
        assert_eq!(client_field("id=7 laddr=a:1 addr=b:2", "addr"), Some("b:2"));
    }

    #[test]
    fn only_numbered_fields_are_databases_and_replicas() {
        let info = "dbsize:3\r\ndb11:keys=1\r\nslave_priority:100\r\nslave0:ip=a,port=0\r\n\
                    slave1:ip=b,port=10\r\n";
        assert_eq!(Vec::from_iter(keyspace(info)), [(11, "keys=1")]);
        assert_eq!(Vec::from_iter(replicas(info)), ["ip=b,port=10"]);
    }
}
