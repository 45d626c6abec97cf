//! Takes passwords, key names and values out of a reply.
//!
//! A text stays only if its field is known to be harmless. So a new field is left out until it is
//! listed here. Numbers and flags always stay.

use codis_problems::{Phrase, english};
use serde_json::{Map, Value};

const LEFT_OUT: &str = "[left out]";

/// The fields whose texts are addresses, versions, names of users and clients, or our own words.
const FIELDS: &str = "addr address admin_addr cause clocks_off code datacenter effect extent fault \
    hostname kind machine master_addr name operator phase presence previous product \
    proto_type proxy_addr remedy role run_id sentinel sentinels server severity slots successor \
    system target user version without_zone zone";

/// The arguments of problems, phrases and reasons that are harmless.
const ARGUMENTS: &str = "address addresses bytes count database epoch first follows group groups \
    holder holder_tick id ids last limit loss machine machines master max member min ms needed \
    offset order other other_group percent previous release role room seconds sentinel server \
    servers setting settings size slots successor target term tick time total used values version \
    wanted zone client code user users";

const ERROR_CODES: &str = "BUSY BUSYGROUP BUSYKEY ERR EXECABORT LOADING MASTERDOWN MISCONF NOAUTH \
    NOGROUP NOPERM NOREPLICAS NOSCRIPT OOM READONLY UNBLOCKED WRONGPASS WRONGTYPE";

fn is_in(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

/// See the module documentation.
pub(crate) fn redacted(value: Value) -> Value {
    field("", value).unwrap_or_default()
}

/// What stays of the value of a field.
fn field(name: &str, value: Value) -> Option<Value> {
    Some(match value {
        Value::String(text) if text.is_empty() => return None,
        Value::String(text) if is_in(FIELDS, name) => text.into(),
        Value::String(_) | Value::Null => return None,
        Value::Array(items) => items.into_iter().filter_map(|item| field(name, item)).collect(),
        Value::Object(mut fields) if name == "info" => {
            // A script can make an error code of anything.
            let is_code = |code: &str| is_in(ERROR_CODES, code);
            fields.retain(|name, _| name.strip_prefix("errorstat_").is_none_or(is_code));
            fields.into()
        }
        Value::Object(mut fields) => {
            let text = phrase_of(&fields).map(|phrase| words(&phrase));
            fields.retain(|name, _| text.is_none() || !["arguments", "reasons"].contains(&&**name));
            let one = |(name, value): (String, Value)| Some((name.clone(), field(&name, value)?));
            let text = text.clone().map(|text| ("text".to_owned(), text.into()));
            Value::Object(fields.into_iter().filter_map(one).chain(text).collect())
        }
        plain => plain,
    })
}

/// The code and the arguments of a problem or a phrase; `None` for any other object.
fn phrase_of(fields: &Map<String, Value>) -> Option<Phrase> {
    let arguments = serde_json::from_value(fields.get("arguments")?.clone()).ok()?;
    let nested = fields.get("reasons").and_then(Value::as_object).into_iter().flatten();
    let reasons = nested.filter_map(|(name, it)| Some((name.clone(), phrase_of(it.as_object()?)?)));
    Some(Phrase {
        code: fields.get("code")?.as_str()?.into(),
        arguments,
        reasons: reasons.collect(),
    })
}

/// The text of a phrase, with only its harmless arguments.
fn words(phrase: &Phrase) -> String {
    let mut phrase = phrase.clone();
    for (name, value) in &mut phrase.arguments {
        match phrase.reasons.get(name) {
            Some(reason) => *value = words(reason),
            None if is_in(ARGUMENTS, name) => {}
            None => LEFT_OUT.clone_into(value),
        }
    }
    english(&phrase)
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_problems::{problem, reason};
    use serde_json::json;

    #[test]
    fn a_problem_keeps_its_words_but_not_those_of_users_and_servers() {
        let reason = reason!(KeyRefused { server: "a:1", key: "mine", error: "ERR mine" });
        let problem = problem!(ServerSilent { role: "master", server: "b:1", group: 2, reason });
        let reply = json!({
            "problems": [codis_member::json::of_problem(&problem)],
            "failure": reason.to_string(),
            "unknown": "mine",
            "info": { "used_memory": "7", "errorstat_ERR": "count=1", "errorstat_MINE": "count=1" },
        });
        let shown = redacted(reply);
        assert!(!shown.to_string().to_lowercase().contains("mine"), "{shown}");
        let text = shown["problems"][0]["text"].to_string();
        assert!(text.contains("master b:1 of group 2 does not answer (a:1 "), "{text}");
        assert_eq!(shown["info"], json!({ "used_memory": "7", "errorstat_ERR": "count=1" }));
    }
}
