//! `--discovery-srv`: endpoints from the SRV records of a domain.

use quorate_dns_srv::Resolver;

use crate::error::Error;
use crate::flags::GlobalFlags;

/// If the flags name a domain, replaces the endpoints with those of its SRV records.
pub(crate) fn with_discovered(flags: GlobalFlags) -> Result<GlobalFlags, Error> {
    if flags.discovery_srv.is_empty() {
        return Ok(flags);
    }
    let resolver = Resolver::of_system();
    let found = discover(&resolver, &flags.discovery_srv, &flags.discovery_srv_name)?;
    let (mut endpoints, insecure): (Vec<_>, Vec<_>) = found
        .into_iter()
        .partition(|endpoint| flags.insecure_discovery || endpoint.starts_with("https:"));
    for endpoint in insecure {
        eprintln!("ignoring discovered insecure endpoint {endpoint:?}");
    }
    // As in etcdctl, the endpoints of the command line are used if no record qualifies.
    if endpoints.is_empty() {
        endpoints.clone_from(&flags.endpoints);
    }
    Ok(GlobalFlags { endpoints, ..flags })
}

fn discover(resolver: &Resolver, domain: &str, suffix: &str) -> Result<Vec<String>, Error> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let mut endpoints = Vec::new();
    let mut errors = Vec::new();
    for (service, scheme) in [("etcd-client-ssl", "https"), ("etcd-client", "http")] {
        match resolver.services(&format!("{service}{suffix}"), domain) {
            Ok(services) => endpoints
                .extend(services.iter().map(|it| format!("{scheme}://{}:{}", it.host, it.port))),
            Err(error) => errors.push(error),
        }
    }
    match &errors[..] {
        [one, other] => Err(Error::General(format!("dns lookup errors: {one} and {other}"))),
        _ => Ok(endpoints),
    }
}
