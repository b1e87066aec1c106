//! `--quorate-zookeeper-config`: reads the `zoo.cfg` of a ZooKeeper server, so that a member can replace that server.
//!
//! The file is converted to values for `--quorate-zookeeper-urls` and `--quorate-zookeeper-settings`. A setting without
//! effect causes a warning. A setting that would be unsafe to ignore causes an error, unless the member's flags already
//! provide the same protection.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::str::Chars;

use crate::config::error::ConfigError;
use crate::config::url;

/// Settings that have the same name and meaning in `--quorate-zookeeper-settings`.
const HONOURED: &[&str] = &[
    "tickTime",
    "minSessionTimeout",
    "maxSessionTimeout",
    "jute.maxbuffer",
    "maxClientCnxns",
    "admin.enableServer",
    "admin.serverAddress",
    "admin.serverPort",
    "admin.commandURL",
    "skipACL",
    "enforceQuota",
    "extendedTypesEnabled",
    "DigestAuthenticationProvider.superDigest",
    "java.security.auth.login.config",
    "sessionRequireClientSASLAuth",
    "enforce.auth.enabled",
    "enforce.auth.schemes",
    "znode.container.checkIntervalMs",
];

/// Settings without effect: the prefix of their names, and the reason. The first match counts.
const INERT: &[(&str, &str)] = &[
    ("dataDir", "--data-dir sets the data directory"),
    ("dataLogDir", "--wal-dir sets the log directory"),
    ("server.", "--initial-cluster names the members"),
    ("dynamicConfigFile", "--initial-cluster names the members"),
    ("group.", "every voting member has one vote"),
    ("weight.", "every voting member has one vote"),
    ("initLimit", "--election-timeout decides when members give up"),
    ("syncLimit", "--election-timeout decides when members give up"),
    ("connectToLearnerMasterLimit", "--election-timeout decides when members give up"),
    ("snapCount", "--snapshot-count replaces it"),
    ("snapSizeLimitInKb", "--snapshot-count replaces it"),
    ("snapshot.", "snapshots have a format of their own"),
    ("autopurge.", "old files are always removed"),
    ("preAllocSize", "--quorate-wal-segment-bytes replaces it"),
    ("forceSync", "every write is on disk before it is acknowledged"),
    ("maxCnxns", "the number of connections is not limited"),
    ("4lw.commands.whitelist", "all read-only words are allowed; see docs/zookeeper.md"),
    ("admin.", "the admin server has plain HTTP and commands that change nothing"),
    ("metricsProvider.", "metrics are below /metrics of --listen-client-urls"),
    ("reconfigEnabled", "`quoratectl member` changes the members"),
    ("ssl.clientAuth", "--client-cert-auth replaces it"),
    ("ssl.crl", "--client-crl-file replaces it"),
    ("ssl.quorum.crl", "--peer-crl-file replaces it"),
    ("ssl.", "--cert-file, --key-file, --trusted-ca-file and the other TLS flags replace it"),
    ("portUnification", "each port has one protocol"),
    ("client.portUnification", "each port has one protocol"),
    ("authProvider.", "digest, ip, x509 and sasl are built in"),
    ("superUser", "only DigestAuthenticationProvider.superDigest bypasses ACLs"),
    (
        "X509AuthenticationProvider.superUser",
        "only DigestAuthenticationProvider.superDigest bypasses ACLs",
    ),
    ("audit.", "--quorate-audit-log replaces it"),
    ("letAnySaslUserDoX", "ACLs name each user of the JAAS file"),
    ("serverCnxnFactory", "there is one implementation"),
    ("leaderServes", "every member serves clients"),
    ("standaloneEnabled", "one member forms a cluster, too"),
    ("localSessions", "all sessions are known to all members"),
    ("readonlymode.enabled", "members without a majority serve no clients"),
    ("globalOutstandingLimit", "members limit pending requests by themselves"),
    ("electionAlg", "elections follow Raft"),
    ("electionPortBindRetry", "elections follow Raft"),
    ("quorumListenOnAllIPs", "--listen-peer-urls replaces it"),
    ("ipReachableTimeout", "--listen-peer-urls replaces it"),
];

