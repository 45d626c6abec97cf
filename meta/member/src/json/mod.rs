//! Protobuf messages as JSON, for `codis-admin --json` and the web page. The descriptors of the
//! .proto files define the format: field names are the same as there, and 64-bit numbers are JSON
//! numbers, not strings.

use std::sync::LazyLock;

use codis_problems::Problem;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use serde_json::Value;

/// Why a message cannot be converted to JSON.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// There is no descriptor for its type.
    #[error("there is no message {0}")]
    Unknown(String),
    /// The message does not match its descriptor.
    #[error("the message cannot be read: {0}")]
    Message(#[from] prost::DecodeError),
    /// JSON cannot represent one of its values.
    #[error("the message cannot be made JSON: {0}")]
    Json(#[from] serde_json::Error),
}

/// The descriptors of all messages and services.
pub fn descriptions() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        DescriptorPool::decode(codis_proto::DESCRIPTORS).expect("the build wrote valid descriptors")
    });
    &POOL
}

/// The message of type `name` as JSON.
///
/// # Errors
/// `name` is not its type, or a value has no JSON form.
pub fn of<M: Message>(name: &str, message: &M) -> Result<Value, JsonError> {
    let description = descriptions().get_message_by_name(name);
    let description = description.ok_or_else(|| JsonError::Unknown(name.to_owned()))?;
    of_dynamic(&DynamicMessage::decode(description, message.encode_to_vec().as_slice())?)
}

/// A problem as JSON.
#[must_use]
pub fn of_problem(problem: &Problem) -> Value {
    of("codis.problem.v1.Problem", problem).expect("a problem has only texts, numbers and enums")
}

/// The body of an HTTP reply that is refused because of a problem.
pub(crate) fn error(problem: &Problem) -> Value {
    serde_json::json!({ "error": problem.text, "problem": of_problem(problem) })
}

/// The problem for which a call has failed; null if its status has none.
pub(crate) fn attached(status: &tonic::Status) -> Value {
    codis_problems::attached(status).as_ref().map_or(Value::Null, of_problem)
}

/// A dynamic message, which carries its own descriptor, as JSON.
///
/// # Errors
/// JSON cannot represent one of its values.
pub fn of_dynamic(message: &DynamicMessage) -> Result<Value, JsonError> {
    let options = SerializeOptions::new()
        .stringify_64_bit_integers(false)
        .use_proto_field_name(true)
        .skip_default_fields(false);
    Ok(message.serialize_with_options(serde_json::value::Serializer, &options)?)
}

#[cfg(test)]
mod tests {
    use codis_proto::admin::v1 as api;

    use super::*;

    #[test]
    fn json_uses_the_names_of_the_proto_files_and_unquoted_numbers() {
        let changed = api::Changed { index: 5, epoch: 1 << 40, ..api::Changed::default() };
        let value = of("codis.admin.v1.Changed", &changed).expect("it can be JSON");
        assert_eq!(value["epoch"], 1_u64 << 40);
        assert_eq!(value["proxies_waiting"], serde_json::json!([]));
    }
}
