//! `--initial-cluster`: the members of a new cluster, or of the existing cluster that a member joins.
//!
//! A member's URLs in the list must match its `--initial-advertise-peer-urls`. As in etcd, a host name matches the address
//! that it resolves to. The exception is `localhost`, which is not resolved. The id of the member depends on the URLs in
//! the list. The error texts are etcd's.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use super::error::ConfigError;
use super::url::{Scheme, Url, UrlError};
use crate::identity::{ClusterId, MemberId};

/// Resolves the host of a URL to at least one address, or returns the reason why this fails.
pub type Resolve<'r> = &'r dyn Fn(&Url) -> Result<Vec<SocketAddr>, String>;

/// The members by name, each with its sorted peer URLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InitialCluster(BTreeMap<String, Vec<Url>>);

/// A member of the initial cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    /// The id, which all members compute from the flags.
    pub id: MemberId,
    /// Its `--name`.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<Url>,
}

impl InitialCluster {
    /// Parses `name=url,name=url,…`. A member with several URLs is listed once for each.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
        for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            // As in etcd, a missing URL is treated like an empty one.
            let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
            members.entry(name.to_owned()).or_default().push(Url::parse(url)?);
        }
        for urls in members.values_mut() {
            urls.sort_by(|a, b| a.as_str().cmp(b.as_str()));
        }
        Ok(Self(members))
    }

    /// A cluster with a single member.
    pub fn single_member(name: &str, peer_urls: &[Url]) -> Self {
        Self(BTreeMap::from([(name.to_owned(), peer_urls.to_vec())]))
    }

    /// Checks that the member `name` is listed, with URLs that match `advertised` if those are given, and that no URL is
    /// listed twice. `resolve` is called only if a host has different names in the two.
    pub fn check_member(
        &self,
        name: &str,
        advertised: Option<&[Url]>,
        resolve: Resolve<'_>,
    ) -> Result<(), ConfigError> {
        let Some(listed) = self.peer_urls(name) else {
            return Err(ConfigError::NameNotInCluster(name.to_owned()));
        };
        if let Some(advertised) = advertised {
            check_advertised(name, advertised, listed, resolve)?;
        }
        let mut urls: Vec<&Url> = self.all_urls().collect();
        urls.sort();
        if urls.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(ConfigError::DuplicateUrl(self.to_string()));
        }
        Ok(())
    }

    /// The names of the members, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The sorted peer URLs of a member.
    pub fn peer_urls(&self, name: &str) -> Option<&[Url]> {
        self.0.get(name).map(Vec::as_slice)
    }

    /// The URLs of all members.
    pub fn all_urls(&self) -> impl Iterator<Item = &Url> {
        self.0.values().flatten()
    }

    /// The members of a new cluster, ordered by name. Their ids depend on `token`.
    pub fn members(&self, token: &str) -> Vec<InitialMember> {
        self.0
            .iter()
            .map(|(name, urls)| InitialMember {
                id: MemberId::of_initial_member(urls, token),
                name: name.clone(),
                peer_urls: urls.clone(),
            })
            .collect()
    }

    /// The id of the new cluster.
    pub fn cluster_id(&self, token: &str) -> ClusterId {
        let ids: Vec<MemberId> = self.members(token).iter().map(|member| member.id).collect();
        ClusterId::of_members(&ids)
    }
}

impl fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut comma = "";
        for (name, urls) in &self.0 {
            for url in urls {
                write!(f, "{comma}{name}={url}")?;
                comma = ",";
            }
        }
        Ok(())
    }
}

/// Checks that the `advertised` URLs of the member `name` match the URLs `listed` for it in the initial cluster.
fn check_advertised(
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
