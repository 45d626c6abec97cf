//! The compaction rules of RedisTimeSeries, which DUMP leaves out.

use crate::Value;

/// The type of its keys.
pub const TYPE: &str = "TSDB-TYPE";

/// Whether a reply to TS.INFO shows a rule.
#[must_use]
pub fn has_rule(info: Value) -> bool {
    info.into_list().as_chunks().0.iter().any(|[name, value]| match (name.text(), value) {
        (Some("rules"), Value::Array(rules)) => !rules.is_empty(),
        (Some("sourceKey"), source) => source.bytes().is_some(),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_of_a_compaction_rule_are_found() {
        let text = |text: &str| Value::Bytes(text.into());
        let rule = Value::Array(vec![text("hourly"), Value::Integer(3_600_000), text("AVG")]);
        for (source, rules, expected) in [
            (Value::Nil, vec![], false),
            (Value::Nil, vec![rule], true),
            (text("raw"), vec![], true),
        ] {
            let fields = [text("sourceKey"), source, text("rules"), Value::Array(rules)];
            assert_eq!(has_rule(Value::Array(fields.into())), expected);
        }
    }
}
