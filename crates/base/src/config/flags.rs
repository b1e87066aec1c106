//! Flag values from arguments and the environment, by the rules of Go's `flag` package and etcd.
//!
//! `-name` and `--name` are the same. A value follows `=` or is the next argument; booleans accept only the form with
//! `=`. If a flag is repeated, the last value wins. Parsing stops at `--` or at the first non-flag argument. The
//! environment variables `ETCD_*` set the remaining flags. Setting a flag both on the command line and in the
//! environment is an error, because one of the two values would be ignored silently.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::Duration;

use super::apis::zoo_cfg::{self, Protection};
use super::syntax::values::{self, Kind, Value};
use super::syntax::{file, suggest};
use super::table::{self, Flag, Support};
use super::url::Url;
use super::{ConfigError, ConfigExit, feature_gates, help};
use crate::logging::LogLevel;

/// The environment variable in which a package, such as the container image, passes its default flags. A package cannot
/// use the variables `ETCD_*` for its defaults, because they would conflict with the user's flags.
pub(super) const PACKAGED_FLAGS: &str = "QUORATE_DEFAULT_FLAGS";

/// Flags whose values are never shown. The cluster token is secret because it determines the cluster id, and members
/// recognise each other by that id.
const SECRET_FLAGS: [&str; 4] = [
    "discovery-password",
    "discovery-token",
    "initial-cluster-token",
    "quorate-zookeeper-settings",
];

/// The values of all flags. Flags that are not set have the default from the table.
#[derive(Debug, Clone, Default)]
pub(super) struct Values {
    given: BTreeMap<&'static str, Value>,
    /// The flags in `given` that a package or another flag has set, and not the user.
    derived: BTreeSet<&'static str>,
    warnings: Vec<String>,
    is_from_file: bool,
}

impl From<file::Settings> for Values {
    fn from(settings: file::Settings) -> Self {
        let given = settings.given.into_iter().map(|(flag, value)| (flag.name, value)).collect();
        let warning = |name| format!("unrecognized setting {name} in the configuration file");
        let warnings = settings.unknown.into_iter().map(warning).collect();
        Self { given, warnings, is_from_file: true, ..Self::default() }
    }
}

impl Values {
    /// Parses the arguments after the program name.
    pub(super) fn from_args(args: impl IntoIterator<Item = OsString>) -> Result<Self, ConfigExit> {
        let mut values = Self::default();
        let mut args = args.into_iter().map(|arg| {
            // Refuse arguments that are not UTF-8, even paths, so that all values can be stored as strings.
            arg.into_string().map_err(|arg| ConfigExit::usage(&format!("{arg:?} is not UTF-8")))
        });
        while let Some(arg) = args.next() {
            let arg = arg?;
            if arg == "--" {
                return match args.next() {
                    Some(word) => Err(ConfigError::NotAFlag(word?).into()),
                    None => Ok(values),
                };
            }
            if arg.len() < 2 || !arg.starts_with('-') {
                return Err(ConfigError::NotAFlag(arg).into());
            }
            values.set_from_arg(&arg, &mut args)?;
        }
        Ok(values)
    }

    /// Parses an argument that starts with a dash, and its value if that is the next argument.
    fn set_from_arg(
        &mut self,
        arg: &str,
        rest: &mut impl Iterator<Item = Result<String, ConfigExit>>,
    ) -> Result<(), ConfigExit> {
        let body = arg.strip_prefix("--").unwrap_or(&arg[1..]);
        if body.is_empty() || body.starts_with(['-', '=']) {
            return Err(ConfigExit::usage(&format!("bad flag syntax: {arg}")));
        }
        let (name, mut text) = match body.split_once('=') {
            Some((name, text)) => (name, Some(text.to_owned())),
            None => (body, None),
        };
        let Some(flag) = table::find(name) else {
            if matches!(name, "h" | "help") {
                return Err(ConfigExit::printed(help::text()));
            }
            let hint = suggest::flag(name);
            return Err(ConfigExit::usage(&format!(
                "flag provided but not defined: -{name}{hint}"
            )));
        };
        if text.is_none() && flag.kind.has_optional_value() {
            text = Some("true".to_owned());
        }
        let text = match text {
            Some(text) => text,
            None => rest
                .next()
                .ok_or_else(|| ConfigExit::usage(&format!("flag needs an argument: -{name}")))??,
        };
        let value = values::parse(flag.kind, &text).map_err(|error| {
            ConfigExit::usage(&if flag.kind == Kind::Bool {
                format!("invalid boolean value {text:?} for -{name}: {error}")
            } else {
                format!("invalid value {text:?} for flag -{name}: {error}")
            })
        })?;
        self.given.insert(flag.name, value);
        Ok(())
    }

