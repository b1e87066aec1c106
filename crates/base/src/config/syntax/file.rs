//! `--config-file`: etcd's YAML file with the values of flags.
//!
//! Settings are named after their flags. The TLS and socket settings are in sections of their own. Lists are YAML
//! lists, and durations are integers in nanoseconds. As in etcd, names are case-insensitive, and a setting without a
//! value counts as missing. Also as in etcd, the types of all settings are checked before any string value is parsed.
//! Unlike in etcd, unknown settings cause a warning.

use serde_json::{Map, Value as Json};

use super::values::{self, Kind, Value};
use super::yaml;
use crate::config::error::ConfigError;
use crate::config::table::{self, Flag, Support};

/// The settings in a file.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    /// The values by flag.
    pub(crate) given: Vec<(&'static Flag, Value)>,
    /// The names of unknown settings.
    pub(crate) unknown: Vec<String>,
}

/// A section of settings.
struct Section {
    name: &'static str,
    /// The names of etcd's Go types for the section and for the struct that holds its settings. Used in error texts.
    types: [&'static str; 2],
    /// The name of each setting and its flag.
    settings: &'static [(&'static str, &'static str)],
}

const SECTIONS: &[Section] = &[
    Section {
        name: "client-transport-security",
        types: ["embed.securityConfig", "securityConfig.configJSON"],
        settings: &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("auto-tls", "auto-tls"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
            // An extension: etcd's files cannot name a revocation list.
            ("crl-file", "client-crl-file"),
        ],
    },
    Section {
        name: "peer-transport-security",
        types: ["embed.securityConfig", "securityConfig.configJSON"],
        settings: &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
            ("crl-file", "peer-crl-file"),
        ],
    },
    Section {
        name: "socket-options",
        types: ["transport.SocketOpts", "SocketOpts.Config"],
        settings: &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")],
    },
    Section {
        name: "discovery-config",
        types: ["v3discovery.DiscoveryConfig", "DiscoveryConfig.Config"],
        settings: &[("token", "discovery-token")],
    },
];

/// Settings that are lists in a file, and comma-separated strings on the command line.
const LISTS: [&str; 5] = [
    "log-outputs",
    "cipher-suites",
    "client-cert-allowed-hostname",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
];

/// Flags that are not valid as top-level settings. Flags that belong in a section are not valid there either, but are
/// not listed here.
const NOT_IN_FILES: [&str; 6] = [
    "config-file",
    "version",
    "discovery-fallback",
    "v2-deprecation",
    "raft-read-timeout",
    "raft-write-timeout",
];

/// Parses the text of a file.
pub(crate) fn read(text: &str) -> Result<Settings, ConfigError> {
    convert_all(&top_level_settings(text)?)
}

/// The settings and the sections in the text of a file, unchecked.
pub(crate) fn top_level_settings(text: &str) -> Result<Map<String, Json>, ConfigError> {
    match yaml::parse(text).map_err(ConfigError::Yaml)? {
        Json::Null => Ok(Map::new()),
        Json::Object(all) => Ok(all),
        other => Err(type_error(&kind_of(&other, false), "value", "embed.configYAML")),
    }
}

/// Checks those settings and sections, and converts them to the values of flags.
pub(crate) fn convert_all(all: &Map<String, Json>) -> Result<Settings, ConfigError> {
    let mut found = TypedSettings::default();
    for (name, value) in all {
        if let Some(section) = SECTIONS.iter().find(|it| it.name.eq_ignore_ascii_case(name)) {
            found.section(section, value)?;
        } else if let Some(flag) = top_level(name) {
            found.setting(
                flag,
                value,
                &format!("configYAML.{}.{}", owner(flag.name), flag.name),
            )?;
        } else {
            found.unknown.push(name.clone());
        }
    }
    // As in etcd, an empty section is an error, although a missing one is not.
    if all.get("peer-transport-security").is_some_and(Json::is_null) {
        return Err(ConfigError::NoPeerSecurity);
    }
    let texts = found.typed.into_iter().map(|(flag, typed)| match typed {
        TypedValue::Value(value) => Ok((flag, value)),
        TypedValue::Text(text) => Ok((flag, read_text(flag, &text)?)),
    });
    Ok(Settings { given: texts.collect::<Result<_, ConfigError>>()?, unknown: found.unknown })
}

/// Settings whose types have been checked.
#[derive(Default)]
struct TypedSettings {
    typed: Vec<(&'static Flag, TypedValue)>,
    unknown: Vec<String>,
}

/// The value of a setting.
enum TypedValue {
    Value(Value),
    /// A string that still has to be parsed like the value of a flag.
    Text(String),
}

impl TypedSettings {
    fn section(&mut self, section: &Section, value: &Json) -> Result<(), ConfigError> {
        let [own_type, owner] = section.types;
        let settings = match value {
            Json::Null => return Ok(()),
            Json::Object(settings) => settings,
            other => {
                let part = if own_type.starts_with("embed.") { "configJSON" } else { "Config" };
                let place = format!("struct field configYAML.{part}.{}", section.name);
                return Err(type_error(&kind_of(other, false), &place, own_type));
            }
        };
        for (name, value) in settings {
            let known = section.settings.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
            match known.and_then(|(own, flag)| Some((own, table::find(flag)?))) {
                Some((own, flag)) => {
                    self.setting(flag, value, &format!("{owner}.{}.{own}", section.name))?;
                }
                None => self.unknown.push(format!("{}.{name}", section.name)),
            }
        }
        Ok(())
    }

