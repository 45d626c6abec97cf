//! The commands of a pair, their effects, and how each kind of operation is held open.

use std::fs;

use codis_state::operations::{Kind, Wanted};
use codis_testbed::Process;

use super::product::{LAST_SLOTS, Product, items, wait, with_keys};
use crate::cluster::say;
use crate::rules::Checked;

const GENTLE: &str = "config set migration_async_numkeys=16 migration_interval=200ms";
const FULL_SPEED: &str = "config set migration_async_numkeys= migration_interval=";

/// What two commands may both change, so that the later one decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    MasterOfGroup1,
    Slots,
}

type Effect = Box<dyn Fn(&Product<'_>) -> bool>;

/// A command that runs in the background.
pub(super) struct Begun {
    pub(super) line: String,
    pub(super) process: Process,
    pub(super) subject: Option<Subject>,
    pub(super) is_in_effect: Effect,
}

/// A command, its subject and its effect.
type Command = (String, Option<Subject>, Effect);

fn command(line: impl Into<String>, effect: impl Fn(&Product<'_>) -> bool + 'static) -> Command {
    (line.into(), None, Box::new(effect))
}

fn about(subject: Subject, (line, _, effect): Command) -> Command {
    (line, Some(subject), effect)
}

fn spawn(product: &Product<'_>, name: &str, (line, subject, is_in_effect): Command) -> Begun {
    say(&format!("codis-admin {line}"));
    let site =
        product.standby.as_deref().filter(|_| line.starts_with("standby")).unwrap_or(product);
    let process = site.admin().spawn(&line, &product.folder.join(name));
    Begun { line, process, subject, is_in_effect }
}

fn promote(product: &Product<'_>, flags: &str) -> Command {
    let replica = product.servers[1].address();
    let line = format!("group promote --gid 1 --addr {replica}{flags}");
    about(Subject::MasterOfGroup1, command(line, move |it| it.group(1).0[0] == replica))
}

fn sync(address: String) -> Command {
    command(format!("group sync --addr {address} --confirm"), move |it| {
        let servers = it.group(1).0;
        let server = it.servers.iter().find(|it| it.address() == address).expect("it was started");
        let follows = server.client().run("INFO replication").text().contains("link_status:up");
        // A later promotion may have chosen it.
        servers[0] == address || servers.contains(&address) && follows
    })
}

fn migrate(first: usize, last: usize, gid: u64) -> Command {
    let line = format!("slots migrate --beg {first} --end {last} --gid {gid} --wait --confirm");
    about(Subject::Slots, command(line, move |it| it.has_slots(gid, first..=last)))
}

fn add_rule(keys: &'static str, tag: &str) -> Command {
    let line = format!("placement add --keys {keys} --tag {tag} --confirm");
    command(line, move |it| it.admin().try_run("placement list").out.contains(keys))
}

fn backup(product: &Product<'_>, name: &str) -> Command {
    let store = product.store(name);
    command(format!("backup create --wait --to {store}"), move |it| {
        it.admin().try_run(&format!("backup verify --from {store}")).code == Some(0)
    })
}

/// A restore and an import write the same keys. If both succeed, the later one must have begun
/// after the other's end, which the hold prevents.
fn restore(product: &Product<'_>) -> Command {
    let line = format!(
        "backup restore --from {} --filter shared:* --exact --confirm",
        product.store("old")
    );
    command(line, |it| it.has_keys("shared", "restored"))
}

/// Starts a server with the keys of a prefix. Returns its position.
fn source(product: &mut Product<'_>, prefix: &str) -> usize {
    product.add_server();
    let at = product.servers.len() - 1;
    with_keys(&mut product.servers[at].client(), ("MSET", prefix, "imported"));
    at
}

/// Adds a group, and declares a rule and a setting.
fn apply(product: &mut Product<'_>) -> Command {
    let new = [product.add_server(), product.add_server()];
    let servers = [product.group(1).0, product.group(2).0, new.to_vec()].concat();
    let servers = String::from_iter(servers.iter().map(|it| format!("{{ addr = \"{it}\" }}, ")));
    let name = product.json("status")["product"].to_string();
    let text = format!(
        "product = {name}\ngroups = 3\nreplicas = 1\nservers = [{servers}]\n\
         placement = [{{ keys = \"cart:*\", tag = \"cart\" }}]\n\
         [settings]\nmigration_timeout = \"66s\"\n"
    );
    let file = product.folder.join("declaration");
    fs::write(&file, text).expect("the folder of the seed can be written");
    command(format!("apply -f {} --confirm", file.display()), |it| {
        it.group(3).0.len() >= 2 && it.admin().try_run("placement list").out.contains("cart:*")
    })
}

/// Lets the masters refuse to delete keys, or allows it again.
fn set_unlink(product: &Product<'_>, rule: &str) {
    // The keys leave group 1. Their target needs UNLINK whenever a copy starts over.
    product.servers[0].client().run(&format!("ACL SETUSER default {rule}unlink"));
}

/// Loses the metadata group and the proxies after a move, and restores a backup from before it.
fn lose_group(product: &mut Product<'_>) -> Checked<Command> {
    let file = product.folder.join("topology").display().to_string();
    product.must(&format!("meta backup {file}"))?;
    product.must("slots migrate --beg 0 --end 9 --gid 2 --wait --confirm")?;
    wait("the proxies have saved the topology", || {
        // The end of the move's sweep is another epoch.
        let epoch = product.json("slots list")["epoch"].clone();
        items(&product.json("proxy list")["proxies"])
            .iter()
            .all(|it| it["model"]["acked_epoch"] == epoch)
    })?;
    product.cluster.proxies.iter_mut().for_each(|proxy| proxy.process_mut().kill());
    let member = &mut product.cluster.group.members[0];
    member.kill();
    fs::remove_dir_all(member.data_dir()).expect("it has data");
    member.restart();
    wait("there is a product", || product.admin().try_run("slots list").code == Some(0))?;
    let line = format!("meta restore {file} --confirm");
    Ok(about(Subject::Slots, command(line, |it| it.has_slots(2, 0..=9))))
}

/// Begins an operation, and keeps it from ending.
pub(super) fn hold(product: &mut Product<'_>, kind: Kind, wanted: Wanted) -> Checked<Begun> {
    let offline = format!("slots offline {LAST_SLOTS} --confirm --no-wait");
    let needs_offline = wanted == Wanted::Assign && kind != Kind::Recovery;
    let is_offline_first = matches!(kind, Kind::Rules | Kind::Switchover | Kind::Promotion);
    if needs_offline && is_offline_first {
        product.must(&offline)?;
    }
    let freeze = |product: &Product<'_>| product.cluster.proxies[1].process().freeze();
    match kind {
        Kind::Promotion | Kind::Failover | Kind::Switchover | Kind::Backup => freeze(product),
        Kind::Move | Kind::Rules | Kind::Plan => product.must(GENTLE)?,
        Kind::Sweep | Kind::RulesSweep => set_unlink(product, "-"),
        Kind::Sync => {
            drop(product.servers[0].client().run("CONFIG SET repl-diskless-sync-delay 3"))
        }
        Kind::Restore => {
            drop(product.servers[2].client().run("CONFIG SET min-replicas-to-write 9"))
        }
        Kind::Recovery | Kind::Import | Kind::Maintenance => {}
    }
    let earlier = match kind {
        Kind::Promotion => promote(product, ""),
        Kind::Failover => promote(product, " --force"),
        Kind::Sync => {
            let address = product.add_server();
            product.must(&format!("group add --gid 1 --addr {address}"))?;
            sync(address)
        }
        Kind::Move | Kind::Sweep => migrate(0, 399, 2),
        Kind::Rules | Kind::RulesSweep => add_rule("stock:*", "stock"),
        Kind::Plan => apply(product),
        Kind::Recovery => lose_group(product)?,
        Kind::Switchover => command("standby switchover --confirm", |_| true),
        Kind::Backup => backup(product, "earlier"),
        Kind::Import => {
            let at = source(product, "shared");
            let state = product.folder.join("import-state");
            let from = product.servers[at].address();
            let line = format!("import --from redis://{from} --state {}", state.display());
            command(line, |it| it.has_keys("shared", "imported"))
        }
        Kind::Restore => restore(product),
        // The leader would undo a failover to a server in maintenance.
        Kind::Maintenance => {
            let replica = &product.group(if wanted == Wanted::Failover { 2 } else { 1 }).0[1];
            command(format!("maintenance begin {replica}"), |_| true)
        }
    };
    let earlier = spawn(product, "earlier-command", earlier);
    // Nothing holds a failover for long, so it may be over before it is seen.
    let is_over = || kind == Kind::Failover && (earlier.is_in_effect)(product);
    product.await_kind(if kind == Kind::Plan { Kind::Move } else { kind }, is_over)?;
    match kind {
        Kind::Import => wait("the import has its keys", || product.has_keys("shared", "imported"))?,
        // Slots may go offline before the copy begins, and the rules then wait for their owner.
        Kind::Rules if wanted == Wanted::Offline => wait("the copy has begun", || {
            items(&product.json("operation list")["operations"])
                .iter()
                .all(|it| it["phase"] != "queued")
        })?,
        // These delete keys too. The sweep goes on after its pause.
        Kind::Sweep | Kind::RulesSweep if matches!(wanted, Wanted::Import | Wanted::Restore) => {
            set_unlink(product, "+");
        }
        Kind::Restore => {
            earlier.process.freeze();
            product.servers[2].client().run("CONFIG SET min-replicas-to-write 0");
        }
        _ => {}
    }
    if needs_offline && !is_offline_first {
        product.must(&offline)?;
    }
    Ok(earlier)
}

/// Lets the earlier operation end. A switchover fences the frozen proxy, or is rolled back.
pub(super) fn release(product: &mut Product<'_>, kind: Kind, earlier: &Begun) -> Checked {
    if kind == Kind::Switchover {
        wait("the switchover is over", || !earlier.process.printed().is_empty())?;
    }
    match kind {
        Kind::Promotion | Kind::Failover | Kind::Switchover | Kind::Backup => {
            product.cluster.proxies[1].process().thaw();
        }
        Kind::Move | Kind::Rules | Kind::Plan => product.must(FULL_SPEED)?,
        Kind::Sweep | Kind::RulesSweep => set_unlink(product, "+"),
        Kind::Recovery => product.cluster.proxies.iter_mut().for_each(|proxy| proxy.restart()),
        Kind::Import => earlier.process.terminate(),
        Kind::Restore => earlier.process.thaw(),
        Kind::Sync | Kind::Maintenance => {}
    }
    Ok(())
}

pub(super) fn end_maintenances(product: &Product<'_>) -> Checked {
    for maintenance in items(&product.json("status")["maintenances"]) {
        let machine = maintenance["machine"].as_str().unwrap_or_default();
        product.must(&format!("maintenance end {machine} --wait 60"))?;
    }
    Ok(())
}

/// Begins the later command. Where the table asks for an overlap with `kind`, it has one.
pub(super) fn begin(product: &mut Product<'_>, wanted: Wanted, kind: Kind) -> Begun {
    let later = match wanted {
        Wanted::Servers => {
            let address = product.add_server();
            let line = format!("group add --gid 1 --addr {address}");
            command(line, move |it| it.group(1).0.contains(&address))
        }
        Wanted::Promotion => promote(product, ""),
        Wanted::Failover => promote(product, " --force"),
        Wanted::Sync => sync(product.servers[1].address()),
        Wanted::Assign => {
            command(format!("slots assign {LAST_SLOTS} --gid 2"), |it| it.has_slots(2, 1000..=1023))
        }
        Wanted::Offline => command(format!("slots offline {LAST_SLOTS} --confirm"), |it| {
            it.has_slots(0, 1000..=1023)
        }),
        Wanted::Move if kind == Kind::Sweep => migrate(0, 99, 1),
        Wanted::Move => migrate(900, 999, 1),
        Wanted::Drain => about(
            Subject::Slots,
            command("group drain --gid 2 --wait --confirm", |it| it.group(2).1 == 0),
        ),
        Wanted::Sweep => unreachable!("no command asks for it"),
        Wanted::Rules => add_rule("key:1*", "one"),
        Wanted::Settings => command("config set migration_timeout=77s", |it| {
            it.admin().try_run("config get migration_timeout").out.contains("77s")
        }),
        Wanted::Access => command("user set shop on nopass ~shop:* +@read", |it| {
            it.admin().try_run("user list").out.contains("~shop:*")
        }),
        Wanted::Plan => {
            let new = Vec::from_iter(product.group(1).0.iter().map(|_| product.add_server()));
            let line = format!("scale --add {} --confirm", new.join(" "));
            about(
                Subject::Slots,
                command(line, move |it| {
                    (3..=4)
                        .map(|gid| it.group(gid))
                        .any(|(servers, slots)| slots > 0 && servers.contains(&new[0]))
                }),
            )
        }
        Wanted::Switchover => command("standby switchover --confirm", |_| true),
        Wanted::Backup => backup(product, "later"),
        Wanted::Import => {
            // Two imports run together, so they must not have the same keys.
            let prefix = if kind == Kind::Import { "other" } else { "shared" };
            let (at, file) = (source(product, prefix), product.folder.join("source.rdb"));
            fs::write(&file, product.servers[at].snapshot()).expect("the folder can be written");
            let line = format!("import --rdb {} --on-conflict replace", file.display());
            command(line, move |it| it.has_keys(prefix, "imported"))
        }
        Wanted::Restore => restore(product),
        Wanted::Maintenance => {
            let master = product.group(2).0[0].clone();
            command(format!("maintenance begin {master}"), move |it| it.group(2).0[0] != master)
        }
    };
    spawn(product, "later-command", later)
}
