//! gRPC methods as labels of metrics.

/// The type of a gRPC method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A single request and a single response.
    Unary,
    /// A single request and many responses.
    ServerStream,
    /// Many requests and responses.
    BidiStream,
}

/// The name and type of a gRPC method.
#[derive(Debug, Clone, Copy)]
pub struct MethodName {
    /// The full name of the service.
    pub service: &'static str,
    /// The name of the method.
    pub name: &'static str,
    /// The type.
    pub kind: Kind,
}

/// The labels of a method's metrics.
pub(super) fn labels(MethodName { service, name, kind }: &MethodName) -> String {
    let kind = match kind {
        Kind::Unary => "unary",
        Kind::ServerStream => "server_stream",
        Kind::BidiStream => "bidi_stream",
    };
    format!("grpc_method=\"{name}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")
}
