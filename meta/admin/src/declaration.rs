//! The file of `apply` and `export`: a product's servers, groups, settings, placement rules
//! and users.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use codis_member::users::{hash_passwords, megabytes};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_state::migration::settings::skip_note;
use codis_state::placement::{extended, programs, whole_database};
use serde::Deserialize;
use toml::Value;

/// The name that stands for all programs with built-in rules.
const ALL_PROGRAMS: &str = "*";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    product: String,
    groups: u32,
    replicas: Option<u32>,
    servers: Vec<Server>,
    placement: Option<Vec<Rule>>,
    users: Option<Vec<User>>,
    #[serde(default)]
    settings: BTreeMap<String, Value>,
    #[serde(default)]
    server_settings: BTreeMap<String, Value>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Server {
    addr: String,
    zone: Option<String>,
    #[serde(default)]
    group: u32,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct User {
    name: String,
    rules: String,
    #[serde(default)]
    requests_per_second: u64,
    #[serde(default)]
    mb_per_second: f64,
    #[serde(default)]
    connections: u32,
}

impl User {
    fn declared(self) -> Result<api::DeclaredUser, String> {
        let Self { name, rules, requests_per_second, mb_per_second, connections } = self;
        let bytes_per_second = crate::commands::bytes_of(mb_per_second)
            .map_err(|why| format!("mb_per_second of user {name:?}: {why}"))?;
        let limits = meta::UserLimits { requests_per_second, bytes_per_second, connections };
        let mut rules: Vec<String> = rules.split_whitespace().map(str::to_owned).collect();
        hash_passwords(&mut rules);
        Ok(api::DeclaredUser {
            name,
            rules,
            limits: Some(limits).filter(|it| *it != Default::default()),
        })
    }
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// The entry of a user.
fn user_line(api::DeclaredUser { name, rules, limits }: &api::DeclaredUser) -> String {
    let meta::UserLimits { requests_per_second: requests, bytes_per_second: bytes, connections } =
        limits.unwrap_or_default();
    let fields = [
        Some(format!("name = {}, rules = {}", quoted(name), quoted(&rules.join(" ")))),
        (requests > 0).then(|| format!("requests_per_second = {requests}")),
        (bytes > 0).then(|| format!("mb_per_second = {}", megabytes(bytes))),
        (connections > 0).then(|| format!("connections = {connections}")),
    ];
    format!("    {{ {} }},", Vec::from_iter(fields.into_iter().flatten()).join(", "))
}

/// A rule, or the built-in rules of a program.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    program: Option<String>,
    db: Option<u32>,
    keys: Option<String>,
    tag: Option<String>,
    #[serde(default)]
    whole: bool,
}

impl Rule {
    fn rules(self) -> Result<Vec<meta::PlacementRule>, String> {
        match self {
            Self { program: Some(name), db: None, keys: None, tag: None, whole: false } => {
                let meant =
                    programs().iter().filter(|it| [&*it.name, ALL_PROGRAMS].contains(&&*name));
                let rules: Vec<_> = meant.flat_map(|it| &it.rules).cloned().collect();
                let names = || programs().iter().map(|it| &*it.name).collect::<Vec<_>>().join(", ");
                match rules.is_empty() {
                    true => Err(format!(
                        "there are no built-in rules for {name:?}, only for {}",
                        names()
                    )),
                    false => Ok(rules),
                }
            }
            Self { program: None, db: Some(database), keys: None, tag, whole: true } => {
                let rule = whole_database(database);
                Ok(vec![meta::PlacementRule { tag: tag.unwrap_or(rule.tag.clone()), ..rule }])
            }
            Self { program: None, db: database, keys, tag: Some(tag), whole: false }
                if database.is_some() || keys.is_some() =>
            {
                Ok(vec![meta::PlacementRule {
                    database,
                    keys: keys.unwrap_or_default(),
                    tag,
                    whole: false,
                }])
            }
            _ => {
                Err("an entry of placement needs either `program`, or `tag` with `keys` or `db`, \
                     or `db` with `whole = true`"
                    .into())
            }
        }
    }
}

/// Settings as the metadata group takes them. `booleans` are the words for false and true.
fn texts(
    values: BTreeMap<String, Value>,
    booleans: [&str; 2],
) -> Result<BTreeMap<String, String>, String> {
    let text = |(name, value)| match value {
        Value::String(text) => Ok((name, text)),
        Value::Integer(number) => Ok((name, number.to_string())),
        Value::Boolean(is_on) => Ok((name, booleans[usize::from(is_on)].to_owned())),
        _ => Err(format!("{name} must be a text, a whole number, true or false")),
    };
    values.into_iter().map(text).collect()
}

/// Reads the file with this name.
pub(crate) fn read(name: &str, text: &str) -> Result<api::Declaration, crate::Failure> {
    parse(text).map_err(|why| crate::Failure::Said(format!("cannot use {name}: {why}")))
}

/// Parses a file. The error says what is wrong, and where.
pub(crate) fn parse(text: &str) -> Result<api::Declaration, String> {
    if text.trim().is_empty() {
        return Err("it is empty; `codis-admin export` prints a complete file".into());
    }
    // Any other value is invalid without its end.
    if text.ends_with(|last: char| last.is_ascii_digit()) {
        return Err("it ends in a number without a line break, so it may be cut off".into());
    }
    let mut file: File = toml::from_str(text).map_err(|error| {
        let Some(span) = error.span() else { return error.to_string().trim_end().to_owned() };
        let line = text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1;
        match codis_service::config::odd_space(text, span.start) {
            Some(cause) => format!("line {line}: {cause}"),
            // The whole error quotes the line, which may have a password.
            None if text.contains("users") => format!("line {line}: {}", error.message()),
            None => error.to_string().trim_end().to_owned(),
        }
    })?;
    file.settings.retain(|name, value| {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        skip_note(name, &value).inspect(|note| eprintln!("note: {note}")).is_none()
    });
    let server = |Server { addr, zone, group }| {
        Ok(api::DeclaredServer {
            addr: codis_service::address::plain(&addr)?,
            datacenter: zone,
            gid: group,
        })
    };
    let placement = file.placement.map(|entries| {
        let rules = entries.into_iter().map(Rule::rules).collect::<Result<Vec<_>, _>>()?;
        Ok::<_, String>(meta::goal::Rules { rules: extended(&[], &rules.concat()) })
    });
    let users = file.users.map(|all| all.into_iter().map(User::declared).collect::<Result<_, _>>());
    Ok(api::Declaration {
        product: file.product,
        groups: Some(file.groups),
        replicas: file.replicas,
        servers: file.servers.into_iter().map(server).collect::<Result<_, String>>()?,
        settings: texts(file.settings, ["false", "true"])?,
        server_settings: texts(file.server_settings, ["no", "yes"])?,
        placement: placement.transpose()?,
        users: users.transpose()?.map(|users| api::DeclaredUsers { users }),
    })
}

/// The file for a declaration.
pub(crate) fn show(declared: &api::Declaration) -> String {
    let mut lines = vec![format!("product = {}", quoted(&declared.product))];
    lines.push(format!("groups = {}", declared.groups()));
    lines.push(match declared.replicas {
        Some(replicas) => format!("replicas = {replicas}"),
        None => "# Without `replicas`, each group keeps its number of replicas.".to_owned(),
    });
    lines.push("\nservers = [".to_owned());
    for server in &declared.servers {
        let zone = Some(server.datacenter()).filter(|zone| !zone.is_empty());
        let zone = zone.map(|zone| format!(", zone = {}", quoted(zone))).unwrap_or_default();
        lines.push(format!("    {{ addr = {}{zone} }},", quoted(&server.addr)));
    }
    lines.push("]\n\nplacement = [".to_owned());
    let mut rules = declared.placement.as_ref().map_or(&[][..], |placement| &placement.rules);
    let named = || programs().iter().map(|it| (&*it.name, &it.rules[..]));
    let all: Vec<_> = named().flat_map(|(_, rules)| rules).cloned().collect();
    let all = extended(&[], &all);
    while let Some(first) = rules.first() {
        let built_in = [(ALL_PROGRAMS, &all[..])]
            .into_iter()
            .chain(named())
            .find(|it| rules.starts_with(it.1));
        let mut fields = String::new();
        // Writing to a text cannot fail.
        let _ = match (built_in, first.database) {
            (Some((name, _)), _) => write!(fields, "program = {}", quoted(name)),
            (None, database) => {
                fields.extend(database.map(|database| format!("db = {database}, ")));
                fields.extend(
                    (!first.keys.is_empty()).then(|| format!("keys = {}, ", quoted(&first.keys))),
                );
                let whole = if first.whole { ", whole = true" } else { "" };
                write!(fields, "tag = {}{whole}", quoted(&first.tag))
            }
        };
        lines.push(format!("    {{ {fields} }},"));
        rules = &rules[built_in.map_or(1, |(_, rules)| rules.len())..];
    }
    lines.push("]".to_owned());
    if let Some(declared) = &declared.users {
        lines.push("\nusers = [".to_owned());
        lines.extend(declared.users.iter().map(user_line).chain(["]".to_owned()]));
    }
    for (name, values) in
        [("settings", &declared.settings), ("server_settings", &declared.server_settings)]
    {
        lines.extend((!values.is_empty()).then(|| format!("\n[{name}]")));
        lines.extend(values.iter().map(|(name, value)| format!("{name} = {}", quoted(value))));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"product = "shop"
groups = 1
replicas = 1

servers = [
    { addr = "a:1", zone = 'east "1"' },
    { addr = "b:1" },
]

placement = [
    { db = 2, tag = "two", whole = true },
    { db = 1, tag = "one" },
    { program = "*" },
    { keys = "cart:<user>:*", tag = "<user>" },
]

users = [
    { name = "shop", rules = "on ~shop:* +@all", requests_per_second = 1000, mb_per_second = 0.3 },
    { name = "jobs", rules = "on (~a +get)", mb_per_second = 20, connections = 5 },
]

[settings]
write_acks = "1"

[server_settings]
notify-keyspace-events = "Ex""#;

    #[test]
    fn a_file_is_written_as_it_is_read() {
        let declared = parse(FILE).expect("it is valid");
        assert!(declared.placement.as_ref().is_some_and(|it| it.rules.len() > programs().len()));
        assert_eq!(show(&declared), FILE);
        assert_eq!(parse(&FILE.replace("write_acks = \"1\"", "write_acks = 1")), Ok(declared));
    }

    #[test]
    fn a_boolean_is_spelt_as_redis_wants_it() {
        let declared = parse(&format!("{FILE}\nactivedefrag = true\n")).expect("it is valid");
        assert_eq!(declared.server_settings["activedefrag"], "yes");
    }

    #[test]
    fn a_mistake_is_named() {
        for (right, wrong, words) in [
            ("replicas", "replica", "unknown field `replica`"),
            ("zone", "zones", "line 6"),
            ("groups = 1", "", "missing field `groups`"),
            ("\"*\"", "\"nothing\"", "no built-in rules"),
            ("db = 1, ", "", "needs either"),
            (FILE, "\n", "it is empty"),
            ("notify-keyspace-events = \"Ex\"", "hz = 1", "cut off"),
            ("\"1\"\n\n[server", "1.5\n\n[server", "write_acks must be"),
        ] {
            let error = parse(&FILE.replace(right, wrong)).expect_err(wrong);
            assert!(error.contains(words), "{error}");
        }
    }
}
