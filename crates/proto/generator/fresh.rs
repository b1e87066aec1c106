//! Checks that the generated types and descriptors match the `.proto` files.
//!
//! `QUORATE_BLESS=1` generates them again. This is a package of its own, which `.ci/run proto` tests, because
//! the generators would add a minute to the build of `cargo test`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};

/// Compiled with protox, so that `protoc` is not needed.
const FILES: [&str; 9] = [
    "etcd/kv.proto",
    "etcd/auth.proto",
    "etcd/rpc.proto",
    "etcd/lock.proto",
    "etcd/election.proto",
    "quorate/command.proto",
    "quorate/operate.proto",
    "quorate/peer.proto",
    REFLECTION,
];

const REFLECTION: &str = "grpc/reflection/v1/reflection.proto";

/// The earlier version of [`REFLECTION`]. It has no source file. The two versions differ only in their names, so it is
/// generated from the newer file by replacing `v1` with `v1alpha`.
const REFLECTION_ALPHA: &str = "grpc/reflection/v1alpha/reflection.proto";

/// The files with the services of the client port. Reflection describes these and their imports.
const REFLECTED: [&str; 7] = [
    "etcd/rpc.proto",
    "etcd/lock.proto",
    "etcd/election.proto",
    "quorate/operate.proto",
    "grpc/health/v1/health.proto",
    REFLECTION,
    REFLECTION_ALPHA,
];

/// The packages for which `quorate_proto::describe` has tables.
const DESCRIBED: [&str; 6] =
    ["mvccpb", "authpb", "etcdserverpb", "v3lockpb", "v3electionpb", "quorate.operate"];

/// The services in the `DESCRIBED` packages that the JSON gateway does not serve.
const GRPC_ONLY: [&str; 2] = ["Operate", "Membership"];

/// The source of the tables of `quorate_proto::describe`.
fn tables(files: &FileDescriptorSet) -> String {
    let mut text = String::from("// This file is made by generator/fresh.rs.\n");
    let mut methods = String::new();
    let mut requests = BTreeSet::new();
    for file in files.file.iter().filter(|file| DESCRIBED.contains(&file.package())) {
        let package = format!(".{}", file.package());
        for message in &file.message_type {
            describe(&package, message, files, &mut text);
        }
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let request = item(method.input_type());
                let answer = item(method.output_type());
                requests.insert(format!(
                    "impl Described for {} {{ const TABLE: Option<&'static Message> = Some(&{request}); }}\n",
                    rust_type(method.input_type())
                ));
                if GRPC_ONLY.contains(&service.name()) {
                    continue;
                }
                let takes = method.client_streaming();
                let answers = method.server_streaming();
                methods += &format!(
                    "    Method {{ path: {path:?}, request: &{request}, answer: &{answer}, \
                     takes_stream: {takes}, answers_stream: {answers} }},\n"
                );
            }
        }
    }
    text + "/// The methods of etcd's services and of `History`.\npub static METHODS: &[Method] = &[\n"
        + &methods
        + "];\n"
        + &requests.into_iter().collect::<String>()
}

/// The Rust type name of the message `name`. Acronyms are converted to camel case: only their first letter stays a
/// capital.
fn rust_type(name: &str) -> String {
    let (package, name) = name[1..].rsplit_once('.').expect("a package and a name");
    let package = package.replace('.', "::");
    let letters: Vec<char> = name.chars().collect();
    let is_capital = |at: usize| letters.get(at).is_none_or(char::is_ascii_uppercase);
    let letter = |at: usize| match at > 0 && is_capital(at - 1) && is_capital(at + 1) {
        true => letters[at].to_ascii_lowercase(),
        false => letters[at],
    };
    format!("crate::{package}::{}", (0..letters.len()).map(letter).collect::<String>())
}

/// Adds the tables of `message`, which is in `scope`, and of the messages nested in it.
fn describe(scope: &str, message: &DescriptorProto, files: &FileDescriptorSet, text: &mut String) {
    let name = format!("{scope}.{}", message.name());
    for inner in &message.nested_type {
        describe(&name, inner, files, text);
    }
    let numbers: Vec<i32> = message.field.iter().map(|field| field.number()).collect();
    assert!(numbers.is_sorted(), "{name} is not declared in the order of its numbers");
    *text += &format!(
        "static {}: Message = Message {{ name: {:?}, fields: &[\n",
        item(&name),
        &name[1..]
    );
    for field in &message.field {
        let kind = match field.r#type().as_str_name() {
            "TYPE_BOOL" => "Bool".to_owned(),
            "TYPE_INT32" => "Int32".to_owned(),
            "TYPE_INT64" => "Int64".to_owned(),
            "TYPE_UINT32" => "Uint32".to_owned(),
            "TYPE_UINT64" => "Uint64".to_owned(),
            "TYPE_STRING" => "String".to_owned(),
            "TYPE_BYTES" => "Bytes".to_owned(),
            "TYPE_ENUM" => format!("Enum(&{:?})", values(field.type_name(), files)),
            "TYPE_MESSAGE" => format!("Message(&{})", item(field.type_name())),
            other => panic!("{name} has a field of {other}: add it to `Kind` and the gateway"),
        };
        let oneof = field.oneof_index.map(|at| message.oneof_decl[at as usize].name());
        let oneof = oneof.map(|oneof| format!("{}.{oneof}", &name[1..])).unwrap_or_default();
        *text += &format!(
            "    Field {{ number: {}, name: {:?}, json_name: {:?}, kind: Kind::{kind}, \
             is_repeated: {}, oneof: {oneof:?} }},\n",
            field.number(),
            field.name(),
            field.json_name(),
            field.label().as_str_name() == "LABEL_REPEATED",
        );
    }
    *text += "] };\n";
}

