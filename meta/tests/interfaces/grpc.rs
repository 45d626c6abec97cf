//! Methods, messages, fields and enum values, as the member's server reflection reports them.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind};
use tonic::transport::Channel;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::list::{ANY, List};
use crate::product::Product;

const FILES: [&str; 3] =
    ["codis/admin/v1/admin.proto", "codis/link/v1/link.proto", "codis/member/v1/member.proto"];

pub(crate) fn observe(product: &Product, found: &mut List) {
    let pool = descriptors(product.member.address());
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let stream = |is_stream| if is_stream { "stream " } else { "" };
        let (input, output) = (method.input(), method.output());
        let input = format!("{}{}", stream(method.is_client_streaming()), input.full_name());
        let output = format!("{}{}", stream(method.is_server_streaming()), output.full_name());
        found.add(format!("grpc method {}", method.full_name()), format!("{input} -> {output}"));
    }
    for message in pool.all_messages() {
        found.add(format!("grpc message {}", message.full_name()), ANY);
        for field in message.fields() {
            found.add(format!("grpc field {}", field.full_name()), describe(&field));
        }
    }
    for kind in pool.all_enums() {
        for value in kind.values() {
            found.add(format!("grpc value {}.{}", kind.full_name(), value.name()), value.number());
        }
    }
}

fn describe(field: &FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(values) => values.full_name().to_owned(),
        scalar => format!("{scalar:?}"),
    };
    let repeated = if field.is_list() || field.is_map() { "repeated " } else { "" };
    let oneof = field.containing_oneof().map(|oneof| format!(" in {}", oneof.name()));
    format!("{repeated}{kind} = {}{}", field.number(), oneof.unwrap_or_default())
}

#[tokio::main(flavor = "current_thread")]
async fn descriptors(member: &str) -> DescriptorPool {
    let channel = Channel::from_shared(format!("http://{member}")).expect("an address");
    let mut client = ServerReflectionClient::new(channel.connect().await.expect("it listens"));
    let (mut wanted, mut files) = (FILES.map(str::to_owned).to_vec(), BTreeMap::new());
    while let Some(name) = wanted.pop() {
        let message_request = Some(MessageRequest::FileByFilename(name.clone()));
        let request = ServerReflectionRequest { message_request, ..Default::default() };
        let replies = client.server_reflection_info(tokio_stream::once(request)).await;
        let reply = replies.expect("reflection works").into_inner().message().await;
        let reply = reply.ok().flatten().and_then(|reply| reply.message_response);
        let Some(MessageResponse::FileDescriptorResponse(reply)) = reply else {
            panic!("server reflection does not have {name}");
        };
        let file = FileDescriptorProto::decode(&*reply.file_descriptor_proto[0]).expect("a file");
        wanted.extend(file.dependency.iter().filter(|name| !files.contains_key(*name)).cloned());
        files.insert(name, file);
    }
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_protos(files.into_values()).expect("the files are complete");
    pool
}
