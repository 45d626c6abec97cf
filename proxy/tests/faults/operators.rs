//! Operators who change settings, slots and groups in parallel, and record the replies.

use crate::calls::Caller;
use crate::journal::Journal;
use crate::promoter;
use crate::registers::{Clock, Register};
use codis_proto::admin::v1::{
    AssignSlotsRequest, Call, ChangeRequest, Changed, GetSettingsRequest, ListGroupsRequest,
    ListSlotsRequest, SetSettingsRequest,
};
use codis_proto::meta::v1::command::Change;
use codis_proto::meta::v1::{GroupCreate, GroupRemove, SlotRange, SlotsOffline};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tonic::Status;

/// Settings that accept any whole number up to a million, and that do not affect this test.
const SETTINGS: [&str; 2] = ["migration_async_maxbulks", "migration_async_numkeys"];

/// Ranges of slots. Each belongs to one operator; no other operator changes them, and no client
/// uses them.
pub const RANGES: [RangeInclusive<u32>; 3] = [900..=915, 916..=916, 917..=1023];

/// The groups with servers. Slots can be assigned to them.
const TARGETS: [u32; 2] = [1, 2];

/// The number of operators for settings and for groups. Each range of slots has one operator too.
const SETTERS: usize = 3;
const GROUPERS: u32 = 2;

/// How many groups belong to one operator.
const GROUPS_EACH: u32 = 20;

/// State shared by all operators of a round.
pub struct Books {
    pub journal: Arc<Journal>,
    clock: Clock,
    settings: [Register; SETTINGS.len()],
    /// The group that has the slots of each range; 0 for none.
    slots: [Register; RANGES.len()],
    /// Generates values that no other write uses.
    values: AtomicU64,
    stop: AtomicBool,
}

/// The operators' knowledge at the end of a round.
pub struct Truth {
    /// How many promotions were completed.
    pub promotions: u32,
    /// The group that has the slots of each range; 0 for none.
    pub slots: Vec<u32>,
}

impl Books {
    pub fn new(journal: Arc<Journal>) -> Arc<Self> {
        Arc::new(Self {
            journal,
            clock: Clock::default(),
            settings: Default::default(),
            slots: Default::default(),
            values: AtomicU64::new(1),
            stop: AtomicBool::new(false),
        })
    }

    /// Tells the operators to finish their changes, read everything once more, and end.
    pub fn stop(&self) {
        self.stop.store(true, SeqCst);
    }

    /// Checks the histories of settings and slots. Returns the number of operations.
    ///
    /// # Panics
    /// A history is not linearizable.
    pub fn check(&self) -> usize {
        let settings = SETTINGS.iter().map(|name| (*name).to_owned()).zip(&self.settings);
        let slots = RANGES.iter().map(|range| format!("slots {range:?}")).zip(&self.slots);
        let mut operations = 0;
        for (name, register) in settings.chain(slots) {
            assert!(
                register.is_linearizable(),
                "{name}: the history is not linearizable: {register:?}"
            );
            operations += register.len();
        }
        operations
    }

    /// Whether the operators should end.
    pub fn stopped(&self) -> bool {
        self.stop.load(SeqCst)
    }
}

/// Runs all operators until [`Books::stop`]. `promotes` says whether masters are changed too.
pub async fn run(
    books: Arc<Books>,
    addresses: Vec<String>,
    mut rng: fastrand::Rng,
    promotes: bool,
) -> Truth {
    let mut caller = || Caller::new(&addresses, &mut rng);
    let mut first = caller();
    prepare(&mut first, &books).await;
    let mut others = Vec::new();
    for _ in 0..SETTERS {
        others.push(tokio::spawn(set_settings(Arc::clone(&books), caller())));
    }
    for number in 0..GROUPERS {
        let own = 100 * (number + 1)..100 * (number + 1) + GROUPS_EACH;
        others.push(tokio::spawn(create_and_remove_groups(Arc::clone(&books), caller(), own)));
    }
    let owners: Vec<_> = (0..RANGES.len())
        .map(|range| tokio::spawn(assign_slots(Arc::clone(&books), caller(), range)))
        .collect();
    let promoter = promotes.then(|| tokio::spawn(promoter::promote(Arc::clone(&books), caller())));
    let mut slots = Vec::new();
    for owner in owners {
        slots.push(owner.await.expect("an operator that fails ends the test"));
    }
    for other in others {
        other.await.expect("an operator that fails ends the test");
    }
    read_settings(&mut first, &books).await;
    read_slots(&mut first, &books).await;
    let promotions = match promoter {
        Some(promoter) => promoter.await.expect("an operator that fails ends the test"),
        None => 0,
    };
    Truth { promotions, slots }
}

