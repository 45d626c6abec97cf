//! Keeps the names that earlier releases had in their JSON, for `codis-admin --json` and the web
//! page's API.

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::Value;

/// Fields that a release has renamed: the message, the name now, and the former name.
const RENAMED: [(&str, &str, &str); 1] = [("codis.meta.v1.Slot", "leftovers_at", "given_away_by")];

/// Repeats each renamed field under its former name, at any depth of `json`.
pub(crate) fn add_former_names(message: &MessageDescriptor, json: &mut Value) {
    let Some(object) = json.as_object_mut() else { return };
    for field in message.fields() {
        let (Kind::Message(inner), Some(value)) = (field.kind(), object.get_mut(field.name()))
        else {
            continue;
        };
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| add_former_names(&inner, item)),
            Value::Object(entries) if field.is_map() => {
                if let Kind::Message(inner) = inner.map_entry_value_field().kind() {
                    entries.values_mut().for_each(|entry| add_former_names(&inner, entry));
                }
            }
            value => add_former_names(&inner, value),
        }
    }
    for (_, name, former) in RENAMED.iter().filter(|(of, ..)| *of == message.full_name()) {
        if let Some(value) = object.get(*name).cloned() {
            object.insert((*former).to_owned(), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use codis_proto::admin::v1 as api;
    use codis_proto::meta::v1 as pb;
    use serde_json::json;

    use crate::json;

    #[test]
    fn a_renamed_field_has_both_names_wherever_its_message_is() {
        let slots = vec![pb::Slot { leftovers_at: vec![3], ..Default::default() }];
        let slots = Some(api::Slots { epoch: 1, slots });
        let status = api::Status { slots, ..Default::default() };
        let status = json::of("codis.admin.v1.Status", &status).expect("it can be JSON");
        let slot = &status["slots"]["slots"][0];
        assert_eq!((&slot["leftovers_at"], &slot["given_away_by"]), (&json!([3]), &json!([3])));
    }

    #[test]
    fn a_field_of_the_same_name_in_another_message_is_not_repeated() {
        let placement = pb::Placement { leftovers_at: vec![3], ..Default::default() };
        let placement = json::of("codis.meta.v1.Placement", &placement).expect("it can be JSON");
        assert_eq!(placement.get("given_away_by"), None);
    }
}