/// The name of the table for the message `name`.
fn item(name: &str) -> String {
    name[1..].replace('.', "_").to_ascii_uppercase()
}

/// The names and numbers of the enum `name`.
fn values(name: &str, files: &FileDescriptorSet) -> Vec<(String, i32)> {
    let mut all = files.file.iter().flat_map(|file| {
        let package = format!(".{}", file.package());
        let outer = file.enum_type.iter().map({
            let package = package.clone();
            move |it| (format!("{package}.{}", it.name()), it)
        });
        let inner = file.message_type.iter().flat_map(move |message| {
            let scope = format!("{package}.{}", message.name());
            message.enum_type.iter().map(move |it| (format!("{scope}.{}", it.name()), it))
        });
        outer.chain(inner)
    });
    let found = all.find(|(known, _)| known == name);
    let (_, found) = found.unwrap_or_else(|| panic!("there is no enum {name}"));
    found.value.iter().map(|value| (value.name().to_owned(), value.number())).collect()
}

/// Writes the descriptors of the [`REFLECTED`] files to `out`. Also writes the table that lists them for
/// `quorate_proto::descriptors`.
fn write_descriptors(sources: &Path, out: &Path) {
    let derived = tempfile::tempdir().expect("a scratch directory");
    let alpha = derived.path().join(REFLECTION_ALPHA);
    fs::create_dir_all(alpha.parent().expect("a directory")).expect("it can be created");
    let text = fs::read_to_string(sources.join(REFLECTION)).expect("it can be read");
    fs::write(alpha, text.replace("v1;", "v1alpha;").replace("v1\";", "v1alpha\";"))
        .expect("it can be written");
    let files =
        protox::compile(REFLECTED, [sources, derived.path()]).expect("the files are well formed");
    let mut table = String::from("// This file is made by generator/fresh.rs.\n&[\n");
    for mut file in files.file {
        // Keep only the source locations that have comments, because tools show the comments. The remaining locations
        // would double the size.
        let source = file.source_code_info.as_mut().expect("protox includes it");
        source.location.retain(|location| location.leading_comments.is_some());
        let encoded = format!("{}.binpb", file.package());
        fs::write(out.join(&encoded), file.encode_to_vec()).expect("it can be written");
        let symbols: String =
            symbols(&file).iter().map(|it| format!("        {it:?},\n")).collect();
        table += &format!(
            "    File {{ name: {:?}, imports: &{:?}, encoded: include_bytes!({encoded:?}), \
             symbols: &[\n{symbols}    ] }},\n",
            file.name(),
            file.dependency,
        );
    }
    fs::write(out.join("descriptors.rs"), table + "]\n").expect("it can be written");
}

/// The full names of everything that `file` declares.
fn symbols(file: &FileDescriptorProto) -> BTreeSet<String> {
    let mut symbols = BTreeSet::new();
    for service in &file.service {
        let name = format!("{}.{}", file.package(), service.name());
        symbols.extend(service.method.iter().map(|method| format!("{name}.{}", method.name())));
        symbols.insert(name);
    }
    add_types(file.package(), &file.message_type, &file.enum_type, &mut symbols);
    symbols
}

/// Adds the full names of the types in `scope`, and of everything in them.
fn add_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    symbols: &mut BTreeSet<String>,
) {
    for declared in enums {
        // In protobuf, the values of an enum are in the same scope as the enum itself.
        let names = declared.value.iter().map(|value| value.name()).chain([declared.name()]);
        symbols.extend(names.map(|name| format!("{scope}.{name}")));
    }
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        let fields = message.field.iter().map(|field| field.name());
        let oneofs = message.oneof_decl.iter().map(|oneof| oneof.name());
        symbols.extend(fields.chain(oneofs).map(|inner| format!("{name}.{inner}")));
        add_types(&name, &message.nested_type, &message.enum_type, symbols);
        symbols.insert(name);
    }
}

/// Makes the clients in a generated file use `crates/proto/src/unary.rs`. tonic's generator has no option for that.
fn with_shared_calls(file: Vec<u8>) -> Vec<u8> {
    let Ok(text) = str::from_utf8(&file) else { return file };
    text.replace("self.inner.unary(", "crate::unary::call(&mut self.inner, ").into_bytes()
}

#[test]
fn generated_types_are_fresh() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let fresh = tempfile::tempdir().expect("a scratch directory");
    let sources = root.join("../../proto");
    write_descriptors(&sources, fresh.path());
    let descriptors = protox::compile(FILES, [sources]).expect("the files are well formed");
    fs::write(fresh.path().join("tables.rs"), tables(&descriptors)).expect("it can be written");
    let builder = tonic_prost_build::configure().bytes(".").out_dir(fresh.path());
    builder.compile_fds(descriptors).expect("types can be made");
    let kept = root.join("src/generated");
    for file in fs::read_dir(fresh.path()).expect("it can be listed") {
        let name = file.expect("a listed file").file_name();
        let made =
            with_shared_calls(fs::read(fresh.path().join(&name)).expect("it was just written"));
        let kept = kept.join(&name);
        if std::env::var_os("QUORATE_BLESS").is_some() {
            fs::write(&kept, &made).expect("the repository can be written");
        }
        let is_fresh = fs::read(&kept).is_ok_and(|kept| kept == made);
        assert!(
            is_fresh,
            "{kept:?} is out of date: QUORATE_BLESS=1 cargo test -p quorate-proto-generator"
        );
    }
}
