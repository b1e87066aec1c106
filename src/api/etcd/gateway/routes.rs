//! Finds the RPC for a path.

use std::borrow::Cow;

use quorate_grpc::percent_decode;
use quorate_proto::describe::{self, Method};

use crate::api::etcd::methods;

/// The part of `path` after the version prefix. `None` if the path does not belong to the gateway.
pub(super) fn route(path: &str) -> Option<&str> {
    // As in etcd: the prefix of release 3.3 is still accepted.
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

/// The RPC for `path`.
pub(super) fn find(path: &str) -> Option<&'static Method> {
    let mut route = Cow::Borrowed(route(path)?);
    if route.contains('%') {
        route = percent_decode(&route).into();
    }
    let (service, name) = methods::Method::find_in_gateway(&route)?;
    describe::method(&format!("/{service}/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rpc_except_one_has_a_path() {
        let paths = methods::GATEWAY_PATHS.iter().copied().flatten();
        let found = paths.map(|path| {
            let found = find(&format!("/v3/{path}"));
            found.unwrap_or_else(|| panic!("{path} belongs to no RPC of etcd")).path
        });
        let found: Vec<&str> = found.collect();
        let all = describe::METHODS.iter().map(|method| method.path);
        // As in etcd, only RangeStream has no path.
        let missing: Vec<&str> = all.filter(|path| !found.contains(path)).collect();
        assert_eq!(missing, ["/etcdserverpb.KV/RangeStream"]);
    }

    #[test]
    fn accepts_paths_of_older_releases() {
        let called = |path| find(path).map(|method| method.path);
        assert_eq!(called("/v3beta/kv/lease/revoke"), called("/v3/lease/revoke"));
        assert_eq!(called("/v3/kv%2Frange"), called("/v3/kv/range"));
        for unknown in ["/v3alpha/kv/range", "/v3/kv/range/", "/v3/", "/v3/kv", "/version"] {
            assert_eq!(called(unknown), None, "{unknown}");
        }
    }
}
