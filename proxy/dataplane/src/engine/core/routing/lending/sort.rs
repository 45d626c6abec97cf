//! SORT whose BY, GET or STORE names keys on other servers.
//!
//! Which keys a pattern names depends on the elements. So the steps are:
//!
//! 1. The elements are read. Without weights, their own server already sorts and limits them.
//! 2. The sizes of the values that the patterns name are read, and then the values. Each server
//!    answers in one transaction.
//! 3. If a value is missing, the elements are read again. An element may have been removed together
//!    with its values, and must not be shown without them. In that case step 2 is repeated.
//! 4. Elements and values are lent to the server of STORE, or else to that of the sorted key. SORT
//!    runs there on these copies, so an element that was added meanwhile has no part in it.
//!
//! Servers do all comparing, so numbers and collation are treated as on a single server.

use super::{LENT_BYTES_MAX, Question, Requests, Step, of_transaction, too_large};
use crate::command::{By, CommandId, Pattern, Sort, ids};
use crate::engine::core::servers::requests::{EXEC, MULTI};
use crate::engine::core::{Core, Flow, NoRoute, is_reserved};
use crate::ids::SessionId;
use crate::resp::{encode, read};
use crate::slots::SlotSet;
use ahash::AHashSet;
use codis_conventions::reserved::LENT_PREFIX;
use std::collections::BTreeMap;

/// How many values may be read for a SORT: its elements times its patterns. Servers are blocked
/// while they read or store them.
const VALUES_MAX: usize = 10_000;

/// How often the values are read for elements that are removed meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// How many elements beyond LIMIT are read to see whether one was removed. New elements may only
/// have pushed it further back.
const SPARE_ELEMENTS: usize = 100;

/// What has been read for a SORT.
#[derive(Debug, Default)]
pub(super) struct Sorting {
    elements: Vec<Vec<u8>>,
    /// For one pattern after the other, the value of each element.
    values: Vec<Option<Vec<u8>>>,
    /// For each question of the present step, the indexes of the values that it is about.
    asked: Vec<Vec<usize>>,
    /// How often the elements were accepted.
    attempts: usize,
}

/// Why a SORT does not go on.
enum Stop {
    /// A server's error, for the client.
    Failed(Vec<u8>),
    /// It needs its keys on one server, for this reason.
    Refused(String),
    /// No server serves this slot now.
    Nowhere(u16, NoRoute),
}

impl From<(u16, NoRoute)> for Stop {
    fn from((slot, reason): (u16, NoRoute)) -> Self {
        Self::Nowhere(slot, reason)
    }
}

/// The hidden name of the list of elements.
fn list_name() -> Vec<u8> {
    [LENT_PREFIX, b"sort"].concat()
}

/// The hidden name of an element's value for the pattern with this index.
fn value_name(pattern: usize, element: &[u8]) -> Vec<u8> {
    [LENT_PREFIX, format!("sort:{pattern}:").as_bytes(), element].concat()
}

fn elements_max(sort: &Sort<'_>) -> usize {
    VALUES_MAX / sort.patterns().count().max(1)
}

/// Puts requests into a transaction. It counts as `command`, which tells how long the server can be
/// silent and whether the reply waits for replicas.
fn transaction(requests: Requests, command: CommandId) -> Requests {
    [vec![(ids::MULTI, MULTI.to_vec())], requests, vec![(command, EXEC.to_vec())]].concat()
}

/// The offset and the number of the elements to read: one more than allowed if there are too many.
fn window(sort: &Sort<'_>) -> (i64, usize) {
    let (offset, count) = if matches!(sort.by, By::Weights(_)) { (0, -1) } else { sort.limit };
    (offset, usize::try_from(count).unwrap_or(usize::MAX).min(elements_max(sort) + 1))
}

