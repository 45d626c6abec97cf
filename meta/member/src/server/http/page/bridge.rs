//! `POST /api/admin/{method}`: the operators' gRPC service for scripts.
//!
//! Request and reply are JSON, with the field names of admin.proto. A streamed reply has one line
//! per message. The service itself does all checks. An error is `{"error", "code", "refusal",
//! "problem"}`, as printed by `codis-admin --json`.

use axum::body::{Body, to_bytes};
use axum::extract::{Path, Request, State};
use axum::http::uri::PathAndQuery;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use codis_proto::admin::v1::admin_server::AdminServer;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde_json::{Value, json};
use tokio_stream::StreamExt as _;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status, Streaming};

use super::super::access;
use crate::client::ClientError;
use crate::json::{attached, descriptions, of_dynamic};
use crate::server::serving::Services;
use crate::server::{ANSWER_BYTES_MAX, REQUEST_BYTES_MAX};

const SERVICE: &str = "codis.admin.v1.Admin";

pub(super) async fn call(
    State(services): State<Services>,
    Path(method): Path<String>,
    request: Request,
) -> Response {
    let from = access::from(request.extensions());
    let body = match to_bytes(request.into_body(), REQUEST_BYTES_MAX).await {
        Ok(body) => body,
        Err(error) => {
            return refusal(Status::invalid_argument(format!("the body cannot be read: {error}")));
        }
    };
    let begun = begin(&services, &method, &body, &format!("{from}, web page")).await;
    let answered = match begun {
        Ok((true, answers)) => return lines(answers),
        Ok((false, mut answers)) => answers.message().await.and_then(|answer| {
            to_json(&answer.ok_or_else(|| Status::internal("the service gave no answer"))?)
        }),
        Err(status) => Err(status),
    };
    answered.map_or_else(refusal, |answer| axum::Json(answer).into_response())
}

/// Starts a call. Returns whether the reply is a stream, and the messages of the reply.
async fn begin(
    services: &Services,
    method: &str,
    body: &[u8],
    operator: &str,
) -> Result<(bool, Streaming<DynamicMessage>), Status> {
    let service = descriptions().get_service_by_name(SERVICE);
    let mut methods = service.iter().flat_map(prost_reflect::ServiceDescriptor::methods);
    let Some(method) = methods.find(|known| known.name() == method) else {
        return Err(Status::unimplemented(format!("there is no method {method}: see admin.proto")));
    };
    if method.is_client_streaming() {
        let message = format!("{} takes a stream: use codis-admin", method.name());
        return Err(Status::unimplemented(message));
    }
    let wrong = |error: serde_json::Error| {
        Status::invalid_argument(format!("the body is not a {}: {error}", method.input().name()))
    };
    let mut fields: Value = match body {
        [] => json!({}),
        body => serde_json::from_slice(body).map_err(wrong)?,
    };
    name_operator(&method.input(), &mut fields, operator);
    let request = DynamicMessage::deserialize(method.input(), fields).map_err(wrong)?;
    let path = format!("/{SERVICE}/{}", method.name()).parse::<PathAndQuery>();
    let path = path.map_err(|error| Status::internal(error.to_string()))?;
    let service = AdminServer::new(services.clone());
    let mut client = Grpc::new(service)
        .max_decoding_message_size(ANSWER_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let Ok(()) = client.ready().await;
    let codec = Messages(method.output());
    let answers = client.server_streaming(tonic::Request::new(request), path, codec).await?;
    Ok((method.is_server_streaming(), answers.into_inner()))
}

/// Sets the operator's name for the history: the name given in the page, and where the page is
/// open.
fn name_operator(input: &MessageDescriptor, fields: &mut Value, operator: &str) {
    let Some(fields) = fields.as_object_mut() else { return };
    if input.get_field_by_name("call").is_none() {
        return;
    }
    let call = fields.entry("call").or_insert_with(|| json!({}));
    if let Some(call) = call.as_object_mut() {
        let said = call.get("operator").and_then(Value::as_str).filter(|name| !name.is_empty());
        let name = said.map_or(operator.to_owned(), |name| format!("{name} ({operator})"));
        call.insert("operator".to_owned(), name.into());
    }
}

/// A codec for messages of one type, which is known only at run time.
struct Messages(MessageDescriptor);

impl Codec for Messages {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(self.0.clone())
    }

    fn decoder(&mut self) -> Self {
        Self(self.0.clone())
    }
}

impl Encoder for Messages {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, item: DynamicMessage, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode(to).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for Messages {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.0.clone(), from);
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

fn to_json(message: &DynamicMessage) -> Result<Value, Status> {
    of_dynamic(message).map_err(|error| Status::internal(error.to_string()))
}

/// A streamed reply as lines. An error is the last line.
fn lines(answers: Streaming<DynamicMessage>) -> Response {
    let lines = answers.map(|answer| {
        let line = answer.and_then(|answer| to_json(&answer));
        let line = line.unwrap_or_else(|status| error(status).1);
        Ok::<_, !>(format!("{line}\n"))
    });
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

fn refusal(status: Status) -> Response {
    let (status, error) = error(status);
    (status, axum::Json(error)).into_response()
}

/// An error with the HTTP status that is closest to its code.
fn error(status: Status) -> (StatusCode, Value) {
    let nearest = match status.code() {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::NotFound | Code::Unimplemented => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let problem = attached(&status);
    let refused = ClientError::Refused(Box::new(status));
    let error = json!({
        "error": refused.to_string(), "code": refused.code(), "refusal": refused.rule(),
        "problem": problem,
    });
    (nearest, error)
}
