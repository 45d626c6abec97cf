//! Placement rules, and slots on servers that already have keys.

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_proto::meta::v1::command::Change;
use codis_reconcile::KeySample;
use tonic::{Code, Status};

use crate::member::Member;

/// A new product with a rule, and two groups with masters a:1 and b:1.
async fn product() -> Member {
    let member = Member::alone().await;
    let rule =
        pb::PlacementRule { database: None, keys: "my:*".into(), tag: "my".into(), whole: false };
    let edit = pb::PlacementEdit { add: vec![rule], ..Default::default() };
    member.make(Change::PlacementEdit(edit)).await;
    for (gid, master) in [(1, "a:1"), (2, "b:1")] {
        member.make_group(gid, &[master]).await;
    }
    member
}

async fn assign(member: &Member, beg: u32, end: u32, gid: u32) -> Result<Vec<String>, Status> {
    let request = api::AssignSlotsRequest { beg, end, gid, ..Default::default() };
    Ok(member.admin().assign_slots(request).await?.into_inner().notes)
}

async fn rules(member: &Member) -> usize {
    let placement = member.admin().get_placement(api::GetPlacementRequest {}).await;
    placement.expect("it is told").into_inner().rules.len()
}

/// Gives a server keys with these names.
fn has(member: &Member, address: &str, keys: &[&str]) {
    let keys: Vec<Vec<u8>> = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
    let sample = KeySample { database: 0, total: keys.len() as u64, keys };
    member.servers.samples.lock().insert(address.to_owned(), vec![sample]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_product_keeps_its_rules_where_servers_are_empty() {
    let member = product().await;
    has(&member, "a:1", &[]);
    assert_eq!(assign(&member, 0, 511, 1).await.expect("assigned"), [""; 0]);
    assert_eq!(rules(&member).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_already_have_keys_are_accepted_without_rules() {
    let member = product().await;
    has(&member, "b:1", &["any"]);
    let notes = assign(&member, 0, 511, 1).await.expect("assigned");
    assert!(notes[0].contains("built-in placement rules were removed"));
    assert_eq!(rules(&member).await, 0);
    assert_eq!(assign(&member, 512, 1023, 2).await.expect("assigned"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_do_not_go_to_a_server_whose_keys_belong_elsewhere_by_the_rules() {
    let member = product().await;
    let placed = u32::from(codis_conventions::slots::slot(b"my"));
    assign(&member, placed, placed, 1).await.expect("assigned");
    let own = u32::from(codis_conventions::slots::slot(b"my:a"));
    has(&member, "b:1", &["my:a"]);
    let status = assign(&member, own, own, 2).await.expect_err("the key would not be found");
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains("1 keys") && status.message().contains("import"), "{status}");
}

/// The name of a key in this slot.
fn key_in(slot: u32) -> String {
    let mut names = (0..).map(|number| format!("dramatiq:{number}"));
    let is_in = |name: &String| u32::from(codis_conventions::slots::slot(name.as_bytes())) == slot;
    names.find(is_in).expect("there are enough names")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_of_moves_names_misplaced_keys_but_not_leftovers() {
    let member = product().await;
    assign(&member, 0, 9, 1).await.expect("assigned");
    assign(&member, 10, 19, 2).await.expect("assigned");
    let migrate =
        |slot, gid| api::MigrateSlotsRequest { beg: slot, end: slot, gid, ..Default::default() };
    // A cancelled move leaves copies of slot 10 on group 1.
    member.admin().migrate_slots(migrate(10, 1)).await.expect("queued");
    let (slots, step) = (vec![10], pb::SlotStep::Copy.into());
    let copy = pb::SlotActionAdvance { slots, step, ..Default::default() };
    member.make(Change::SlotActionAdvance(copy)).await;
    let slots = Some(pb::SlotRange { first: 10, last: 10 });
    let cancel = Change::SlotActionCancel(pb::SlotActionCancel { slots });
    member.admin().change(api::ChangeRequest::new(None, cancel)).await.expect("cancelled");

    let notes = async |slot, gid| {
        let checked = member.admin().check_moves(migrate(slot, gid)).await;
        checked.expect("checked").into_inner().notes
    };
    assert_eq!(notes(0, 2).await, [""; 0], "a:1 does not answer");
    let (own, left, outside) = (key_in(0), key_in(10), key_in(11));
    has(&member, "a:1", &[&own, &left]);
    assert_eq!(notes(0, 2).await, [""; 0]);
    has(&member, "a:1", &[&own, &outside, &left]);
    let found = notes(0, 2).await;
    assert!(found[0].starts_with("a:1 has keys") && found[0].contains(&outside), "{found:?}");
    assert!(found[0].ends_with("placement add --program dramatiq"), "{found:?}");
    assert_eq!(notes(11, 1).await, [""; 0], "group 1 gives no slots away");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_keys_of_another_group_gets_no_slots() {
    let member = product().await;
    let own = u32::from(codis_conventions::slots::slot(b"x"));
    assign(&member, own, own, 1).await.expect("assigned");
    has(&member, "b:1", &["x"]);
    let free = (own + 1) % 1024;
    let status = assign(&member, free, free, 2).await.expect_err("the key would not be found");
    assert!(status.message().contains("import --from b:1"), "{status}");
}