/// Sets every register to a known value at the start of a round.
async fn prepare(caller: &mut Caller, books: &Books) {
    for setting in 0..SETTINGS.len() {
        write_setting(caller, books, setting).await;
    }
    let slots =
        caller.call("ListSlots", |mut m| async move { m.list_slots(ListSlotsRequest {}).await });
    let slots = slots.await.expect("slots can be listed").slots;
    for range in RANGES {
        let first = usize::try_from(*range.start()).expect("there are 1024 slots");
        if slots[first].group != 0 {
            let name = caller.name();
            change_slots(caller, books, name, range, 0)
                .await
                .expect("its slots can be taken offline");
        }
    }
}

async fn pause(caller: &mut Caller) {
    let ms = caller.rng().u64(5..25) * codis_testbed::sized(20, 1);
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

async fn set_settings(books: Arc<Books>, mut caller: Caller) {
    while !books.stopped() {
        match caller.rng().usize(..2 * SETTINGS.len()) {
            setting if setting < SETTINGS.len() => {
                write_setting(&mut caller, &books, setting).await;
            }
            _ => read_settings(&mut caller, &books).await,
        }
        pause(&mut caller).await;
    }
    read_settings(&mut caller, &books).await;
}

async fn write_setting(caller: &mut Caller, books: &Books, setting: usize) {
    let value = books.values.fetch_add(1, SeqCst);
    let values = BTreeMap::from([(SETTINGS[setting].to_owned(), value.to_string())]);
    let name = caller.name();
    let request = SetSettingsRequest { call: Some(name.clone()), values };
    let called = books.clock.now();
    let changed = caller.call("SetSettings", |mut member| {
        let request = request.clone();
        async move { member.set_settings(request).await }
    });
    let changed = changed.await.expect("a setting that is in its range can be set");
    books.settings[setting].wrote(value, called, books.clock.now());
    note(books, name, &changed);
}

/// Reads all settings with one request. It counts as a read of each.
async fn read_settings(caller: &mut Caller, books: &Books) {
    let called = books.clock.now();
    let read = caller
        .call("GetSettings", |mut m| async move { m.get_settings(GetSettingsRequest {}).await });
    let settings = read.await.expect("settings can be read").settings;
    let answered = books.clock.now();
    for (name, register) in SETTINGS.iter().zip(&books.settings) {
        let setting = settings.iter().find(|setting| setting.name == *name);
        let value = &setting.unwrap_or_else(|| panic!("{name} is not among the settings")).value;
        let value = value.parse().unwrap_or_else(|_| panic!("{name} is {value:?}"));
        register.read(value, called, answered);
    }
}

/// Assigns the range to different groups and takes it offline again, repeatedly. Returns its last
/// group.
async fn assign_slots(books: Arc<Books>, mut caller: Caller, range: usize) -> u32 {
    let mut owner = 0;
    while !books.stopped() {
        if caller.rng().bool() {
            let target = TARGETS[caller.rng().usize(..TARGETS.len())];
            let next = if owner == 0 { target } else { 0 };
            let called = books.clock.now();
            let name = caller.name();
            match change_slots(&mut caller, &books, name, RANGES[range].clone(), next).await {
                Ok(()) => {
                    books.slots[range].wrote(next.into(), called, books.clock.now());
                    owner = next;
                }
                // The change was refused.
                Err(status) if is_locked(&status) => {}
                Err(status) => panic!("slots {:?} to {next}: {status}", RANGES[range]),
            }
        } else {
            read_slots(&mut caller, &books).await;
        }
        pause(&mut caller).await;
    }
    owner
}

/// Whether a change of slots was refused because the master of their group is being changed.
fn is_locked(status: &Status) -> bool {
    let rule = status.metadata().get("codis-refusal");
    rule.is_some_and(|rule| ["PROMOTION_UNDER_WAY", "SLOT_BUSY"].iter().any(|name| rule == name))
}

async fn change_slots(
    caller: &mut Caller,
    books: &Books,
    name: Call,
    range: RangeInclusive<u32>,
    gid: u32,
) -> Result<(), Status> {
    let (beg, end) = range.into_inner();
    let call = Some(name.clone());
    let changed = caller.call("a change of slots", |mut member| {
        let call = call.clone();
        async move {
            match gid {
                0 => {
                    let slots = Some(SlotRange { first: beg, last: end });
                    let change = Change::SlotsOffline(SlotsOffline { slots });
                    member.change(ChangeRequest::new(call, change)).await
                }
                gid => member.assign_slots(AssignSlotsRequest { call, beg, end, gid }).await,
            }
        }
    });
    note(books, name, &changed.await?);
    Ok(())
}

/// Reads all slots with one request. The slots of a range always change together.
async fn read_slots(caller: &mut Caller, books: &Books) {
    let called = books.clock.now();
    let read =
        caller.call("ListSlots", |mut m| async move { m.list_slots(ListSlotsRequest {}).await });
    let slots = read.await.expect("slots can be listed").slots;
    let answered = books.clock.now();
    for (range, register) in RANGES.into_iter().zip(&books.slots) {
        let owners = range.clone().map(|slot| slots[slot as usize].group);
        let owners: BTreeSet<u32> = owners.collect();
        assert_eq!(owners.len(), 1, "slots {range:?} changed in part: {owners:?}");
        let owner = owners.first().expect("there is one");
        register.read((*owner).into(), called, answered);
    }
}

/// Creates and removes groups. A change that is executed twice would be refused the second time. An
/// acknowledged change that is lost would be missing.
async fn create_and_remove_groups(
    books: Arc<Books>,
    mut caller: Caller,
    own: std::ops::Range<u32>,
) {
    let mut there = groups(&mut caller, &own).await;
    while !books.stopped() {
        let gid = caller.rng().u32(own.clone());
        let name = caller.name();
        let call = Some(name.clone());
        let removes = there.contains(&gid);
        let changed = caller.call("a change of groups", |mut member| {
            let call = call.clone();
            async move {
                let change = match removes {
                    true => Change::GroupRemove(GroupRemove { group: gid }),
                    false => Change::GroupCreate(GroupCreate { group: gid }),
                };
                member.change(ChangeRequest::new(call, change)).await
            }
        });
        let changed = changed.await.unwrap_or_else(|status| {
            panic!(
                "group {gid}, removes: {removes}: refused, so it ran twice or an earlier one \
                    was lost: {status}"
            )
        });
        note(&books, name, &changed);
        if !there.remove(&gid) {
            there.insert(gid);
        }
        if caller.rng().u8(..4) == 0 {
            assert_eq!(
                groups(&mut caller, &own).await,
                there,
                "left is there, right was acknowledged"
            );
        }
        pause(&mut caller).await;
    }
    assert_eq!(groups(&mut caller, &own).await, there, "left is there, right was acknowledged");
}

async fn groups(caller: &mut Caller, own: &std::ops::Range<u32>) -> BTreeSet<u32> {
    let read =
        caller.call("ListGroups", |mut m| async move { m.list_groups(ListGroupsRequest {}).await });
    let all = read.await.expect("groups can be listed").groups;
    all.iter().map(|group| group.gid).filter(|gid| own.contains(gid)).collect()
}

fn note(books: &Books, name: Call, changed: &Changed) {
    books.journal.acknowledged(name.id.expect("every change has a name"), changed);
}
