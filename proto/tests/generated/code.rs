//! Compiles the .proto files with protox, so that no `protoc` has to be installed.

use std::collections::BTreeMap;
use std::path::Path;

use prost::Message;
use prost_types::field_descriptor_proto::Type;
use prost_types::{FileDescriptorSet, ServiceDescriptorProto};

const FILES: [&str; 16] = [
    "quorate/v1/message.proto",
    "quorate/v1/producer.proto",
    "quorate/v1/consumer.proto",
    "quorate/v1/subscriptions.proto",
    "quorate/v1/queues.proto",
    "quorate/v1/workflows.proto",
    "quorate/v1/transactions.proto",
    "quorate/v1/users.proto",
    "quorate/v1/namespaces.proto",
    "quorate/v1/schedules.proto",
    "quorate/v1/schemas.proto",
    "quorate/v1/kafka.proto",
    "quorate/v1/mqtt.proto",
    "quorate/v1/topology.proto",
    "quorate/v1/cluster.proto",
    "quorate/peer/v1/peer.proto",
];

/// Fields whose messages are passed on without decoding. On the wire they match the .proto files,
/// but in Rust they are encoded bytes, sliced from the receive buffer.
const ENCODED: [(&str, &str); 5] = [
    ("PublishBatch", "messages"),
    ("PublishTo", "messages"),
    ("Delivery", "message"),
    ("StoredMessage", "message"),
    ("Schedule", "message"),
];

/// The descriptors of the .proto files.
pub fn descriptors() -> FileDescriptorSet {
    protox::compile(FILES, [concat!(env!("CARGO_MANIFEST_DIR"), "/proto")])
        .expect("the .proto files compile")
}

/// Writes the files of `generated/` to `out`.
pub fn generate(out: &Path) -> std::io::Result<()> {
    let mut descriptors = descriptors();
    // Reflection is for clients, so it omits the peer protocol.
    let mut public = descriptors.clone();
    public
        .file
        .retain(|file| file.package() != "quorate.peer.v1");
    std::fs::write(out.join("descriptors.bin"), public.encode_to_vec())?;
    for (message, field) in ENCODED {
        keep_encoded(&mut descriptors, message, field);
    }
    std::fs::write(out.join("parts.rs"), generate_part_limits(&descriptors))?;
    std::fs::write(out.join("unary.rs"), generate_unary_impls(&public))?;
    tonic_prost_build::configure()
        .out_dir(out)
        .codec_path("crate::codec::Counting")
        .boxed(".quorate.v1.TransactRequest.record")
        .bytes(".") // bodies are slices of the receive buffer
        .compile_fds(descriptors)?;
    ["quorate.v1.rs", "quorate.peer.v1.rs"]
        .into_iter()
        .try_for_each(|file| {
            std::fs::write(
                out.join(file),
                erase_unary_methods(&std::fs::read_to_string(out.join(file))?),
            )
        })
}

/// Makes the servers use `src/erased.rs`. tonic's generator has no option for that.
fn erase_unary_methods(code: &str) -> String {
    const TYPED: &str = "let codec = crate::codec::Counting::default();";
    const ERASED: &str = "let (method, codec) = crate::erased::erase(method);";
    let join = |before: String, rest: String| {
        before
            + if rest.contains("grpc.unary(method, req)") {
                ERASED
            } else {
                TYPED
            }
            + &rest
    };
    let code = code
        .split(TYPED)
        .map(str::to_owned)
        .reduce(join)
        .unwrap_or_default();
    assert!(code.contains(ERASED), "tonic generates different code now");
    code
}

/// Generates the `Parts` limit of each request and response. Only client requests are limited.
fn generate_part_limits(descriptors: &FileDescriptorSet) -> String {
    let mut most = BTreeMap::new();
    for file in &descriptors.file {
        let is_public = file.package() != "quorate.peer.v1";
        for method in file.service.iter().flat_map(|service| &service.method) {
            let of_requests = match method.input_type() {
                // The largest settle has 4096 ranges of six fields.
                ".quorate.v1.ReceiveRequest" => "2 * REQUEST_PARTS_MAX",
                _ if is_public => "REQUEST_PARTS_MAX",
                _ => "usize::MAX",
            };
            most.entry(method.output_type().to_owned())
                .or_insert("usize::MAX");
            most.insert(method.input_type().to_owned(), of_requests);
        }
    }
    let line = |(name, most): (String, &str)| {
        // A `CommitRequest` wraps its transactions, so count one more level of fields.
        let depth = if name == ".quorate.v1.CommitRequest" {
            " const DEPTH: usize = 3;"
        } else {
            ""
        };
        format!(
            "impl Parts for {} {{ const MAX: usize = {most};{depth} }}\n",
            rust_path(&name)
        )
    };
    most.into_iter().map(line).collect()
}

/// Generates the `Unary` path and response type of each request. Two methods with the same request
/// type would not compile.
fn generate_unary_impls(descriptors: &FileDescriptorSet) -> String {
    let mut code = String::new();
    for file in &descriptors.file {
        for service in file
            .service
            .iter()
            .filter(|service| !is_deprecated(service))
        {
            for method in service
                .method
                .iter()
                .filter(|m| !m.client_streaming() && !m.server_streaming())
            {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let request = rust_path(method.input_type());
                let answer = rust_path(method.output_type());
                code += &format!(
                    "impl Unary for {request} {{ const PATH: &str = {path:?}; type Answer = {answer}; }}\n"
                );
            }
        }
    }
    code
}

fn is_deprecated(service: &ServiceDescriptorProto) -> bool {
    service
        .options
        .as_ref()
        .is_some_and(|options| options.deprecated())
}

fn rust_path(message: &str) -> String {
    message.replacen(".quorate", "crate", 1).replace('.', "::")
}

/// Changes a message field to `bytes`, which has the same wire format.
fn keep_encoded(descriptors: &mut FileDescriptorSet, message: &str, field: &str) {
    let messages = descriptors
        .file
        .iter_mut()
        .flat_map(|file| &mut file.message_type);
    let mut fields = messages
        .filter(|m| m.name() == message)
        .flat_map(|m| &mut m.field);
    let field = fields
        .find(|f| f.name() == field)
        .expect("the field is in the .proto files");
    assert_eq!(field.r#type(), Type::Message);
    field.set_type(Type::Bytes);
    field.type_name = None;
}