/// The requests that read the elements, and `spare` more.
fn read_elements(sort: &Sort<'_>, spare: usize) -> Requests {
    let has_weights = matches!(sort.by, By::Weights(_));
    let (offset, count) = window(sort);
    let count = if count > elements_max(sort) { count } else { count + spare };
    let (offset, count, list) = (offset.to_string(), count.to_string(), list_name());
    let mut words = vec![sort.name, sort.key, b"LIMIT", offset.as_bytes(), count.as_bytes()];
    if sort.by != By::Elements {
        words.extend([&b"BY"[..], b"nosort"]);
    }
    if !has_weights {
        words.extend(&sort.order);
    }
    if has_weights || sort.store.is_none() {
        return vec![(ids::SORT_RO, encode::request(&words))];
    }
    // With STORE, Redis compares without a locale, and sorts a set even if BY says otherwise.
    words.extend([&b"STORE"[..], &list]);
    let requests = vec![
        (ids::SORT, encode::request(&words)),
        (ids::LRANGE, encode::request(&[b"LRANGE", &list, b"0", b"-1"])),
        (ids::DEL, encode::request(&[b"DEL", &list])),
    ];
    transaction(requests, ids::SORT_RO)
}

/// The elements in the reply to [`read_elements`].
fn elements_of(sort: &Sort<'_>, reply: Vec<u8>) -> Result<Vec<Vec<u8>>, Stop> {
    let is_transaction = sort.store.is_some() && !matches!(sort.by, By::Weights(_));
    let reply = if is_transaction { of_transaction(&reply) } else { reply };
    let elements = read::elements(&reply);
    let elements = elements.map(|all| all.filter_map(read::text).map(<[u8]>::to_vec).collect());
    elements.ok_or(Stop::Failed(reply))
}

/// The request for a value, or for its size.
fn read_value(step: Step, key: &[u8], field: Option<&[u8]>) -> (CommandId, Vec<u8>) {
    match (step, field) {
        (Step::Sizes, None) => (ids::STRLEN, encode::request(&[b"STRLEN", key])),
        (Step::Sizes, Some(field)) => (ids::HSTRLEN, encode::request(&[b"HSTRLEN", key, field])),
        (_, None) => (ids::GET, encode::request(&[b"GET", key])),
        (_, Some(field)) => (ids::HGET, encode::request(&[b"HGET", key, field])),
    }
}

impl Sorting {
    /// Bytes that it holds.
    pub(super) fn held(&self) -> usize {
        self.elements.iter().chain(self.values.iter().flatten()).map(Vec::len).sum()
    }

    /// Takes these elements as the ones to sort.
    fn accept(&mut self, sort: &Sort<'_>, elements: Vec<Vec<u8>>) -> Result<(), Stop> {
        if self.attempts == ATTEMPTS_MAX {
            return Err(Stop::Refused(
                "the sorted key changes faster than they can be read".into(),
            ));
        }
        if elements.len() > elements_max(sort) {
            return Err(Stop::Refused(format!("SORT would read more than {VALUES_MAX} values")));
        }
        self.attempts += 1;
        self.elements = elements;
        self.check_size(sort, 0)?;
        self.values = vec![None; self.elements.len() * sort.patterns().count()];
        Ok(())
    }

    /// Checks that the elements, the names of their values and this many more bytes can be lent.
    fn check_size(&self, sort: &Sort<'_>, of_values: u64) -> Result<(), Stop> {
        let of_elements: usize = self.elements.iter().map(Vec::len).sum();
        let of_names = sort.patterns().map(|Pattern { keys, field, .. }| {
            of_elements + self.elements.len() * (keys.len() + field.map_or(0, <[u8]>::len))
        });
        let bytes = (of_elements + of_names.sum::<usize>()) as u64 + of_values;
        if bytes > LENT_BYTES_MAX { Err(Stop::Refused(too_large(bytes))) } else { Ok(()) }
    }