/// The flag values that a `zoo.cfg` was converted to.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ZooCfg {
    /// For `--quorate-zookeeper-urls`.
    pub(crate) urls: String,
    /// For `--quorate-zookeeper-settings`.
    pub(crate) settings: String,
    pub(crate) warnings: Vec<String>,
}

/// How the flags protect connections.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Protection {
    /// Whether clients need a certificate: `--client-cert-auth`.
    pub(crate) of_clients: bool,
    /// Whether members use TLS among themselves.
    pub(crate) of_members: bool,
    /// Whether revoked certificates are refused: `--client-crl-file` and `--peer-crl-file`.
    pub(crate) has_client_crl: bool,
    pub(crate) has_peer_crl: bool,
    /// Whether `--tls-min-version` is TLS 1.3.
    pub(crate) needs_tls_1_3: bool,
    /// Whether `--cipher-suites` is set.
    pub(crate) limits_cipher_suites: bool,
}

/// The settings of a file.
struct Settings {
    /// The settings, keyed by name without the prefix `zookeeper.`. Each holds the name as written in the file, and the
    /// value.
    by_name: BTreeMap<String, (String, String)>,
    /// The line on which each setting starts.
    lines: BTreeMap<String, usize>,
    path: PathBuf,
}

impl Settings {
    /// If a setting appears several times, the last value wins.
    fn read(path: &Path, text: &str) -> Settings {
        let mut settings =
            Settings { by_name: BTreeMap::new(), lines: BTreeMap::new(), path: path.to_owned() };
        for (line, (name, value)) in properties(text) {
            let bare = name.strip_prefix("zookeeper.").unwrap_or(&name).to_owned();
            settings.lines.insert(bare.clone(), line);
            settings.by_name.insert(bare, (name, value));
        }
        settings
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.by_name.get(name).map(|(_, value)| &value[..])
    }

    fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The port in the setting `name`. As in ZooKeeper, 0 means that there is no port.
    fn port(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|port| port.parse::<u16>() != Ok(0))
    }

    /// The error that refuses the setting `name`.
    fn refusal(&self, name: &str, reason: &'static str) -> ConfigError {
        let given = self.by_name.get(name).map_or(name, |(given, _)| given);
        let line = self.lines.get(name).map(|line| format!(", line {line}")).unwrap_or_default();
        let place = format!("{}{line}", self.path.display());
        ConfigError::ZooCfg { place, name: given.to_owned(), reason }
    }

    /// The error for an invalid value of the setting `name`.
    fn invalid(&self, name: &str) -> ConfigError {
        let reason = match self.get(name).is_some_and(|value| value.contains(['#', '!'])) {
            true => "its value is invalid; a comment needs a line of its own",
            false => "its value is invalid",
        };
        self.refusal(name, reason)
    }
}

/// A file that was read.
pub(crate) struct File<'a> {
    pub(crate) path: &'a Path,
    pub(crate) text: &'a str,
    /// Whether a value is valid for a setting.
    pub(crate) accepts: fn(&str, &str) -> bool,
}

/// Converts a file to flags.
pub(crate) fn read(source: &File<'_>, protection: Protection) -> Result<ZooCfg, ConfigError> {
    let file = Settings::read(source.path, source.text);
    check(&file, protection)?;
    check_tls(&file, protection)?;
    check_identities(&file)?;
    let mut settings = Vec::new();
    let mut inert = BTreeMap::new();
    let mut unknown = Vec::new();
    for (bare, (name, value)) in &file.by_name {
        if HONOURED.contains(&&bare[..]) {
            let is_list = bare == "enforce.auth.schemes" && !value.contains('=');
            if value.contains(',') && !is_list {
                return Err(file.refusal(bare, "the value must not contain a comma"));
            }
            if !(source.accepts)(bare, value) {
                return Err(file.invalid(bare));
            }
            settings.push(format!("{bare}={value}"));
        } else if let Some((_, reason)) = INERT.iter().find(|(start, _)| bare.starts_with(start)) {
            inert.entry(*reason).or_insert_with(Vec::new).push(name.as_str());
        } else if !PORTS.contains(&&bare[..]) {
            unknown.push(name.as_str());
        } else if value.contains('#') {
            return Err(file.invalid(bare));
        }
    }
    let verb = |names: &[&str]| if names.len() == 1 { "has" } else { "have" };
    let warning = |names: &[&str], reason: &str| {
        format!("zoo.cfg: {} {} no effect: {reason}", names.join(", "), verb(names))
    };
    let mut warnings: Vec<_> = inert.iter().map(|(reason, names)| warning(names, reason)).collect();
    if !unknown.is_empty() {
        warnings.push(warning(&unknown, "Quorate does not know this setting"));
    }
    let url = |scheme: &str, port: &str, address: Option<&str>| {
        format!("{scheme}://{}:{port}", url::bracketed(address.unwrap_or("0.0.0.0")))
    };
    let plain = match file.port("clientPort") {
        Some(port) => Some(url("zookeeper", port, file.get("clientPortAddress"))),
        None => address_in_servers(&file).map(|(address, port)| url("zookeeper", port, address)),
    };
    let secure = file
        .port("secureClientPort")
        .map(|port| url("zookeepers", port, file.get("secureClientPortAddress")));
    let urls: Vec<String> = plain.into_iter().chain(secure).collect();
    Ok(ZooCfg { urls: urls.join(","), settings: settings.join(","), warnings })
}

