//! The settings of a member, as `quoratectl` needs them to reset or restore it.
//!
//! They are parsed by the same code as [`Config`](super::Config), but each on its own, and without the checks of a start.
//! So a setting that the member would refuse does not prevent its rescue, unless it names a directory.
//!
//! **Invariant:** no name is resolved, and no file is read except the `--config-file`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::flags::{Values, env_name};
use super::syntax::file;
use super::{ConfigError, DEFAULT_NAME, InitialCluster, default_urls, directory, table, url};

/// The settings of a member that is not being started.
#[derive(Debug, Clone, Default)]
pub struct OfflineConfig {
    values: Values,
    /// The settings that the member would refuse, by the name of their flag.
    refused: BTreeMap<String, Refused>,
}

#[derive(Debug, Clone)]
struct Refused {
    text: String,
    error: ConfigError,
}

impl OfflineConfig {
    /// Parses the variables `ETCD_*`, or else the file that `ETCD_CONFIG_FILE` names. The last value of a variable
    /// counts. `read` returns the text of a file.
    pub fn from_env(
        env: impl IntoIterator<Item = (String, String)>,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Self, ConfigError> {
        let env = BTreeMap::from_iter(env);
        let pairs: Vec<(OsString, OsString)> =
            env.iter().map(|(name, text)| (name.into(), text.into())).collect();
        let mut config = Self::default();
        if let Some(path) = config.values.config_file(&pairs) {
            let text = read(&path).map_err(|error| ConfigError::unreadable(&path, &error))?;
            return Self::from_file(&text);
        }
        for flag in table::all() {
            let Some((name, text)) = env.get_key_value(&env_name(flag.name)) else { continue };
            let filled = config.values.fill_from_env([(name.into(), text.into())]);
            config.note(flag.name, text.clone(), filled);
        }
        Ok(config)
    }

    /// Parses the text of a `--config-file`. Fails only if that is not a YAML mapping.
    pub fn from_file(text: &str) -> Result<Self, ConfigError> {
        let mut config = Self::default();
        for (name, value) in file::top_level_settings(text)? {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let settings = file::convert_all(&[(name.clone(), value)].into_iter().collect());
            let filled = settings.map(|settings| config.values.fill_from(settings.into()));
            config.note(&name.to_ascii_lowercase(), text, filled);
        }
        Ok(config)
    }

    fn note(&mut self, flag: &str, text: String, filled: Result<(), ConfigError>) {
        if let Err(error) = filled {
            self.refused.insert(flag.to_owned(), Refused { text, error });
        }
    }

    /// Takes the settings that are missing here from `other`.
    pub fn fill_from(&mut self, mut other: OfflineConfig) {
        other.refused.retain(|flag, _| self.given(flag).is_none());
        self.refused.extend(other.refused);
        self.values.fill_from(other.values);
    }

    /// The directory that `flag` names, such as `data-dir`. There is no default, because that would depend on the
    /// member's working directory.
    pub fn directory(&self, flag: &str) -> Result<Option<PathBuf>, ConfigError> {
        match self.refused.get(flag) {
            Some(refused) => Err(refused.error.clone()),
            None => Ok(directory(&self.values, flag)),
        }
    }

    /// The text of `flag` if it is set, even if the member would refuse it.
    fn given(&self, flag: &str) -> Option<String> {
        let refused = self.refused.get(flag).map(|refused| refused.text.clone());
        refused.or_else(|| self.values.explicit_text(flag))
    }

    /// The name of a member without [`OfflineConfig::members`].
    pub fn name(&self) -> String {
        self.given("name").unwrap_or_else(|| DEFAULT_NAME.to_owned())
    }

    /// The advertised peer URLs of such a member, separated by commas. They may be invalid.
    pub fn peer_urls(&self) -> String {
        const FLAG: &str = "initial-advertise-peer-urls";
        self.given(FLAG).unwrap_or_else(|| {
            let mut values = self.values.clone();
            values.fill_from_tls_dir();
            default_urls::follow_certificates(&mut values).expect("the default URLs are valid");
            url::joined(&values.urls(FLAG))
        })
    }

    /// The value of `--quorate-members`, or else that of `--initial-cluster` unless it has only one member.
    pub fn members(&self) -> Option<String> {
        // A list with a mistake may have several members once it is corrected.
        let is_single =
            |text: &str| InitialCluster::parse(text).is_ok_and(|it| it.names().count() <= 1);
        let cluster = || self.given("initial-cluster").filter(|text| !is_single(text));
        self.given("quorate-members").or_else(cluster)
    }

    /// Whether `--quorate-members` is set.
    pub fn has_host_list(&self) -> bool {
        self.given("quorate-members").is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn variables(line: &str) -> Vec<(String, String)> {
        let pairs = line.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
    }

    fn parse(line: &str) -> OfflineConfig {
        OfflineConfig::from_env(variables(line), |path| panic!("{path:?} is read")).unwrap()
    }

    #[test]
    fn values_are_those_of_the_member() {
        let yaml = "Name: &n a # b\nwal-dir:\nnested:\n  wal-dir: /x\nDATA-DIR: *n\n\
                    peer-transport-security:\n  auto-tls: yes\n";
        let read = |_: &Path| Ok(yaml.to_owned());
        for line in [
            "ETCD_DATA_DIR=/d ETCD_WAL_DIR= ETCD_wal_dir=/x ETCD_NAME=",
            "ETCD_DATA_DIR=/d ETCD_WAL_DIR=/w ETCD_NAME=a ETCD_QUORATE_TLS_DIR=/missing",
            "ETCD_DATA_DIR=/d ETCD_INITIAL_ADVERTISE_PEER_URLS=http://h:2,HTTP://h:1",
            "ETCD_WAL_DIR=/w ETCD_CONFIG_FILE=etcd.yaml",
        ] {
            let member = Config::from_env([""; 0], variables(line), read).unwrap().config;
            let offline = OfflineConfig::from_env(variables(line), read).unwrap();
            assert_eq!(offline.directory("data-dir"), Ok(Some(member.data_dir)), "{line}");
            assert_eq!(offline.directory("wal-dir"), Ok(member.wal_dir), "{line}");
            assert_eq!(offline.name(), member.name, "{line}");
            assert_eq!(offline.peer_urls(), url::joined(&member.initial_advertise_peer_urls));
        }
    }

    #[test]
    fn refused_setting_is_an_error_only_for_a_directory() {
        let line = "ETCD_DATA_DIR=/d ETCD_ELECTION_TIMEOUT=soon ETCD_QUORATE_TLSDIR=/t ETCD_PROXY=on \
                    ETCD_QUORATE_ZOOKEEPER_CONFIG=/missing ETCD_INITIAL_ADVERTISE_PEER_URLS=h:1";
        let yaml = "data-dir: /d\nelection-timeout: soon\npeer-transport-security:\n\
                    initial-advertise-peer-urls: h:1\n";
        for config in [parse(line), OfflineConfig::from_file(yaml).unwrap()] {
            assert_eq!(config.directory("data-dir"), Ok(Some("/d".into())));
            assert_eq!(config.peer_urls(), "h:1");
        }
        let mut config = parse("ETCD_DATA_DIR=/d");
        config.fill_from(OfflineConfig::from_file("data-dir: 1\nWal-Dir: [/w]\nx: 1").unwrap());
        assert_eq!(config.directory("data-dir"), Ok(Some("/d".into())));
        assert!(config.directory("wal-dir").is_err());
    }

    #[test]
    fn only_several_members_or_hosts_are_a_list() {
        for (line, is_list) in [
            ("", false),
            ("ETCD_INITIAL_CLUSTER=a=http://a:1,a=http://a:2", false),
            ("ETCD_INITIAL_CLUSTER=a=http://a:1,b=b:1", true),
            ("ETCD_INITIAL_CLUSTER=a=http://a.invalid:1,b=http://b.invalid:1", true),
            ("ETCD_QUORATE_MEMBERS=a.invalid,b.invalid", true),
        ] {
            assert_eq!(parse(line).members().is_some(), is_list, "{line}");
        }
    }
}