    /// The reply for each value that was asked about, with the value's index. A key of another type
    /// counts as missing, as in Redis.
    fn answers<'a>(&self, replies: &'a [Vec<u8>]) -> Result<Vec<(usize, &'a [u8])>, Stop> {
        let mut answers = Vec::with_capacity(self.values.len());
        for (asked, reply) in self.asked.iter().zip(replies) {
            let all = read::elements(reply).ok_or_else(|| Stop::Failed(of_transaction(reply)))?;
            answers.extend(asked.iter().copied().zip(all));
        }
        answers.retain(|(_, answer)| !answer.starts_with(b"-WRONGTYPE"));
        match answers.iter().find(|(_, answer)| answer.starts_with(b"-")) {
            Some((_, error)) => Err(Stop::Failed(error.to_vec())),
            None => Ok(answers),
        }
    }

    /// Each value with the index of its pattern, and its element.
    fn each_value(&self) -> impl Iterator<Item = (usize, &[u8], Option<&[u8]>)> {
        self.values.iter().enumerate().map(|(index, value)| {
            let count = self.elements.len();
            (index / count, &self.elements[index % count][..], value.as_deref())
        })
    }

    /// Takes the replies of a step, and returns the next step.
    fn after(&mut self, sort: &Sort<'_>, step: Step, replies: Vec<Vec<u8>>) -> Result<Step, Stop> {
        match step {
            Step::Sizes => {
                let answers = self.answers(&replies)?;
                let sizes = answers.iter().filter_map(|(_, answer)| read::integer(answer));
                self.check_size(sort, sizes.map(i64::unsigned_abs).sum())?;
                Ok(Step::Values)
            }
            Step::Values => {
                for (index, answer) in self.answers(&replies)? {
                    self.values[index] = read::text(answer).map(<[u8]>::to_vec);
                }
                Ok(if self.values.contains(&None) { Step::Elements } else { Step::Runs })
            }
            Step::Elements => {
                let bytes = replies.iter().map(Vec::len).sum::<usize>() as u64;
                if bytes > LENT_BYTES_MAX {
                    return Err(Stop::Refused(too_large(bytes)));
                }
                let mut elements = elements_of(sort, replies.concat())?;
                let present: AHashSet<&[u8]> = elements.iter().map(Vec::as_slice).collect();
                let holds = |(_, element, value): (usize, &[u8], Option<&[u8]>)| {
                    value.is_some() || present.contains(element)
                };
                if self.attempts > 0 && self.each_value().all(holds) {
                    return Ok(Step::Runs);
                }
                elements.truncate(window(sort).1);
                self.accept(sort, elements)?;
                Ok(if self.values.is_empty() { Step::Runs } else { Step::Sizes })
            }
            Step::Tries | Step::Runs => Ok(Step::Runs),
        }
    }

    /// The SORT of the copies, between the requests that store and remove them.
    fn run(&self, sort: &Sort<'_>) -> Requests {
        let list = list_name();
        let mut requests = Vec::new();
        if !self.elements.is_empty() {
            let mut words = vec![&b"RPUSH"[..], &list];
            words.extend(self.elements.iter().map(Vec::as_slice));
            requests.push((ids::RPUSH, encode::request(&words)));
        }
        let found = self.each_value().filter_map(|(pattern, element, value)| {
            value.map(|value| (value_name(pattern, element), value))
        });
        let found: Vec<(Vec<u8>, &[u8])> = found.collect();
        if !found.is_empty() {
            let mut words = vec![&b"MSET"[..]];
            words.extend(found.iter().flat_map(|(name, value)| [name.as_slice(), *value]));
            requests.push((ids::MSET, encode::request(&words)));
        }
        requests.push((ids::SORT, sort_copies(sort)));
        let mut removal = vec![&b"DEL"[..], &list];
        removal.extend(found.iter().map(|(name, _)| name.as_slice()));
        requests.push((ids::DEL, encode::request(&removal)));
        transaction(requests, if sort.store.is_some() { ids::SORT } else { ids::SORT_RO })
    }
}

/// The request with hidden names in place of its key and its patterns.
fn sort_copies(sort: &Sort<'_>) -> Vec<u8> {
    let hidden = |pattern: usize| value_name(pattern, b"*");
    let names: Vec<Vec<u8>> = (0..sort.patterns().count()).map(hidden).collect();
    let mut names = names.iter().map(Vec::as_slice);
    let (list, offset, count) = (list_name(), sort.limit.0.to_string(), sort.limit.1.to_string());
    let mut words = vec![sort.name, &list, b"BY"];
    match sort.by {
        By::Weights(_) => {
            words.extend(names.next());
            words.extend([b"LIMIT", offset.as_bytes(), count.as_bytes()]);
            words.extend(&sort.order);
        }
        // The elements were sorted and limited when they were read.
        By::Elements | By::Nothing => words.push(b"nosort"),
    }
    for get in &sort.gets {
        words.extend([b"GET", Pattern::parse(get).and_then(|_| names.next()).unwrap_or(get)]);
    }
    if let Some(store) = sort.store {
        words.extend([b"STORE", store]);
    }
    encode::request(&words)
}