/// The settings for the ports and addresses that a server listens on.
const PORTS: [&str; 4] =
    ["clientPort", "clientPortAddress", "secureClientPort", "secureClientPortAddress"];

/// Refuses a security setting unless the flags provide the same protection.
fn check(file: &Settings, protection: Protection) -> Result<(), ConfigError> {
    for name in ["sslQuorum", "quorum.auth.enableSasl", "quorum.auth.serverRequireSasl"] {
        if file.is_on(name) && !protection.of_members {
            let reason = "protect the members' connections with --peer-cert-file";
            return Err(file.refusal(name, reason));
        }
    }
    if file.is_on("skipACL") {
        let reason = "ZooKeeper disables ACLs only with `yes`; set it to yes or no";
        return Err(file.refusal("skipACL", reason));
    }
    if file.get("sasl.serverconfig").is_some_and(|section| section != "Server") {
        let reason = "the users for SASL are those in the section `Server` of the JAAS file";
        return Err(file.refusal("sasl.serverconfig", reason));
    }
    let is_enabled =
        file.get("admin.enableServer").map(|value| !value.eq_ignore_ascii_case("false"));
    let mut names = file.by_name.keys();
    let has_admin_server = is_enabled.unwrap_or(true)
        && names.any(|name| HONOURED.contains(&&name[..]) && name.starts_with("admin."));
    for name in ["admin.forceHttps", "admin.needClientAuth"] {
        if has_admin_server && file.is_on(name) {
            let reason = "the admin server has no TLS; set admin.enableServer=false";
            return Err(file.refusal(name, reason));
        }
    }
    // By default, ZooKeeper requires client certificates.
    let needs_certificates = file
        .get("ssl.clientAuth")
        .is_none_or(|value| !["none", "want"].iter().any(|it| value.eq_ignore_ascii_case(it)));
    if file.port("secureClientPort").is_some() && needs_certificates && !protection.of_clients {
        let reason = "ZooKeeper requires client certificates on this port; set --client-cert-auth and \
                      --trusted-ca-file, or ssl.clientAuth=none";
        return Err(file.refusal("secureClientPort", reason));
    }
    if file.get("peerType").is_some_and(|value| value.eq_ignore_ascii_case("observer")) {
        let reason = "add this member with `quoratectl member add --learner`";
        return Err(file.refusal("peerType", reason));
    }
    Ok(())
}

