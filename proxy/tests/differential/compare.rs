//! Compares two replies as strictly as possible.

use codis_testbed::Value;

/// How the replies to a command are compared. Errors must always be equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Byte for byte.
    Exact,
    /// Elements in any order, including those after a cursor.
    Unordered,
    /// Pairs of elements in any order, in the same way.
    Pairs,
    /// Only types and lengths, for random results.
    Shape,
    /// Numbers may differ slightly, because they depend on the time.
    Near,
    /// Only the type and the keys of a map, for data that is specific to a server or a connection.
    Type,
    /// All elements of an iteration with a cursor, in any order.
    Walk,
}

/// Smaller numbers are seconds or counts, larger ones milliseconds.
const MILLISECONDS_FROM: i64 = 1_000_000;

/// The allowed difference between times or idle times in milliseconds. The machine may be busy.
const MILLISECONDS_APART: u64 = 20_000;

/// The allowed difference between times in seconds.
const SECONDS_APART: u64 = 20;

impl Comparison {
    /// Selects the comparison by the mark before a template.
    pub fn of(mark: char) -> Option<Self> {
        Some(match mark {
            '?' => Self::Unordered,
            '%' => Self::Pairs,
            '~' => Self::Shape,
            '#' => Self::Near,
            '=' => Self::Type,
            '@' => Self::Walk,
            _ => return None,
        })
    }

    /// Whether the replies match.
    pub fn holds(self, ours: &Value, theirs: &Value) -> bool {
        if ours == theirs {
            return true;
        }
        if is_error(ours) || is_error(theirs) {
            return false;
        }
        match self {
            // Maps and sets have no defined order. It differs between the hash tables of servers.
            Self::Exact => match (ours, theirs) {
                (Value::Map(_), Value::Map(_)) | (Value::Set(_), Value::Set(_)) => {
                    unordered(ours, 1) == unordered(theirs, 1)
                }
                _ => false,
            },
            Self::Unordered | Self::Walk => unordered(ours, 1) == unordered(theirs, 1),
            Self::Pairs => unordered(ours, 2) == unordered(theirs, 2),
            Self::Shape => shape(ours) == shape(theirs),
            Self::Near => near(ours, theirs),
            Self::Type => kind(ours) == kind(theirs),
        }
    }
}

fn is_error(value: &Value) -> bool {
    matches!(value, Value::Error(_) | Value::BulkError(_))
}

/// Sorts the elements of a reply, or those after its cursor, in chunks of `each`.
fn unordered(value: &Value, each: usize) -> Value {
    let sorted = |items: &[Value], each: usize| -> Vec<Value> {
        let mut groups: Vec<&[Value]> = items.chunks(each).collect();
        groups.sort();
        groups.concat()
    };
    match value {
        Value::Array(items) => match &items[..] {
            [cursor @ Value::Bulk(_), behind @ Value::Array(_)] => {
                Value::Array(vec![cursor.clone(), unordered(behind, each)])
            }
            items => Value::Array(sorted(items, each)),
        },
        Value::Set(items) => Value::Set(sorted(items, 1)),
        Value::Map(items) => Value::Map(sorted(items, 2)),
        other => other.clone(),
    }
}

fn shape(value: &Value) -> Value {
    let all = |items: &[Value]| items.iter().map(shape).collect();
    match value {
        Value::Integer(_) => Value::Integer(0),
        Value::Bulk(_) => Value::Bulk(Vec::new()),
        Value::Double(_) => Value::Double(Vec::new()),
        Value::Array(items) => Value::Array(all(items)),
        Value::Set(items) => Value::Set(all(items)),
        Value::Map(items) => Value::Map(all(items)),
        other => other.clone(),
    }
}

fn near(ours: &Value, theirs: &Value) -> bool {
    let all = |ours: &[Value], theirs: &[Value]| {
        ours.len() == theirs.len()
            && ours.iter().zip(theirs).all(|(ours, theirs)| near(ours, theirs))
    };
    match (ours, theirs) {
        (Value::Integer(ours), Value::Integer(theirs)) => {
            let in_ms = *theirs >= MILLISECONDS_FROM;
            let tolerance = if in_ms { MILLISECONDS_APART } else { SECONDS_APART };
            // Negative numbers mean "none", and must match exactly.
            ours == theirs || (*ours >= 0 && *theirs >= 0 && ours.abs_diff(*theirs) <= tolerance)
        }
        (Value::Array(ours), Value::Array(theirs)) | (Value::Map(ours), Value::Map(theirs)) => {
            all(ours, theirs)
        }
        _ => ours == theirs,
    }
}

fn kind(value: &Value) -> Value {
    match value {
        Value::Map(items) => {
            let keys = items.chunks(2).map(|pair| [pair[0].clone(), kind(&pair[1])]);
            Value::Map(keys.flatten().collect())
        }
        Value::Bulk(_) => Value::Bulk(Vec::new()),
        Value::Verbatim(text) => Value::Verbatim(text.iter().take(4).copied().collect()),
        Value::Array(items) if items.first() == Some(&Value::bulk("server")) => {
            Value::Array(items.iter().map(kind).collect())
        }
        Value::Array(_) => Value::Array(Vec::new()),
        Value::Integer(_) => Value::Integer(0),
        other => other.clone(),
    }
}

#[test]
fn replies_may_differ_only_where_the_comparison_allows_it() {
    let array = |items: &[i64]| Value::Array(items.iter().map(|n| Value::Integer(*n)).collect());
    let error = |text: &str| Value::Error(text.as_bytes().to_vec());
    let cases = [
        (Comparison::Unordered, array(&[1, 2]), array(&[2, 1]), array(&[2, 2])),
        (Comparison::Pairs, array(&[1, 2, 3, 4]), array(&[3, 4, 1, 2]), array(&[2, 1, 3, 4])),
        (Comparison::Shape, array(&[1, 2]), array(&[8, 9]), array(&[8])),
        (Comparison::Near, array(&[30_000]), array(&[30_001]), array(&[31_000])),
        (Comparison::Near, Value::Integer(-1), Value::Integer(-1), Value::Integer(5)),
        (Comparison::Type, Value::bulk("a"), Value::bulk("b"), Value::Integer(1)),
        (Comparison::Exact, Value::bulk("a"), Value::bulk("a"), Value::bulk("b")),
        (Comparison::Shape, error("A"), error("A"), error("B")),
    ];
    for (comparison, value, same, other) in cases {
        assert!(comparison.holds(&value, &same), "{comparison:?} {value:?} {same:?}");
        assert!(!comparison.holds(&value, &other), "{comparison:?} {value:?} {other:?}");
    }
}