    /// The configuration file, from the flag or the variable.
    pub(super) fn config_file(&self, env: &[(OsString, OsString)]) -> Option<PathBuf> {
        let flag = OsString::from(self.text("config-file"));
        let variables = env.iter().filter(|(key, _)| key == "ETCD_CONFIG_FILE");
        let mut paths = std::iter::once(&flag).chain(variables.map(|(_, path)| path));
        paths.find(|path| !path.is_empty()).map(PathBuf::from)
    }

    /// Parses the text of a configuration file.
    pub(super) fn from_file(text: &str) -> Result<Self, ConfigError> {
        Ok(file::read(text)?.into())
    }

    /// Takes the flags that are not set here from `other`.
    pub(super) fn fill_from(&mut self, mut other: Values) {
        other.given.retain(|name, _| !self.is_set(name));
        self.given.extend(other.given);
    }

    /// Whether the values are from a configuration file.
    pub(super) fn is_from_file(&self) -> bool {
        self.is_from_file
    }

    /// Sets the remaining flags from the environment variables that start with `ETCD_`.
    pub(super) fn fill_from_env(
        &mut self,
        env: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<(), ConfigError> {
        let env: BTreeMap<String, OsString> = env
            .into_iter()
            .filter_map(|(key, value)| Some((key.into_string().ok()?, value)))
            .collect();
        let flags: BTreeMap<String, &Flag> = table::all().map(|f| (env_name(f.name), f)).collect();
        if let Some(key) =
            env.keys().find(|key| flags.get(*key).is_some_and(|f| self.given.contains_key(f.name)))
        {
            return Err(ConfigError::ShadowedEnv(key.clone()));
        }
        let is_for_tls = |key: &&String| {
            key.starts_with("ETCD_QUORATE_")
                && !flags.contains_key(*key)
                && suggest::flag_of_variable(key) == Some("quorate-tls-dir")
        };
        // Ignoring it would serve in plain text, which no data can reveal at a first start or after a restore.
        if let Some(key) = env.keys().find(is_for_tls) {
            return Err(ConfigError::MisspelledTlsDir(key.clone()));
        }
        for (key, value) in env {
            match flags.get(&key) {
                // As in etcd, only the flag `--version` prints the version; the environment variable does not.
                Some(flag) if flag.name == "version" => {
                    self.warnings.push(format!("cannot set special environment variable {key}"));
                }
                Some(flag) if !value.is_empty() => {
                    let Ok(text) = value.into_string() else {
                        return Err(ConfigError::EnvEncoding(key));
                    };
                    let value = values::parse(flag.kind, &text).map_err(|error| {
                        ConfigError::EnvValue { key, text, reason: error.to_string() }
                    })?;
                    self.given.insert(flag.name, value);
                }
                // As in etcd, an empty variable counts as missing.
                Some(_) => {}
                None => self.warnings.extend(unknown_variable_warning(&key)),
            }
        }
        Ok(())
    }

    /// Applies the flags in [`PACKAGED_FLAGS`]. If the user has set any of these flags, none of them is applied.
    pub(super) fn fill_from_package(&mut self, flags: &OsStr) -> Result<(), ConfigExit> {
        let words = flags.to_str().unwrap_or_default().split_whitespace().map(OsString::from);
        let mut packaged = Self::from_args(words)?;
        if self.is_given("quorate-members") {
            // The package's URLs are for a single member, and would override those that follow from the list.
            packaged.given.retain(|name, _| !name.ends_with("-urls"));
        }
        if packaged.given.keys().all(|name| !self.given.contains_key(name)) {
            self.derived.extend(packaged.given.keys());
            self.given.extend(packaged.given);
        }
        Ok(())
    }

    /// Sets the flags that `--quorate-tls-dir` stands for, unless they are set already.
    pub(super) fn fill_from_tls_dir(&mut self) {
        let dir = PathBuf::from(self.text("quorate-tls-dir"));
        if dir.as_os_str().is_empty() {
            return;
        }
        for flag in ["client-cert-auth", "peer-client-cert-auth"] {
            self.given.entry(flag).or_insert(Value::Bool(true));
        }
        let mut files = vec![
            ("cert-file", "tls.crt"),
            ("key-file", "tls.key"),
            ("peer-cert-file", "tls.crt"),
            ("peer-key-file", "tls.key"),
            ("peer-trusted-ca-file", "ca.crt"),
        ];
        // A trusted CA makes client certificates mandatory, which would undo `--client-cert-auth=false`.
        if self.bool("client-cert-auth") {
            files.push(("trusted-ca-file", "ca.crt"));
        }
        for (flag, file) in files {
            // An empty path counts as unset. Otherwise, an empty CA file would make the member trust the system's CAs.
            if self.text(flag).is_empty() {
                self.given.insert(flag, Value::Text(dir.join(file).display().to_string()));
            }
        }
    }

    /// Sets a flag to a value that follows from `--quorate-members` or from the certificates.
    pub(super) fn set(&mut self, name: &str, text: &str) -> Result<(), ConfigError> {
        let flag = known(name);
        let value = values::parse(flag.kind, text);
        let value = value.map_err(|error| ConfigError::Members(format!("--{name}: {error}")))?;
        self.given.insert(flag.name, value);
        self.derived.insert(flag.name);
        Ok(())
    }

    /// Like [`Values::set`], unless the flag is set already.
    pub(super) fn set_default(&mut self, name: &str, text: &str) -> Result<(), ConfigError> {
        if self.is_set(name) { Ok(()) } else { self.set(name, text) }
    }

    /// Whether the flag has a value that is not empty.
    fn is_set(&self, name: &str) -> bool {
        self.given.get(name).is_some_and(|value| !value.to_string().is_empty())
    }

    /// Whether the user has set the flag to a value that is not empty.
    pub(super) fn is_explicit(&self, name: &str) -> bool {
        self.is_set(name) && !self.derived.contains(name)
    }

    /// The value of such a flag, as text.
    pub(super) fn explicit_text(&self, name: &str) -> Option<String> {
        self.is_explicit(name).then(|| self.get(name).to_string())
    }

    /// Whether the member has a certificate for clients, or with the `prefix` `peer-` for other members.
    pub(super) fn has_certificate(&self, prefix: &str) -> bool {
        self.is_set(&format!("{prefix}cert-file")) || self.bool(&format!("{prefix}auto-tls"))
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Takes the ports and settings of ZooKeeper clients from the text of a `zoo.cfg`. Flags take precedence.
    pub(super) fn fill_from_zoo_cfg(
        &mut self,
        file: &zoo_cfg::File<'_>,
    ) -> Result<(), ConfigError> {
        let protection = Protection {
            of_clients: self.bool("client-cert-auth"),
            of_members: self.has_certificate("peer-"),
            has_client_crl: !self.text("client-crl-file").is_empty(),
            has_peer_crl: !self.text("peer-crl-file").is_empty(),
            needs_tls_1_3: self.text("tls-min-version") == "TLS1.3",
            limits_cipher_suites: !self.text("cipher-suites").is_empty(),
        };
        let found = zoo_cfg::read(file, protection)?;
        self.warnings.extend(found.warnings);
        if !self.is_given("quorate-zookeeper-urls") {
            if found.urls.is_empty() {
                let reason = "it is missing; --quorate-zookeeper-urls can replace it";
                return Err(ConfigError::ZooCfg {
                    place: file.path.display().to_string(),
                    name: "clientPort".to_owned(),
                    reason,
                });
            }
            self.given.insert("quorate-zookeeper-urls", Value::Text(found.urls));
        }
        // If a setting appears twice, the last value wins.
        let settings = [found.settings, self.text("quorate-zookeeper-settings")].join(",");
        self.given.insert("quorate-zookeeper-settings", Value::Text(settings));
        Ok(())
    }

    /// Adds a warning for each flag that has no effect. Returns an error if ignoring a flag would be unsafe.
    pub(super) fn check_support(&mut self) -> Result<(), ConfigError> {
        let names: Vec<&'static str> = self.given.keys().copied().collect();
        for name in names {
            self.rename_flag(name);
        }
        let given: BTreeSet<&'static str> = self.given.keys().copied().collect();
        for flag in given.iter().filter_map(|name| table::find(name)) {
            let name = flag.name;
            match flag.support {
                Support::Works | Support::Ignored | Support::RenamedTo(_) => {}
                Support::Inert(reason) => {
                    self.warnings.push(format!("--{name} has no effect: {reason}"));
                }
                Support::Refused(reason) => {
                    if self.given.get(name) != Some(&default_of(flag)) {
                        return Err(ConfigError::Unsupported { name, reason });
                    }
                }
            }
        }
        for (gate, is_on) in values::gates(&self.text("feature-gates")) {
            let reason = feature_gates::find(&gate).and_then(|known| known.inert);
            if let Some(reason) = reason.filter(|_| is_on) {
                self.warnings.push(format!("the feature gate {gate} has no effect: {reason}"));
            }
        }
        Ok(())
    }

    /// Whether the feature gate is enabled. Its own setting takes precedence over `AllAlpha` or `AllBeta`, which in
    /// turn takes precedence over the default.
    pub(super) fn gate(&self, gate: &str) -> bool {
        let gates = values::gates(&self.text("feature-gates"));
        let find = |wanted| gates.iter().rfind(|(name, _)| name == wanted).map(|(_, is_on)| *is_on);
        let known = feature_gates::find(gate).expect("the gate is known");
        let all = if known.stage == "ALPHA" { "AllAlpha" } else { "AllBeta" };
        find(gate).or_else(|| find(all)).unwrap_or(known.is_on)
    }

    /// Moves the value of a renamed flag from its old name to its new name, unless both names are set.
    fn rename_flag(&mut self, name: &'static str) {
        let Some(Support::RenamedTo(new_name)) = table::find(name).map(|f| f.support) else {
            return;
        };
        let Some(value) = self.given.remove(name) else { return };
        if self.is_given(new_name) {
            self.warnings.push(format!("--{name} is ignored because --{new_name} is set"));
            return;
        }
        self.given.insert(new_name, value);
        self.warnings.push(format!("--{name} is deprecated; use --{new_name}"));
    }

    /// The flags that are set, as `--name=value`. Masks secrets, and values that may contain a URL with credentials.
    pub(super) fn shown(&self) -> Vec<String> {
        let show = |(name, value): (&&str, &Value)| {
            let text = value.to_string();
            let is_secret = SECRET_FLAGS.contains(name) || text.contains('@');
            format!("--{name}={}", if is_secret { "***" } else { &text })
        };
        self.given.iter().map(show).collect()
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        self.warnings
    }

    pub(super) fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    pub(super) fn text(&self, name: &str) -> String {
        match self.get(name) {
            Value::Text(text) => text,
            other => mistyped(name, &other),
        }
    }

    pub(super) fn bool(&self, name: &str) -> bool {
        match self.get(name) {
            Value::Bool(yes) => yes,
            other => mistyped(name, &other),
        }
    }

    pub(super) fn uint(&self, name: &str) -> u64 {
        match self.get(name) {
            Value::Uint(number) => number,
            other => mistyped(name, &other),
        }
    }

    pub(super) fn int(&self, name: &str) -> i64 {
        match self.get(name) {
            Value::Int(number) => number,
            other => mistyped(name, &other),
        }
    }

    pub(super) fn duration(&self, name: &str) -> Duration {
        match self.get(name) {
            Value::Duration(duration) => duration,
            other => mistyped(name, &other),
        }
    }

    pub(super) fn level(&self, name: &str) -> LogLevel {
        match self.get(name) {
            Value::Level(level) => level,
            other => mistyped(name, &other),
        }
    }

    /// As in etcd, an empty list means the default.
    pub(super) fn urls(&self, name: &str) -> Vec<Url> {
        let given = self.given.get(name).filter(|v| **v != Value::Urls(Vec::new()));
        match given.cloned().unwrap_or_else(|| default_of(known(name))) {
            Value::Urls(urls) => urls,
            other => mistyped(name, &other),
        }
    }

    fn get(&self, name: &str) -> Value {
        self.given.get(name).cloned().unwrap_or_else(|| default_of(known(name)))
    }
}

/// The environment variable of a flag.
pub(super) fn env_name(flag: &str) -> String {
    format!("ETCD_{}", flag.to_ascii_uppercase().replace('-', "_"))
}

/// The warning for a variable that sets no flag; `None` if the variable is not meant for the server.
fn unknown_variable_warning(key: &str) -> Option<String> {
    let warning = format!("unrecognized environment variable {key}");
    match suggest::flag_of_variable(key) {
        Some(flag) => Some(format!("{warning}; did you mean {}?", env_name(flag))),
        None => key.starts_with("ETCD_").then_some(warning),
    }
}

fn known(name: &str) -> &'static Flag {
    table::find(name).expect("the flag is in the table")
}

fn default_of(flag: &Flag) -> Value {
    values::parse(flag.kind, flag.default).expect("a test checks all defaults")
}

fn mistyped(name: &str, value: &Value) -> ! {
    panic!("--{name} has the value {value:?}, which does not match the type in the table")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_defaults_are_valid() {
        for flag in table::all() {
            assert!(values::parse(flag.kind, flag.default).is_ok(), "{flag:?}");
        }
    }

    #[test]
    fn guessed_variable_gets_a_warning_with_the_right_name() {
        for (guess, right) in [
            ("QUORATE_REDIS_URLS", "ETCD_QUORATE_REDIS_URLS"),
            ("QUORATE_ZOOKEEPER_URL", "ETCD_QUORATE_ZOOKEEPER_URLS"),
            ("ETCD_DYNAMODB_URLS", "ETCD_QUORATE_DYNAMODB_URLS"),
            ("QUORATE_DATA_DIR", "ETCD_DATA_DIR"),
            ("ETCD_LISTEN_CLIENT_URL", "ETCD_LISTEN_CLIENT_URLS"),
            ("etcd_name", "ETCD_NAME"),
        ] {
            let mut values = Values::default();
            values.fill_from_env([(guess.into(), "secret".into())]).unwrap();
            assert!(values.given.is_empty(), "{guess}");
            let expected =
                format!("unrecognized environment variable {guess}; did you mean {right}?");
            assert_eq!(values.warnings, [expected]);
        }
        // Kubernetes sets the first two for a service named `quorate-client`.
        let others = "QUORATE_CLIENT_PORT QUORATE_CLIENT_SERVICE_HOST QUORATE_DEFAULT_FLAGS QUORATE_DEMO \
                      QUORATE_VERSION QUORATE_ENDPOINTS QUORATECTL_USER REDIS_URLS NAME";
        for key in others.split(' ') {
            assert_eq!(unknown_variable_warning(key), None);
        }
    }

    #[test]
    fn misspelled_tls_directory_is_refused() {
        for key in ["ETCD_QUORATE_TLSDIR", "ETCD_QUORATE_TSL_DIR"] {
            let refusal = Values::default().fill_from_env([(key.into(), "/tls".into())]);
            assert_eq!(refusal, Err(ConfigError::MisspelledTlsDir(key.to_owned())));
        }
        let others = ["QUORATECTL_TLS_DIR", "ETCD_TLS_DIR"].map(|key| (key.into(), "/tls".into()));
        Values::default().fill_from_env(others).unwrap();
    }

    #[test]
    fn flags_are_shown_without_secrets() {
        let line = "--pre-vote --log-level=warn --grpc-keepalive-timeout=1m30s --max-learners=2 \
                    --listen-peer-urls=http://127.0.0.1:2,http://127.0.0.1:1 --discovery-endpoints=u:p@host:1";
        let mut values = Values::from_args(line.split(' ').map(OsString::from)).unwrap();
        let secrets = SECRET_FLAGS.map(|name| (env_name(name).into(), "secret".into()));
        values.fill_from_env(secrets.to_vec()).unwrap();
        let expected = "--discovery-endpoints=*** --discovery-password=*** --discovery-token=*** \
                        --grpc-keepalive-timeout=90s --initial-cluster-token=*** \
                        --listen-peer-urls=http://127.0.0.1:1,http://127.0.0.1:2 --log-level=warn \
                        --max-learners=2 --pre-vote=true --quorate-zookeeper-settings=***";
        assert_eq!(values.shown().join(" "), expected);
    }

    #[test]
    fn names_are_unique_and_renamed_flags_keep_their_type() {
        let mut seen = BTreeSet::new();
        for flag in table::all() {
            assert!(seen.insert(flag.name), "--{} is there twice", flag.name);
            if let Support::RenamedTo(new_name) = flag.support {
                assert_eq!(known(new_name).kind, flag.kind, "--{}", flag.name);
            }
        }
    }
}