/// Refuses a TLS setting that is stricter than the flags. Ignoring it would admit clients or members that ZooKeeper
/// refuses.
fn check_tls(file: &Settings, protection: Protection) -> Result<(), ConfigError> {
    let has_tls_clients = file.port("secureClientPort").is_some();
    for (prefix, is_used, has_crl) in [
        ("ssl.", has_tls_clients, protection.has_client_crl),
        ("ssl.quorum.", file.is_on("sslQuorum"), protection.has_peer_crl),
    ] {
        let name = |setting: &str| format!("{prefix}{setting}");
        let protocols = file.get(&name("enabledProtocols"));
        let needs_tls_1_3 = protocols.is_some_and(|it| it.eq_ignore_ascii_case("TLSv1.3"));
        for (setting, is_ignored, reason) in [
            (
                "crl",
                file.is_on(&name("crl")) && !has_crl,
                "name the revoked certificates with --client-crl-file or --peer-crl-file",
            ),
            (
                "ocsp",
                file.is_on(&name("ocsp")),
                "OCSP is not supported; use --client-crl-file or --peer-crl-file instead",
            ),
            (
                "enabledProtocols",
                needs_tls_1_3 && !protection.needs_tls_1_3,
                "set --tls-min-version=TLS1.3",
            ),
            (
                "ciphersuites",
                file.get(&name("ciphersuites")).is_some()
                    && !protection.limits_cipher_suites
                    && !protection.needs_tls_1_3,
                "set --cipher-suites, or --tls-min-version=TLS1.3",
            ),
        ] {
            if is_used && is_ignored {
                return Err(file.refusal(&name(setting), reason));
            }
        }
    }
    if has_tls_clients && file.is_on("ssl.clientHostnameVerification") {
        let reason = "the addresses of clients are not compared with their certificates";
        return Err(file.refusal("ssl.clientHostnameVerification", reason));
    }
    Ok(())
}

/// Refuses a setting under which ZooKeeper gives clients different identities than Quorate does. Existing ACLs would no
/// longer match those clients.
fn check_identities(file: &Settings) -> Result<(), ConfigError> {
    const BUILT_IN: [&str; 4] = ["Digest", "IP", "SASL", "X509"];
    for (name, (_, value)) in &file.by_name {
        let is = |expected: &str| value.eq_ignore_ascii_case(expected);
        let provider = value.strip_prefix("org.apache.zookeeper.server.auth.");
        let provider = provider.and_then(|class| class.strip_suffix("AuthenticationProvider"));
        let reason = match &name[..] {
            "DigestAuthenticationProvider.digestAlg" if !is("SHA1") && !is("SHA-1") => {
                "the scheme digest always uses SHA-1"
            }
            "DigestAuthenticationProvider.enabled" if !is("true") => {
                "the scheme digest cannot be disabled; enforce.auth.schemes can require another one"
            }
            "ssl.authProvider" if !is("x509") => {
                "certificates always give an identity of the scheme x509"
            }
            _ if name.starts_with("kerberos.") && is("true") => "Kerberos is not supported",
            _ if name.starts_with("authProvider.")
                && provider.is_none_or(|it| !BUILT_IN.contains(&it)) =>
            {
                "only the schemes digest, ip, sasl and x509 are supported"
            }
            _ => continue,
        };
        return Err(file.refusal(name, reason));
    }
    Ok(())
}

/// Returns the client address and port from lines such as `server.1=host:2888:3888;127.0.0.1:2181`. All such lines must
/// agree, because the file does not say which line describes this server.
fn address_in_servers(file: &Settings) -> Option<(Option<&str>, &str)> {
    let servers = file.by_name.iter().filter(|(name, _)| name.starts_with("server."));
    let addresses = servers.filter_map(|(_, (_, server))| server.split_once(';'));
    let addresses = addresses.map(|(_, client)| match client.trim().rsplit_once(':') {
        Some((address, port)) => (Some(address).filter(|address| *address != "0.0.0.0"), port),
        None => (None, client.trim()),
    });
    let addresses: BTreeSet<(Option<&str>, &str)> = addresses.collect();
    addresses.first().copied().filter(|_| addresses.len() == 1)
}

/// Parses a Java properties file. Returns the properties in order, each with the number of the line on which it starts.
fn properties(text: &str) -> Vec<(usize, (String, String))> {
    let mut properties = Vec::new();
    let mut line = String::new();
    let mut start = 0;
    for (number, part) in (1..).zip(text.lines()) {
        if line.is_empty() {
            start = number;
        }
        let part = part.trim_start();
        if line.is_empty() && part.starts_with(['#', '!']) {
            continue;
        }
        let slashes = part.len() - part.trim_end_matches('\\').len();
        if slashes % 2 == 1 {
            line.push_str(&part[..part.len() - 1]);
            continue;
        }
        line.push_str(part);
        properties.extend(property(&std::mem::take(&mut line)).map(|it| (start, it)));
    }
    properties.extend(property(&line).map(|it| (start, it)));
    properties
}

