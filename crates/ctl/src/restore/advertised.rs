//! Checks `--initial-cluster` as etcd does: every member must have a valid URL, and the URLs of the restored member
//! must match `--initial-advertise-peer-urls`. Host names other than `localhost` are resolved for the comparison.

use std::net::ToSocketAddrs;

/// Checks that the member `name` of `cluster` has the URLs `advertised`. Errors have etcd's texts.
pub(super) fn check(name: &str, cluster: &str, advertised: &str) -> Result<(), String> {
    let pairs = cluster.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let urls = pairs.clone().map(|(_, url)| url).chain(advertised.split(','));
    urls.map(str::trim).try_for_each(check_url)?;
    let listed: Vec<&str> = pairs.filter(|(of, _)| *of == name).map(|(_, url)| url).collect();
    if listed.is_empty() {
        return Err(format!(
            "couldn't find local name {name:?} in the initial cluster configuration"
        ));
    }
    same(&listed, &advertised.split(',').map(str::trim).collect::<Vec<_>>()).map_err(|reason| {
        let listed: Vec<String> = listed.iter().map(|url| format!("{name}={url}")).collect();
        let listed = listed.join(",");
        format!(
            "--initial-cluster has {listed} but missing from --initial-advertise-peer-urls={advertised} ({reason})"
        )
    })
}

/// Checks the form of a peer URL.
fn check_url(url: &str) -> Result<(), String> {
    let (scheme, rest) = url.split_once(':').unwrap_or_default();
    match scheme.to_ascii_lowercase().as_str() {
        "unix" | "unixs" => return Ok(()),
        "http" | "https" => {}
        _ => return Err(format!("URL scheme must be http, https, unix, or unixs: {url}")),
    }
    let authority = rest.strip_prefix("//").unwrap_or_default();
    if authority.contains(['/', '?', '#']) {
        return Err(format!("URL must not contain a path: {url}"));
    }
    let is_valid = |(host, port): (&str, &str)| {
        let is_bare = !host.contains(':') || (host.starts_with('[') && host.ends_with(']'));
        is_bare && port.parse::<u16>().is_ok()
    };
    if authority.rsplit_once(':').is_some_and(is_valid) {
        return Ok(());
    }
    Err(format!("URL address does not have the form \"host:port\": {url}"))
}

fn same(listed: &[&str], advertised: &[&str]) -> Result<(), String> {
    let sorted = |urls: &[&str]| {
        let mut urls: Vec<String> = urls.iter().map(|url| (*url).to_owned()).collect();
        urls.sort_unstable();
        urls
    };
    if sorted(listed) == sorted(advertised) {
        return Ok(());
    }
    if listed.len() != advertised.len() {
        return Err(format!("len({advertised:?}) != len({listed:?})"));
    }
    let all = |urls: &[&str]| urls.iter().map(|url| addresses(url)).collect::<Result<Vec<_>, _>>();
    let advertised = all(advertised)?;
    let listed = all(listed)?;
    for (ones, others) in [(&advertised, &listed), (&listed, &advertised)] {
        for one in ones {
            if !others.iter().any(|other| other.iter().any(|url| one.contains(url))) {
                return Err(format!("resolved urls: {:?} != {:?}", one[0], others[0][0]));
            }
        }
    }
    Ok(())
}

/// Resolves the host of `url`, and returns one URL for each address. The result is never empty.
fn addresses(url: &str) -> Result<Vec<String>, String> {
    let Some((scheme, host)) = url.split_once("://") else {
        return Err(format!("URL must have a scheme: {url}"));
    };
    if scheme.starts_with("unix") || host.starts_with("localhost:") {
        return Ok(vec![url.to_owned()]);
    }
    let failed = |why: String| format!("failed to resolve {url:?} ({why})");
    let found = host.to_socket_addrs().map_err(|error| failed(error.to_string()))?;
    let found: Vec<String> = found.map(|address| format!("{scheme}://{address}")).collect();
    if found.is_empty() { Err(failed("no address".to_owned())) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_equal_their_addresses() {
        for (listed, advertised, is_same) in [
            ("http://localhost:1", "http://localhost:1", true),
            ("http://127.0.0.1:1", "http://127.0.0.1:01", true),
            ("http://[::1]:1", "http://[0::1]:1", true),
            ("http://nowhere.invalid:1", "http://nowhere.invalid:1", true),
            (
                "http://127.0.0.1:1,a=http://127.0.0.1:2",
                "http://127.0.0.1:2, http://127.0.0.1:1",
                true,
            ),
            // As in etcd.
            ("http://localhost:1", "http://127.0.0.1:1", false),
            ("http://127.0.0.1:1", "http://127.0.0.1:2", false),
            ("http://127.0.0.1:1", "https://127.0.0.1:1", false),
            ("http://127.0.0.1:1", "http://127.0.0.1:1,http://127.0.0.1:2", false),
        ] {
            let cluster = format!("b=http://127.0.0.1:9,a={listed}");
            let checked = check("a", &cluster, advertised);
            assert_eq!(checked.is_ok(), is_same, "{listed} {advertised}: {checked:?}");
        }
        assert!(check("c", "a=http://localhost:1", "http://localhost:1").is_err());
    }
}
