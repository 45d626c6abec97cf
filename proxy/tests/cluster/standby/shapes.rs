//! Plans and spares work at a standby as they do at its primary.

use super::{Bank, Sites, catch_up, client, contents, snapshots};
use crate::bed::{Bed, info};
use codis_testbed::{Redis, eventually};

fn addresses(servers: &[Redis]) -> String {
    Vec::from_iter(servers.iter().map(Redis::address)).join(",")
}

fn servers_in(bed: &Bed, group: u32) -> Vec<String> {
    let group = bed.state().groups.remove(&group).unwrap_or_default();
    group.servers.into_iter().map(|server| server.address).collect()
}

fn with_keys() -> Sites {
    let sites = Sites::following([1, 1]);
    let mut writer = client(&sites.west);
    (0..300).for_each(|n| drop(writer.run(&format!("SET key:{n} {n}"))));
    sites
}

#[test]
#[ignore = "runs in make test-full"]
fn both_sites_grow_and_shrink_in_either_role() {
    let sites = with_keys();
    let Sites { west, east, .. } = &sites;
    for (primary, standby) in [(west, east), (east, west)] {
        let [own, others] = [(); 2].map(|()| [Redis::start(), Redis::start()]);
        let grow = format!("scale --add {}", addresses(&own));
        assert!(primary.admin.try_run(&grow).out.contains("the standby needs servers"));
        standby.admin.run(&format!("scale --add {} --confirm", addresses(&others)));
        catch_up(standby);
        let plan = primary.admin.run(&format!("{grow} --confirm"));
        assert!(plan.contains("the standby receives") && !plan.contains("needs servers"), "{plan}");
        catch_up(standby);
        assert_eq!(contents(standby), contents(primary));
        assert!(others.iter().all(|it| it.client().run("DBSIZE").integer() > 20));

        let shrink = "scale --groups 2 --confirm";
        assert!(standby.admin.refused(shrink).contains("from its primary"));
        primary.admin.run(shrink);
        catch_up(standby);
        standby.admin.run(shrink);
        assert!(others.iter().all(|it| info(it, "role") == "master"));
        standby.admin.run("standby switchover --confirm");
        catch_up(primary);
        assert_eq!(contents(standby), contents(primary));
    }
}

#[test]
#[ignore = "runs in make test-full"]
fn a_spare_replaces_a_dead_server_of_a_standby_without_the_primarys_help() {
    let mut sites = with_keys();
    let (Sites { west, east, .. }, spare) = (&mut sites, Redis::start());
    catch_up(east);
    let before = snapshots(west.servers.iter().flatten());
    east.admin.run("config set replace_after=1s --confirm");
    east.admin.run(&format!("spare add --addr {}", spare.address()));
    east.servers[0][0].kill();
    let wanted = [east.servers[0][1].address(), spare.address()];
    eventually("the spare has taken its place", || servers_in(east, 1) == wanted);
    east.servers[0][1].kill();
    catch_up(east);
    assert_eq!(contents(east), contents(west));
    assert_eq!(snapshots(west.servers.iter().flatten()), before);
}

#[test]
#[ignore = "runs in make test-full"]
fn apply_replaces_all_servers_of_a_standbys_group_while_the_primary_writes() {
    let sites = with_keys();
    let (Sites { west, east, .. }, new) = (&sites, [Redis::start(), Redis::start()]);
    let (folder, bank) = (tempfile::tempdir().expect("a folder can be made"), Bank::open(west));
    let (file, mut text) = (folder.path().join("codis.toml"), east.admin.run("export"));
    for (old, new) in east.servers[0].iter().zip(&new) {
        text = text.replace(&old.address(), &new.address());
    }
    std::fs::write(&file, text).expect("it can be written");
    east.admin.run(&format!("apply -f {} --confirm", file.display()));
    assert!(servers_in(east, 1).iter().all(|address| addresses(&new).contains(address)));
    let (times, error) = bank.close();
    assert_eq!(error, None);
    east.admin.run("standby switchover --confirm");
    assert_eq!(Bank::transfers_at(east), times.len());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_with_the_marks_of_another_product_is_fed_and_can_be_promoted() {
    let mut sites = with_keys();
    let (Sites { west, east, .. }, used) = (&mut sites, Redis::start());
    let other = crate::bed::patient(
        vec![codis_testbed::MemberOptions::alone(&crate::bed::meta())],
        &crate::bed::meta().with_file_name("codis-admin"),
        "",
    );
    // Each of these changes raises its epoch.
    for n in 0..east.state().epoch + 20 {
        other.admin.run(&format!("user set reader{n} off"));
    }
    other.add_group(1, &[used.address()], 0..=1023);
    drop(other);
    east.admin.run(&format!("group add --gid 1 --addr {}", used.address()));
    eventually("it is fed", || used.client().run("DBSIZE").integer() > 50);
    east.servers[0].iter_mut().for_each(Redis::kill);
    catch_up(east);
    east.admin.run("standby promote --force --confirm");
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_group_that_the_primary_has_removed_loses_its_old_keys_after_a_switchover() {
    let sites = with_keys();
    let Sites { west, east, .. } = &sites;
    catch_up(east);
    sites.cut(true);
    west.admin.run("scale --groups 1 --confirm");
    client(west).run("FLUSHALL");
    sites.cut(false);
    catch_up(east);
    east.admin.run("standby switchover --confirm");
    east.admin.run("slots rebalance --confirm --wait");
    eventually("no key is left", || client(east).run("DBSIZE").integer() == 0);
    assert!(east.servers[1].iter().all(|it| it.client().run("KEYS key:*").items().is_empty()));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_without_its_primary_keeps_the_last_copy_of_a_group() {
    let sites = with_keys();
    let (east, empty) = (&sites.east, Redis::start());
    catch_up(east);
    sites.cut(true);
    eventually("it is cut off", || super::status(east)["connected"] != true);
    let [first, second] = east.servers[0].each_ref().map(Redis::address);
    east.admin.run(&format!("group del --gid 1 --addr {second} --confirm"));
    assert!(
        !east.admin.run(&format!("group add --gid 1 --addr {}", empty.address())).contains("sync")
    );
    let remove = format!("group del --gid 1 --addr {first} --confirm");
    eventually("it may leave", || east.admin.try_run(&remove).code == Some(0));
    assert!(empty.client().run("DBSIZE").integer() > 50);
    east.admin.run(&format!("group release --addr {first} --confirm"));
    assert_eq!(info(&east.servers[0][0], "role"), "master");
}