/// Splits a line at the first `=`, `:` or white space that is not escaped.
fn property(line: &str) -> Option<(String, String)> {
    let mut name = String::new();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => name.extend(escaped(&mut characters)),
            '=' | ':' => break,
            _ if character.is_whitespace() => {
                let rest = characters.as_str().trim_start();
                characters = rest.strip_prefix(['=', ':']).unwrap_or(rest).chars();
                break;
            }
            _ => name.push(character),
        }
    }
    let mut value = String::new();
    let mut characters = characters.as_str().trim().chars();
    while let Some(character) = characters.next() {
        value.extend(match character {
            '\\' => escaped(&mut characters),
            _ => Some(character),
        });
    }
    (!name.is_empty()).then_some((name, value))
}

/// Decodes an escape sequence whose backslash has already been consumed.
fn escaped(characters: &mut Chars<'_>) -> Option<char> {
    Some(match characters.next()? {
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'u' => {
            let digits: String = characters.by_ref().take(4).collect();
            char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, protection: Protection) -> Result<ZooCfg, ConfigError> {
        let accepts = crate::config::apis::zookeeper::ZooKeeperSettings::accepts;
        super::read(&File { path: Path::new("a/zoo.cfg"), text, accepts }, protection)
    }

    const OPEN: Protection = protection(false);
    const PROTECTED: Protection = protection(true);

    const fn protection(is_on: bool) -> Protection {
        Protection {
            of_clients: is_on,
            of_members: is_on,
            has_client_crl: is_on,
            has_peer_crl: is_on,
            needs_tls_1_3: is_on,
            limits_cipher_suites: is_on,
        }
    }

    /// Regression: `ssl.crl` caused only a warning, and a revoked certificate was admitted.
    #[test]
    fn settings_that_admit_fewer_clients_or_change_identities_are_not_ignored() {
        let certificates = Protection { of_clients: true, of_members: true, ..OPEN };
        for (setting, has_flag) in [
            ("ssl.crl=true", true),
            ("ssl.quorum.crl=true", true),
            ("ssl.enabledProtocols=TLSv1.3", true),
            ("ssl.ciphersuites=TLS_AES_256_GCM_SHA384", true),
            ("ssl.ocsp=true", false),
            ("ssl.clientHostnameVerification=true", false),
            ("ssl.authProvider=own", false),
            ("authProvider.1=com.example.Provider", false),
            ("DigestAuthenticationProvider.digestAlg=SHA-256", false),
            ("DigestAuthenticationProvider.enabled=false", false),
            ("kerberos.removeHostFromPrincipal=true", false),
        ] {
            let text = format!("secureClientPort=2281\nsslQuorum=true\n{setting}");
            let error = read(&text, certificates).unwrap_err().to_string();
            assert!(error.contains(setting.split('=').next().unwrap()), "{error}");
            assert_eq!(read(&text, PROTECTED).is_ok(), has_flag, "{setting}");
        }
        let harmless = "ssl.crl=true\nDigestAuthenticationProvider.digestAlg=SHA1\n\
                        authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
        assert!(read(harmless, OPEN).is_ok());
    }

    #[test]
    fn a_usual_file_gives_ports_settings_and_warnings() {
        let text = "# The number of milliseconds of each tick\r\ntickTime=2000\ninitLimit = 10\nsyncLimit=5\n\
                    dataDir=/var/lib/zookeeper\nclientPort=2181\nmaxSessionTimeout: 60000\n\
                    server.1=zoo1:2888:3888\nserver.2=zoo2:2888:3888\nzookeeper.skipACL=no\nsuperUser=a\nfoo=1\n";
        let found = read(text, OPEN).unwrap();
        assert_eq!(found.urls, "zookeeper://0.0.0.0:2181");
        assert_eq!(found.settings, "maxSessionTimeout=60000,skipACL=no,tickTime=2000");
        let expected = [
            "zoo.cfg: dataDir has no effect: --data-dir sets the data directory",
            "zoo.cfg: initLimit, syncLimit have no effect: --election-timeout decides when members give up",
            "zoo.cfg: server.1, server.2 have no effect: --initial-cluster names the members",
            "zoo.cfg: superUser has no effect: only DigestAuthenticationProvider.superDigest bypasses ACLs",
            "zoo.cfg: foo has no effect: Quorate does not know this setting",
        ];
        assert_eq!(found.warnings, expected);
    }

    #[test]
    fn ports_may_have_addresses_and_stand_in_the_list_of_servers() {
        let urls = |text| read(text, PROTECTED).unwrap().urls;
        let both = "clientPort=1\nclientPortAddress=::1\nsecureClientPort=2\nsecureClientPortAddress=10.0.0.1";
        assert_eq!(urls(both), "zookeeper://[::1]:1,zookeepers://10.0.0.1:2");
        assert_eq!(
            urls("server.1=a:1:2;0.0.0.0:7\nserver.2=b:1:2:participant;7"),
            "zookeeper://0.0.0.0:7"
        );
        assert_eq!(urls("server.1=a:1:2;7\nserver.2=b:1:2;8"), "");
        // Regression: the address was ignored, so the port was open to other machines.
        assert_eq!(urls("server.1=a:1:2;[::1]:7\nserver.2=b:1:2;[::1]:7"), "zookeeper://[::1]:7");
        assert_eq!(urls("server.1=a:1:2;10.0.0.1:7\nserver.2=b:1:2;10.0.0.2:7"), "");
        // Regression: `clientPort=0` opened a plaintext port with a random number.
        assert_eq!(urls("clientPort=0\nsecureClientPort=2"), "zookeepers://0.0.0.0:2");
        assert_eq!(urls("zookeeper.clientPort=1"), "zookeeper://0.0.0.0:1");
    }

    #[test]
    fn protection_is_not_ignored() {
        // Regression: with a prefix, these settings caused only warnings.
        for prefix in ["", "zookeeper."] {
            for text in [
                "sslQuorum=true",
                "quorum.auth.enableSasl=TRUE",
                "secureClientPort=2281",
                "secureClientPort=2281\nssl.clientAuth=need",
                "sasl.serverconfig=Other",
                "skipACL=true",
                "peerType=observer",
                "admin.forceHttps=true\nadmin.serverPort=8080",
            ] {
                let error = read(&format!("{prefix}{text}"), OPEN).unwrap_err().to_string();
                let name = text.split('=').next().unwrap();
                assert!(error.contains(&format!("{prefix}{name}")), "{error}");
            }
        }
        for text in ["sslQuorum=true", "secureClientPort=2281", "sslQuorum=false"] {
            assert!(read(text, PROTECTED).is_ok(), "{text}");
        }
        assert!(read("secureClientPort=2281\nssl.clientAuth=none", OPEN).is_ok());
        assert!(read("admin.enableServer=false\nadmin.forceHttps=true", OPEN).is_ok());
        let enforced = read("enforce.auth.enabled=true\nenforce.auth.schemes=sasl,x509", OPEN);
        assert_eq!(
            enforced.unwrap().settings,
            "enforce.auth.enabled=true,enforce.auth.schemes=sasl,x509"
        );
        let later = "sslQuorum=true\nzookeeper.sslQuorum=false";
        assert!(read(later, OPEN).is_ok(), "the last value counts");
    }

    /// Regression: the error blamed a flag that was not given.
    #[test]
    fn invalid_values_are_reported_with_file_and_line() {
        let error = |text| read(text, OPEN).unwrap_err().to_string();
        assert!(error("clientPort=2181 # usual").contains("line 1: clientPort"));
        let commented = error("# first\r\nclientPort=2181\r\ntickTime=3000  # checked\r\n");
        assert!(commented.contains("a/zoo.cfg, line 3: tickTime"), "{commented}");
        assert!(commented.ends_with("a comment needs a line of its own"), "{commented}");
        assert!(error("a=\\\n b\nmaxClientCnxns=many").contains("line 3: maxClientCnxns"));
    }

    #[test]
    fn properties_are_read_as_in_java() {
        let text = "a=1\n  ! no\nb : 2\nc 3\nd\\=e=\\\\f\\:g\nlong=one \\\n   two\nempty=\n=x\n\
                    \\u0041\\t=\\u00e9\nlast=\\";
        let found = properties(text);
        let found: Vec<(&str, &str)> =
            found.iter().map(|(_, (name, value))| (&name[..], &value[..])).collect();
        let expected = [
            ("a", "1"),
            ("b", "2"),
            ("c", "3"),
            ("d=e", "\\f:g"),
            ("long", "one two"),
            ("empty", ""),
            ("A\t", "é"),
            ("last", ""),
        ];
        assert_eq!(found, expected);
    }
}
