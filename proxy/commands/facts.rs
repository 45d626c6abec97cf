//! What a server says about its commands.

use crate::classes::{ADDED, Added};
use codis_testbed::{Client, Value};
use std::collections::BTreeSet;
use std::io::{self};

/// One command or subcommand.
pub(crate) struct Fact {
    /// Its name, `container|subcommand` for a subcommand.
    pub(crate) name: String,
    /// `COMMAND INFO`'s entry, without the nested subcommands.
    pub(crate) info: Value,
    /// `COMMAND DOCS`'s map, without the nested subcommands.
    pub(crate) docs: Value,
    /// What a container's HELP answers; on the HELP subcommand only.
    pub(crate) help: Option<Value>,
    /// How many subcommands it has.
    pub(crate) subcommands: usize,
}

impl Fact {
    /// The arity, as Redis counts it.
    pub(crate) fn arity(&self) -> i64 {
        self.info.items()[1].integer()
    }

    /// The command's flags.
    pub(crate) fn flags(&self) -> Vec<&str> {
        self.info.items()[2].items().iter().map(Value::as_str).collect()
    }

    /// The key specs.
    pub(crate) fn specs(&self) -> &[Value] {
        self.info.items()[8].items()
    }

    /// A text of the documentation, such as `summary` or `group`.
    pub(crate) fn doc(&self, key: &str) -> &str {
        self.docs.field(key).map_or("", Value::as_str)
    }
}

/// Every command of the server. RESP3 is used because its replies have more details than RESP2.
pub(crate) fn gather(client: &mut Client) -> io::Result<Vec<Fact>> {
    let mut facts = Vec::new();
    client.call(&["HELLO", "3"]);
    let entries = client.call(&["COMMAND"]);
    for entry in entries.items() {
        let name = entry.items()[0].as_str();
        let docs = client.call(&["COMMAND", "DOCS", name]);
        // A built-in module may have none.
        let none = Value::Map(Vec::new());
        let docs = docs.field(name).unwrap_or(&none);
        let subcommands = entry.items()[9].items();
        facts.push(fact(entry, docs, None));
        for entry in subcommands {
            let name = entry.items()[0].as_str();
            let docs = docs.field("subcommands").and_then(|all| all.field(name));
            let docs = docs.ok_or_else(|| io::Error::other(format!("no docs: {name}")))?;
            let help = match name.split_once('|') {
                Some((container, "help")) => Some(client.call(&[container, "HELP"])),
                _ => None,
            };
            facts.push(fact(entry, docs, help));
        }
    }
    Ok(facts)
}

/// The facts in `commands.resp`.
pub(crate) fn checked_in(entries: &[u8]) -> io::Result<Vec<Fact>> {
    let mut rest = entries;
    let mut facts: Vec<Fact> = Vec::new();
    while !rest.is_empty() {
        let entry = Value::read(&mut rest)?;
        let [info, docs, help] = entry.items() else {
            return Err(io::Error::other(format!("not three parts: {entry:?}")));
        };
        let name = info.items()[0].as_str().to_owned();
        if let Some((container, _)) = name.split_once('|')
            && let Some(container) = facts.iter_mut().rev().find(|fact| fact.name == container)
        {
            container.subcommands += 1;
        }
        let help = (*help != Value::NullArray).then(|| help.clone());
        let (info, docs) = (info.clone(), docs.clone());
        facts.push(Fact { name, info, docs, help, subcommands: 0 });
    }
    Ok(facts)
}

/// Adds the commands of a newer server that are not known yet.
pub(crate) fn merge(facts: &mut Vec<Fact>, newer: Vec<Fact>) {
    let known: BTreeSet<String> = facts.iter().map(|fact| fact.name.clone()).collect();
    for fact in newer.into_iter().filter(|fact| !known.contains(&fact.name)) {
        // A new container has already counted its subcommands.
        if let Some((container, _)) = fact.name.split_once('|')
            && let Some(container) = facts.iter_mut().find(|f| f.name == container)
            && known.contains(&container.name)
        {
            container.subcommands += 1;
        }
        facts.push(fact);
    }
}

/// Adds the commands that only the proxy has, and sorts all by name: a container's subcommands
/// follow it.
pub(crate) fn with_added(mut facts: Vec<Fact>) -> Vec<Fact> {
    merge(&mut facts, ADDED.iter().map(Added::fact).collect());
    facts.sort_by_cached_key(|fact| fact.name.split('|').map(str::to_owned).collect::<Vec<_>>());
    facts
}

/// One command, without its nested subcommands.
fn fact(entry: &Value, docs: &Value, help: Option<Value>) -> Fact {
    let mut info = entry.items().to_vec();
    let subcommands = info[9].items().len();
    info[9] = Value::Set(Vec::new());
    let pairs =
        docs.items().as_chunks::<2>().0.iter().filter(|pair| pair[0].as_str() != "subcommands");
    // Modules may have names in upper case.
    let name = info[0].as_str().to_lowercase();
    info[0] = Value::bulk(&name);
    // Modules may state no arity. A command with keys has at least one argument.
    let is_of_module = info[2].items().iter().any(|flag| flag.as_str() == "module");
    if is_of_module && info[1].integer() == -1 && !info[8].items().is_empty() {
        info[1] = Value::Integer(-2);
    }
    Fact {
        name,
        info: Value::Array(info),
        docs: Value::Map(pairs.flatten().cloned().collect()),
        help,
        subcommands,
    }
}

impl Added {
    /// The entries that a server would have for it.
    fn fact(&self) -> Fact {
        let status = |names: &[&str]| {
            Value::Set(names.iter().map(|name| Value::Simple(name.as_bytes().into())).collect())
        };
        let bulks = |names: &[&str]| names.iter().map(Value::bulk).collect::<Vec<_>>();
        let argument = |&(name, kind, flags): &(&str, &str, &[&str])| {
            let mut map = bulks(&["name", name, "type", kind]);
            if !flags.is_empty() {
                map.extend([Value::bulk("flags"), status(flags)]);
            }
            Value::Map(map)
        };
        let zero = Value::Integer(0);
        let info = vec![
            Value::bulk(self.name),
            Value::Integer(self.arity),
            status(self.flags),
            zero.clone(),
            zero.clone(),
            zero,
            status(self.categories),
            Value::Set(bulks(self.tips)),
            Value::Set(Vec::new()),
            Value::Set(Vec::new()),
        ];
        let mut docs = bulks(&[
            "summary",
            self.summary,
            "since",
            self.since,
            "group",
            self.group,
            "complexity",
            self.complexity,
        ]);
        let arguments = self.arguments.iter().map(argument).collect();
        docs.extend([Value::bulk("arguments"), Value::Array(arguments)]);
        Fact {
            name: self.name.to_owned(),
            info: Value::Array(info),
            docs: Value::Map(docs),
            help: None,
            subcommands: 0,
        }
    }
}