    fn setting(
        &mut self,
        flag: &'static Flag,
        value: &Json,
        place: &str,
    ) -> Result<(), ConfigError> {
        if value.is_null() {
            return Ok(());
        }
        let refused = |(found, wanted): (String, &'static str)| {
            type_error(&found, &format!("struct field {place}"), wanted)
        };
        self.typed.push((flag, convert(flag, value).map_err(refused)?));
        Ok(())
    }
}

/// The flag for a setting that is not in a section.
fn top_level(name: &str) -> Option<&'static Flag> {
    let flag = table::all().find(|flag| flag.name.eq_ignore_ascii_case(name))?;
    let in_section =
        SECTIONS.iter().flat_map(|section| section.settings).any(|(_, own)| *own == flag.name);
    // A flag that is obsolete in etcd is accepted only if it still works in Quorate or has been renamed.
    let is_obsolete =
        table::is_obsolete(flag) && !matches!(flag.support, Support::RenamedTo(_) | Support::Works);
    (!in_section && !is_obsolete && !NOT_IN_FILES.contains(&flag.name)).then_some(flag)
}

/// Converts the value to the type of the flag. The error contains the names of the actual and the expected type.
fn convert(flag: &Flag, value: &Json) -> Result<TypedValue, (String, &'static str)> {
    let wanted = type_of(flag);
    let is_number = !matches!(wanted, "bool" | "string");
    let refused = || (kind_of(value, is_number), wanted);
    if LISTS.contains(&flag.name) {
        let Json::Array(items) = value else { return Err((kind_of(value, false), "[]string")) };
        let text = |item: &Json| {
            item.as_str().map(str::to_owned).ok_or_else(|| (kind_of(item, false), "string"))
        };
        return Ok(TypedValue::Text(
            items.iter().map(text).collect::<Result<Vec<_>, _>>()?.join(","),
        ));
    }
    let typed = match flag.kind {
        Kind::Bool => value.as_bool().map(Value::Bool),
        Kind::Uint => value.as_u64().map(Value::Uint),
        Kind::Uint32 => value.as_u64().filter(|it| *it <= u32::MAX.into()).map(Value::Uint),
        Kind::Int => value.as_i64().map(Value::Int),
        Kind::Duration => {
            return match value.as_i64() {
                Some(nanoseconds) => Ok(TypedValue::Text(format!("{nanoseconds}ns"))),
                None => Err(refused()),
            };
        }
        _ => return value.as_str().map(|it| TypedValue::Text(it.to_owned())).ok_or_else(refused),
    };
    typed.map(TypedValue::Value).ok_or_else(refused)
}

/// Parses `text` as if it were the flag's value on the command line.
fn read_text(flag: &'static Flag, text: &str) -> Result<Value, ConfigError> {
    let name = flag.name;
    match flag.kind {
        // As in etcd, an empty string means the default.
        Kind::OneOf(_) if text.is_empty() => Ok(Value::Text(flag.default.to_owned())),
        Kind::OneOf(words) if !words.contains(&text) => {
            Err(ConfigError::ClusterState(text.to_owned()))
        }
        kind => values::parse(kind, text).map_err(|error| {
            let reason = error.to_string();
            match kind {
                Kind::Urls => ConfigError::FileUrls { name, reason },
                Kind::FeatureGates => ConfigError::FileGates(reason),
                _ => ConfigError::FileValue { name, text: text.to_owned(), reason },
            }
        }),
    }
}

fn type_error(found: &str, place: &str, wanted: &'static str) -> ConfigError {
    ConfigError::FileType { found: found.to_owned(), place: place.to_owned(), wanted }
}

/// Returns the JSON name of the value's type. For a number, the value is appended, as in `number 1.5`, if
/// `is_number_wanted` is set.
fn kind_of(value: &Json, is_number_wanted: bool) -> String {
    match value {
        Json::Null => "null".to_owned(),
        Json::Bool(_) => "bool".to_owned(),
        Json::Number(number) if is_number_wanted => format!("number {number}"),
        Json::Number(_) => "number".to_owned(),
        Json::String(_) => "string".to_owned(),
        Json::Array(_) => "array".to_owned(),
        Json::Object(_) => "object".to_owned(),
    }
}

/// etcd's name for the type of a flag.
fn type_of(flag: &Flag) -> &'static str {
    match (flag.name, flag.kind) {
        ("snapshot-count" | "snapshot-catchup-entries", _) => "uint64",
        ("quota-backend-bytes", _) => "int64",
        (_, Kind::Bool) => "bool",
        (_, Kind::Uint) => "uint",
        (_, Kind::Uint32) => "uint32",
        (_, Kind::Int) => "int",
        (_, Kind::Duration) => "time.Duration",
        _ => "string",
    }
}

/// The name of the Go struct in which etcd declares the flag's setting.
fn owner(flag: &str) -> &'static str {
    match flag {
        "listen-peer-urls"
        | "listen-client-urls"
        | "listen-client-http-urls"
        | "initial-advertise-peer-urls"
        | "advertise-client-urls"
        | "cors"
        | "host-whitelist"
        | "feature-gates" => "configJSON",
        _ => "Config",
    }
}
