//! Lists of hosts as operators write them, in `--quorate-members` and on the command line of `quoratectl`.

use std::net::IpAddr;

/// Parses names and IP addresses that are separated by commas or spaces. Returns them in their [`canonical`] form, but
/// keeps the final dot of a name, which excludes the resolver's search domains.
///
/// # Errors
/// If the list is empty, has a host twice, or has anything but a host, such as a port or a URL.
pub fn parse_list(text: &str) -> Result<Vec<String>, String> {
    let mut hosts: Vec<String> = Vec::new();
    for word in text.split(|c: char| c == ',' || c.is_whitespace()).filter(|it| !it.is_empty()) {
        let Some(host) = canonical(word) else {
            return Err(format!(
                "{word:?} is not a host name or an IP address; list hosts without schemes and ports, as in m1,m2,m3"
            ));
        };
        if hosts.iter().any(|other| is_equal(other, &host)) {
            return Err(format!("{host} is listed twice"));
        }
        // The C library knows addresses and `localhost` only without the dot.
        let is_absolute =
            word.ends_with('.') && host != "localhost" && host.parse::<IpAddr>().is_err();
        hosts.push(if is_absolute { host + "." } else { host });
    }
    if hosts.is_empty() { Err("the list has no host".to_owned()) } else { Ok(hosts) }
}

/// The form in which hosts are compared: a name in lower case and without a final dot, or an IP address without
/// brackets. `None` if `word` is neither.
pub fn canonical(word: &str) -> Option<String> {
    let bare = word.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(word);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return Some(address.to_string());
    }
    let name = word.strip_suffix('.').unwrap_or(word);
    let is_label = |label: &str| {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        !label.is_empty() && !label.starts_with('-') && label.chars().all(is_valid)
    };
    name.split('.').all(is_label).then(|| name.to_ascii_lowercase())
}

/// Whether two hosts are equal, apart from case and a final dot.
pub fn is_equal(one: &str, other: &str) -> bool {
    one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
}

/// Whether two hosts are equal, or one is the short form of the other, as `m1` is of `m1.example.com`.
pub fn is_same(one: &str, other: &str) -> bool {
    let (Some(one), Some(other)) = (canonical(one), canonical(other)) else { return false };
    let is_short_form = |short: &str, full: &str| {
        full.parse::<IpAddr>().is_err() && full.split('.').next() == Some(short)
    };
    one == other || is_short_form(&one, &other) || is_short_form(&other, &one)
}

/// The entry of `hosts` that `name` stands for: the equal one, or else the only one that [`is_same`].
pub fn find<'h>(hosts: &'h [String], name: &str) -> Option<&'h String> {
    let name = canonical(name)?;
    let equal = hosts.iter().find(|host| is_equal(host, &name));
    equal.or_else(|| only(hosts.iter().filter(|host| is_same(host, &name))))
}

/// The item of `items`, unless there are several.
pub fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_canonical() {
        let hosts = parse_list("M1.Example.com., m2,\r\n[0::1] 10.0.0.3.,localhost.").unwrap();
        assert_eq!(hosts, ["m1.example.com.", "m2", "::1", "10.0.0.3", "localhost"]);
        assert!(parse_list("m1.a,m1.a.").is_err());
        for wrong in ["", " , ", "m1,M1", "m1:2380", "http://m1", "m1=m1", "a..b", "*.b", "m\u{fc}"]
        {
            assert!(parse_list(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn short_name_stands_for_one_full_name() {
        let hosts = parse_list("m1.a.org,m2,m3.a.org,m3.b.org.,10.0.0.1").unwrap();
        let found = |name| find(&hosts, name).map(String::as_str);
        assert_eq!(found("M1"), Some("m1.a.org"));
        assert_eq!(found("m2.a.org"), Some("m2"));
        assert_eq!(found("m3.b.org"), Some("m3.b.org."));
        assert_eq!([found("m3"), found("m1.b.org"), found("10"), found("")], [None; 4]);
    }
}
