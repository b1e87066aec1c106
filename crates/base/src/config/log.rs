//! The logging flags. Names, units and errors are etcd's.

use std::time::Duration;

use serde_json::Value as Json;

use super::error::ConfigError;
use super::flags::Values;
use crate::logging::{LogFormat, LogOutput, LogSettings, Rotation};

/// The default maximum size of a log file in MB.
const MEGABYTES_MAX: u64 = 100;

/// Parses the logging flags.
pub(super) fn log_settings(values: &Values) -> Result<LogSettings, ConfigError> {
    let format = match values.text("log-format").as_str() {
        "json" => LogFormat::Json,
        "console" => LogFormat::Console,
        other => return Err(ConfigError::LogFormat(other.to_owned())),
    };
    let text = values.text("log-outputs");
    let mut names: Vec<&str> = text.split(',').collect();
    names.sort_unstable();
    names.dedup();
    if names.len() > 1 && names.contains(&"default") {
        return Err(ConfigError::LogOutputDefaultAmongOthers);
    }
    let output = |name: &str| match name {
        "" => Err(ConfigError::LogOutputEmpty),
        "default" | "stderr" => Ok(LogOutput::Stderr),
        "stdout" => Ok(LogOutput::Stdout),
        "systemd/journal" => Ok(LogOutput::Journal),
        path => Ok(LogOutput::File(path.into())),
    };
    let outputs = names.into_iter().map(output).collect::<Result<Vec<_>, _>>()?;
    let rotation = values
        .bool("enable-log-rotation")
        .then(|| rotation(&values.text("log-rotation-config-json"), &outputs));
    let rotation = rotation.transpose()?;
    let audit_file = values.text("quorate-audit-log");
    let audit_file = (!audit_file.is_empty()).then(|| audit_file.into());
    Ok(LogSettings { level: values.level("log-level"), format, outputs, rotation, audit_file })
}

/// Parses `--log-rotation-config-json`. Exactly one of `outputs` must be a file.
///
/// The names of rotated files always contain UTC times, so the option `localtime` is ignored.
fn rotation(text: &str, outputs: &[LogOutput]) -> Result<Rotation, ConfigError> {
    let files = outputs.iter().filter(|output| matches!(output, LogOutput::File(_))).count();
    if files != 1 {
        return Err(ConfigError::RotationWithoutFile);
    }
    let refused = |error: serde_json::Error| ConfigError::RotationSyntax(error.to_string());
    let settings: Json = serde_json::from_str(text).map_err(refused)?;
    let wrong = |found, place: &str, wanted| {
        Err(ConfigError::RotationType { found, place: place.to_owned(), wanted })
    };
    let settings = match settings {
        Json::Object(settings) => settings,
        Json::Null => serde_json::Map::new(),
        other => return wrong(kind(&other), "value", "embed.logRotationConfig"),
    };
    let get = |name: &str| {
        let found = settings.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map_or(&Json::Null, |(_, value)| value)
    };
    let mut numbers = [0; 3];
    for (number, name) in numbers.iter_mut().zip(["maxsize", "maxage", "maxbackups"]) {
        let place = format!("struct field logRotationConfig.Logger.{name}");
        match (get(name), get(name).as_i64()) {
            (Json::Null, _) => {}
            // As in etcd, negative numbers mean 0.
            (_, Some(value)) => *number = u64::try_from(value).unwrap_or(0),
            (other, None) => return wrong(kind(other), &place, "int"),
        }
    }
    for name in ["localtime", "compress"] {
        if !matches!(get(name), Json::Null | Json::Bool(_)) {
            let place = format!("struct field logRotationConfig.Logger.{name}");
            return wrong(kind(get(name)), &place, "bool");
        }
    }
    let [megabytes, days, files] = numbers;
    let megabytes = if megabytes == 0 { MEGABYTES_MAX } else { megabytes };
    Ok(Rotation {
        bytes_max: megabytes.saturating_mul(1 << 20),
        age_max: Duration::from_secs(days.saturating_mul(86_400)),
        files_max: usize::try_from(files).unwrap_or(usize::MAX),
        compress: get("compress") == &Json::Bool(true),
    })
}

/// Go's name for the type of a JSON value.
fn kind(value: &Json) -> String {
    match value {
        Json::Null => "null".to_owned(),
        Json::Bool(_) => "bool".to_owned(),
        Json::Number(number) if number.is_f64() => format!("number {number}"),
        Json::Number(_) => "number".to_owned(),
        Json::String(_) => "string".to_owned(),
        Json::Array(_) => "array".to_owned(),
        Json::Object(_) => "object".to_owned(),
    }
}