impl Core {
    /// Takes the next step of a SORT with keys on several servers. `other` is a key or a pattern
    /// that is not with the sorted key.
    pub(crate) fn sort_apart(
        &mut self,
        session: SessionId,
        id: CommandId,
        sort: &Sort<'_>,
        other: &[u8],
    ) -> Flow {
        if let Some(flow) = self.wait_until_quiet(session) {
            return flow;
        }
        let epoch = self.routes.topology.epoch;
        let mut sorting = Sorting::default();
        let step = match self.loans.get_mut(&session).filter(|loan| loan.epoch == epoch) {
            Some(loan) => {
                sorting = std::mem::take(&mut loan.sorting);
                sorting.after(sort, loan.step, loan.replies.take())
            }
            None => Ok(Step::Elements),
        };
        let next =
            step.and_then(|step| Ok((step, self.ask_for_sort(session, sort, &mut sorting, step)?)));
        let stop = match next {
            Ok((step, questions)) => {
                let flow = self.ask_for_loan(session, id, step, questions);
                if let Some(loan) = self.loans.get_mut(&session) {
                    loan.sorting = sorting;
                }
                return flow;
            }
            Err(stop) => stop,
        };
        self.end_loan(session);
        match stop {
            Stop::Failed(error) => {
                self.count_local(id);
                self.reply(session, &error);
                Flow::Next
            }
            Stop::Refused(why) => {
                let known_as = (id, self.sessions[session].database);
                self.refuse_keys(session, id, known_as, [Some(sort.key), Some(other)], Some(&why))
            }
            Stop::Nowhere(slot, reason) => self.no_route(session, id, slot, reason),
        }
    }

    /// The questions of a step.
    fn ask_for_sort(
        &mut self,
        session: SessionId,
        sort: &Sort<'_>,
        sorting: &mut Sorting,
        step: Step,
    ) -> Result<Vec<Question>, Stop> {
        let database = self.sessions[session].database;
        let at = |key: &[u8], requests: Requests| {
            let slot = self.routes.slot(database, key);
            self.routes.master_of(slot).map(|server| Question { server, slot, requests })
        };
        let mut slots = SlotSet::of(self.routes.slot(database, sort.key));
        let questions = match step {
            Step::Elements => {
                let spare = if sorting.attempts == 0 { 0 } else { SPARE_ELEMENTS };
                vec![at(sort.key, read_elements(sort, spare))?]
            }
            Step::Tries | Step::Runs => {
                vec![at(sort.store.unwrap_or(sort.key), sorting.run(sort))?]
            }
            Step::Sizes | Step::Values => {
                let patterns: Vec<Pattern<'_>> = sort.patterns().collect();
                let mut by_server: BTreeMap<u16, (Question, Vec<usize>)> = BTreeMap::new();
                for (index, (pattern, element, _)) in sorting.each_value().enumerate() {
                    let key = patterns[pattern].key(element);
                    let question = at(&key, Vec::new())?;
                    slots.insert(question.slot);
                    let (question, asked) =
                        by_server.entry(question.server).or_insert((question, Vec::new()));
                    if !is_reserved(&key) {
                        question.requests.push(read_value(step, &key, patterns[pattern].field));
                        asked.push(index);
                    }
                }
                let (mut questions, asked): (Vec<Question>, _) = by_server.into_values().unzip();
                sorting.asked = asked;
                for Question { requests, .. } in &mut questions {
                    *requests = transaction(std::mem::take(requests), ids::SORT_RO);
                }
                questions
            }
        };
        questions.iter().for_each(|question| slots.insert(question.slot));
        // Invalidations can come from any of these servers.
        self.reads_slots(session, &slots);
        Ok(questions)
    }
}
