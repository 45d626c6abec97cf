//! The compaction rules of RedisTimeSeries, which DUMP leaves out.

use codis_replication::value::Compactions;

use crate::Value;

/// The type of its keys.
pub const TYPE: &str = "TSDB-TYPE";

/// The rules that a reply to TS.INFO shows.
#[must_use]
pub fn compactions(info: Value) -> Compactions {
    let add = |found: Compactions, [name, value]: &[Value; 2]| match (name.text(), value) {
        (Some("rules"), Value::Array(rules)) => rules.iter().fold(found, with_rule),
        (Some("sourceKey"), Value::Bytes(source)) => found.with_source(source),
        _ => found,
    };
    info.into_list().as_chunks().0.iter().fold(Compactions::default(), add)
}

/// A rule has its result, the duration of buckets, the aggregator, and since 1.8 their alignment.
fn with_rule(found: Compactions, rule: &Value) -> Compactions {
    let part = |at: usize| if let Value::Array(parts) = rule { parts.get(at) } else { None };
    let number = |at: usize| part(at).and_then(Value::integer).unwrap_or(0).cast_unsigned();
    let result = part(0).and_then(Value::bytes).unwrap_or_default();
    let aggregator = part(2).and_then(Value::text).unwrap_or_default();
    found.with_rule(result, aggregator, [number(1), number(3)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_of_a_compaction_rule_are_found_with_all_its_settings() {
        let text = |text: &str| Value::Bytes(text.into());
        let hourly = [text("hourly"), Value::Integer(3_600_000), text("AVG"), Value::Integer(5)];
        let rule = |parts: usize| vec![Value::Array(hourly[..parts].to_vec())];
        let none = Compactions::default();
        for (source, rules, expected) in [
            (Value::Nil, vec![], none),
            (Value::Nil, rule(4), none.with_rule(b"hourly", "AVG", [3_600_000, 5])),
            (Value::Nil, rule(3), none.with_rule(b"hourly", "AVG", [3_600_000, 0])),
            (text("raw"), vec![], none.with_source(b"raw")),
        ] {
            assert_eq!(expected.is_empty(), source == Value::Nil && rules.is_empty());
            let fields = [text("sourceKey"), source, text("rules"), Value::Array(rules)];
            assert_eq!(compactions(Value::Array(fields.into())), expected);
        }
        let of = |aggregator: &str| none.with_rule(b"hourly", aggregator, [3_600_000, 0]);
        assert_ne!(of("AVG"), of("SUM"));
    }
}
