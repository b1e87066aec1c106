//! Compares the address of a connecting member with its certificate.
//!
//! As in etcd, the certificate must contain either the member's IP address, or a host name that belongs to this
//! address. A certificate that has neither host names nor IP addresses is valid for every address.
//! `--peer-skip-client-san-verification` disables this check.

use std::fs;
use std::net::{IpAddr, ToSocketAddrs};

use quorate_tasks as tasks;
use quorate_tls::CertificateInfo;

/// Checks that `address` is in the certificate. May use DNS.
///
/// # Errors
/// If the address is not in the certificate. The message is the same as etcd's.
pub async fn verify_address(holder: &CertificateInfo, address: IpAddr) -> Result<(), String> {
    let address = address.to_canonical();
    let names = holder.dns_names.clone();
    if holder.addresses.contains(&address) || (names.is_empty() && holder.addresses.is_empty()) {
        return Ok(());
    }
    let problem = format!("tls: \"{address}\" does not match any of DNSNames {names:?}");
    let is_there = tasks::spawn_blocking(move || is_host(&names, address)).await;
    if is_there.unwrap_or(false) { Ok(()) } else { Err(problem) }
}

/// Whether one of `names` belongs to `address`. Wildcard names require a reverse lookup.
fn is_host(names: &[String], address: IpAddr) -> bool {
    let (wild, plain): (Vec<&String>, Vec<&String>) =
        names.iter().partition(|name| name.starts_with("*."));
    let leads_here = |name: &str| {
        let mut found = (name, 0).to_socket_addrs().into_iter().flatten();
        found.any(|at| at.ip().to_canonical() == address)
    };
    // A certificate cannot say that a name is absolute, and a search domain may have the same name.
    let mut absolute =
        plain.iter().filter(|name| name.contains('.')).map(|name| format!("{name}."));
    if plain.iter().any(|name| leads_here(name)) || absolute.any(|name| leads_here(&name)) {
        return true;
    }
    // The system's resolver reads this file as bytes, so its comments may have any encoding.
    let file = fs::read(HOSTS).unwrap_or_default();
    let text = String::from_iter(file.utf8_chunks().map(|chunk| chunk.valid()));
    let mut hosts = listed_hosts(&text, address);
    hosts.extend(dns_lookup::lookup_addr(&address));
    hosts.iter().map(|host| host.trim_end_matches('.')).any(|host| {
        plain.iter().any(|name| *name == host) || wild.iter().any(|name| host.ends_with(&name[1..]))
    })
}

/// The file with static host names. It is read directly, because the C library's reverse lookup returns only the first
/// name of each line.
const HOSTS: &str = "/etc/hosts";

/// All names of `address` in the text of [`HOSTS`]. Go's reverse lookup also returns all of these names.
fn listed_hosts(text: &str, address: IpAddr) -> Vec<String> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default());
    let mut names = Vec::new();
    for mut words in lines.map(str::split_whitespace) {
        if words.next().and_then(|word| word.parse().ok()) == Some(address) {
            names.extend(words.map(str::to_owned));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_have_all_their_names() {
        let text =
            "# m0\n127.0.0.1 localhost\n10.0.0.1\tm1 m1.example.com # m9\nx y\n\n10.0.0.1 one\n";
        let names = listed_hosts(text, "10.0.0.1".parse().unwrap());
        assert_eq!(names, ["m1", "m1.example.com", "one"]);
    }
}
