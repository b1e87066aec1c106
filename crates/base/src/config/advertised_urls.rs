//! Compares `--initial-advertise-peer-urls` with the URLs of the member in `--initial-cluster`.
//!
//! As in etcd, a host name matches the address that it resolves to. The exception is `localhost`, which is not
//! resolved. The id of the member depends on the URLs in `--initial-cluster`. The error texts are etcd's.

use std::net::{IpAddr, SocketAddr};

use super::error::ConfigError;
use super::url::{Scheme, Url};

/// Resolves the host of a URL to at least one address, or returns the reason why this fails.
pub type Resolve<'r> = &'r dyn Fn(&Url) -> Result<Vec<SocketAddr>, String>;

/// Checks that the `advertised` URLs of the member `name` match the URLs `listed` for it in the initial cluster.
pub(super) fn check(
    name: &str,
    advertised: &[Url],
    listed: &[Url],
    resolve: Resolve<'_>,
) -> Result<(), ConfigError> {
    let Err(reason) = same(advertised, listed, resolve) else { return Ok(()) };
    let lacking = |urls: &[Url], others: &[Url], before: &str| {
        let lacking = urls.iter().filter(|url| !others.contains(url));
        lacking.map(|url| format!("{before}{url}")).collect::<Vec<_>>().join(",")
    };
    let of_name = format!("{name}=");
    let all_advertised = lacking(advertised, &[], "");
    // The error claims to quote `--initial-cluster`, but prints the advertised URLs. etcd's error does the same.
    let cluster = lacking(advertised, &[], &of_name);
    let unlisted = lacking(advertised, listed, "");
    let unadvertised = lacking(listed, advertised, &of_name);
    Err(if !unadvertised.is_empty() {
        ConfigError::MissingFromAdvertised { unadvertised, advertised: all_advertised, reason }
    } else if !unlisted.is_empty() {
        ConfigError::MissingFromCluster { unlisted, cluster }
    } else {
        ConfigError::AdvertisedMismatch { advertised: all_advertised, cluster, reason }
    })
}

/// Checks that two lists of URLs are equivalent. The error describes the difference.
fn same(ones: &[Url], others: &[Url], resolve: Resolve<'_>) -> Result<(), String> {
    if ones.len() != others.len() {
        return Err(format!("len({}) != len({})", quoted(ones), quoted(others)));
    }
    let as_given = |urls: &[Url]| {
        let mut urls: Vec<String> = urls.iter().map(with_plain_address).collect();
        urls.sort_unstable();
        urls
    };
    if as_given(ones) == as_given(others) {
        return Ok(());
    }
    let resolved = |urls: &[Url]| {
        urls.iter().map(|url| resolved(url, resolve)).collect::<Result<Vec<_>, String>>()
    };
    let ones = resolved(ones)?;
    let others = resolved(others)?;
    // Two hosts match if they have any address in common. etcd compares only one address of each host.
    let meet = |one: &Vec<String>, other: &Vec<String>| one.iter().any(|url| other.contains(url));
    let includes = |ones: &[Vec<String>], others: &[Vec<String>]| {
        others.iter().all(|other| ones.iter().any(|one| meet(one, other)))
    };
    if includes(&ones, &others) && includes(&others, &ones) {
        return Ok(());
    }
    let firsts = |urls: &[Vec<String>]| {
        let mut urls: Vec<String> = urls.iter().flat_map(|urls| urls.first()).cloned().collect();
        urls.sort_unstable();
        urls
    };
    let ones = firsts(&ones);
    let others = firsts(&others);
    let differ = ones.iter().zip(&others).find(|(one, other)| one != other);
    let (one, other) = differ.expect("lists with the same first addresses are equivalent");
    Err(format!("resolved urls: {one:?} != {other:?}"))
}

/// Formats the URL. If its host is an IP address, the address is written in canonical form.
fn with_plain_address(url: &Url) -> String {
    match url.host().parse::<IpAddr>() {
        Ok(address) => with_address(url, SocketAddr::new(address, url.port())),
        Err(_) => url.to_string(),
    }
}

/// Returns one copy of the URL for each address that its host resolves to.
fn resolved(url: &Url, resolve: Resolve<'_>) -> Result<Vec<String>, String> {
    if matches!(url.scheme(), Scheme::Unix | Scheme::Unixs) || url.host() == "localhost" {
        return Ok(vec![url.to_string()]);
    }
    let found = resolve(url);
    let found = found.map_err(|why| format!("failed to resolve {:?} ({why})", url.as_str()))?;
    Ok(found.into_iter().map(|address| with_address(url, address)).collect())
}

fn with_address(url: &Url, address: SocketAddr) -> String {
    let scheme = url.as_str().split("://").next().unwrap_or_default();
    format!("{scheme}://{address}")
}

/// Formats a list of strings like Go's `%q`.
fn quoted(urls: &[Url]) -> String {
    let urls: Vec<String> = urls.iter().map(|url| format!("{:?}", url.as_str())).collect();
    format!("[{}]", urls.join(" "))
}
