//! The settings of the member on this machine: from flags, else from the variables `ETCD_*`, else from the file of its
//! service. As for the member, `ETCD_CONFIG_FILE` replaces all other variables.
//!
//! **Invariant:** settings that name another data directory are ignored as a whole. They belong to another member, whose
//! log must not be touched.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::iter::Peekable;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::str::Chars;
use std::{fs, io};

use clap::Args;
use saphyr_parser::{Event, Parser, ScalarStyle};

use crate::error::{Error, at};
use crate::{flags, go, local};

/// The `EnvironmentFile` of the package's service.
const DEFAULT_FILE: &str = "/etc/default/quorate";

/// The flags that select a member of this machine.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct MachineArgs {
    /// Data directory of the member; by default that of its settings
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Its separate log directory; by default that of its settings
    #[arg(long, value_name = "DIR")]
    pub(crate) wal_dir: Option<PathBuf>,
    /// File with its settings; by default the variables ETCD_*, else $QUORATECTL_SETTINGS or /etc/default/quorate
    #[arg(long, value_name = "FILE")]
    pub(crate) settings: Option<PathBuf>,
}

/// Values by the name of their flag, such as `data-dir`. None is empty.
type Values = BTreeMap<String, String>;

/// The settings of one member.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    values: Values,
    /// The values that come from the service's file. Their paths are not relative to this process's directory.
    from_file: BTreeSet<String>,
    args: MachineArgs,
}

impl MachineArgs {
    /// Reads the settings.
    pub(crate) fn load(&self) -> Result<Settings, Error> {
        self.load_with(&flags::environment())
    }

    fn load_with(&self, variables: &[(String, String)]) -> Result<Settings, Error> {
        let mut settings = Settings { args: self.clone(), ..Settings::default() };
        if let Some(file) = &self.settings {
            settings.add(read_file(file)?, true);
            return Ok(settings);
        }
        settings.add(of_variables(variables.iter().cloned())?, false);
        let named = ["QUORATECTL_SETTINGS", "ETCDCTL_SETTINGS"].iter().find_map(|wanted| {
            variables.iter().find(|(name, value)| name == wanted && !value.is_empty())
        });
        let file = Path::new(named.map_or(DEFAULT_FILE, |(_, path)| path));
        if named.is_none() && file.try_exists().is_ok_and(|exists| !exists) {
            return Ok(settings);
        }
        match read_file(file) {
            Ok(values) => settings.add(values, true),
            Err(error) if settings.named_data_dir().is_some() => eprintln!("Warning: {error}"),
            Err(error) => return Err(error),
        }
        Ok(settings)
    }
}

impl Settings {
    /// Adds the values that are still missing, unless they are for another data directory.
    fn add(&mut self, values: Values, is_from_file: bool) {
        if let (Some(ours), Some(theirs)) = (self.named_data_dir(), values.get("data-dir"))
            && resolved(ours) != resolved(Path::new(theirs))
        {
            return;
        }
        for (name, value) in values {
            if is_from_file && !self.values.contains_key(&name) {
                self.from_file.insert(name.clone());
            }
            self.values.entry(name).or_insert(value);
        }
    }

    /// The value of the member's flag `name`.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// The data directory as it is written in the flag or the settings.
    pub(crate) fn named_data_dir(&self) -> Option<&Path> {
        self.args.data_dir.as_deref().or(self.get("data-dir").map(Path::new))
    }

    /// The data directory. It need not exist.
    pub(crate) fn data_dir(&self) -> Result<PathBuf, Error> {
        self.path("data-dir", self.args.data_dir.as_deref())?.ok_or_else(|| Error::Hinted {
            text: "the settings of this machine name no data directory".to_owned(),
            hint: format!(
                "Run this on the member's machine. Pass --data-dir, or --settings if its file is not {DEFAULT_FILE}."
            ),
        })
    }

    /// The separate log directory, if there is one.
    pub(crate) fn wal_dir(&self) -> Result<Option<PathBuf>, Error> {
        self.path("wal-dir", self.args.wal_dir.as_deref())
    }

    fn path(&self, name: &str, flag: Option<&Path>) -> Result<Option<PathBuf>, Error> {
        let Some(path) = flag.or(self.get(name).map(Path::new)) else { return Ok(None) };
        local::check(path)?;
        if flag.is_none() && path.is_relative() && self.from_file.contains(name) {
            return Err(Error::Hinted {
                text: format!(
                    "the {name} {path:?} in the settings depends on the member's working directory"
                ),
                hint: format!("Pass --{name}, or set an absolute path."),
            });
        }
        Ok(Some(path.to_owned()))
    }

    /// The value of `--quorate-members`, or else that of `--initial-cluster` if it has several members.
    pub(crate) fn members(&self) -> Option<&str> {
        let has_several = |cluster: &&str| {
            let names = cluster.split(',').filter_map(|pair| Some(pair.trim().split_once('=')?.0));
            names.collect::<BTreeSet<_>>().len() > 1
        };
        self.get("quorate-members").or(self.get("initial-cluster").filter(has_several))
    }

    /// Whether a majority of members with these settings and without data would form an empty cluster unasked.
    pub(super) fn forms_cluster_unasked(&self) -> bool {
        let repair = self.get("quorate-self-repair").and_then(|text| go::parse_bool(text).ok());
        self.members().is_some()
            && !repair.unwrap_or(self.get("quorate-members").is_some())
            && self.get("initial-cluster-state") != Some("existing")
    }
}

/// `path` without symbolic links, or at least absolute if it does not exist.
pub(super) fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

fn read_file(path: &Path) -> Result<Values, Error> {
    if path.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json") {
        return read_yaml(path);
    }
    of_variables(parse_environment_file(&read_text(path)?))
}

/// Tolerates a byte order mark, and comments in another encoding.
fn read_text(path: &Path) -> Result<String, Error> {
    let bytes = fs::read(path).map_err(|error| unreadable(path, error))?;
    let text = OsStr::from_bytes(&bytes).to_string_lossy();
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n"))
}

fn unreadable(path: &Path, error: io::Error) -> Error {
    Error::Hinted {
        text: format!("cannot read the member's settings in {}", at(path)(error)),
        hint: "Run this as a user who may read them, name another file with --settings, or pass --data-dir."
            .to_owned(),
    }
}

/// The settings among `variables`. The last value of a name counts.
fn of_variables(variables: impl IntoIterator<Item = (String, String)>) -> Result<Values, Error> {
    let flags = variables.into_iter().filter_map(|(name, value)| {
        Some((name.strip_prefix("ETCD_")?.to_lowercase().replace('_', "-"), value))
    });
    let mut values = Values::new();
    values.extend(flags);
    values.retain(|_, value| !value.is_empty());
    match values.get("config-file") {
        Some(path) => read_yaml(Path::new(path)),
        None => Ok(values),
    }
}

/// Parses systemd's `EnvironmentFile`. Also accepts `export`, for files that a start script reads.
fn parse_environment_file(text: &str) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(first) = chars.find(|c| !c.is_whitespace()) {
        let is_comment = first == '#' || first == ';';
        let mut name = String::from(first);
        while let Some(c) = chars.next_if(|c| *c != '\n' && (is_comment || *c != '=')) {
            name.push(c);
        }
        if chars.next() == Some('=') {
            let name = name.strip_prefix("export ").unwrap_or(&name).trim();
            variables.push((name.to_owned(), parse_value(&mut chars)));
        }
    }
    variables
}

/// As in systemd, quotes count only before unquoted text, and `#` starts no comment.
fn parse_value(chars: &mut Peekable<Chars<'_>>) -> String {
    let mut value = String::new();
    loop {
        while chars.next_if(|c| *c == ' ' || *c == '\t').is_some() {}
        let Some(quote) = chars.next_if(|c| *c == '"' || *c == '\'') else { break };
        while let Some(c) = chars.next().filter(|c| *c != quote) {
            let is_escape = c == '\\' && quote == '"';
            match chars.next_if(|next| is_escape && "\"\\`$\n".contains(*next)) {
                Some('\n') => {}
                escaped => value.push(escaped.unwrap_or(c)),
            }
        }
    }
    let mut unquoted = String::new();
    while let Some(c) = chars.next().filter(|c| *c != '\n') {
        unquoted.extend(if c == '\\' { chars.next().filter(|c| *c != '\n') } else { Some(c) });
    }
    value + unquoted.trim_end()
}

/// Reads the top level of a `--config-file`. The scalars of a nested value are joined by commas.
fn read_yaml(path: &Path) -> Result<Values, Error> {
    let text = read_text(path)?;
    let mut values = Values::new();
    let mut anchors = BTreeMap::new();
    let mut depth = 0;
    let mut key = None;
    let mut scalars = Vec::new();
    for event in Parser::new_from_str(&text) {
        let (event, _) = event.map_err(|error| unreadable(path, io::Error::other(error)))?;
        match event {
            Event::MappingStart(..) | Event::SequenceStart(..) => {
                depth += 1;
                continue;
            }
            Event::MappingEnd | Event::SequenceEnd => depth -= 1,
            Event::Scalar(text, ScalarStyle::Plain, ..) if text == "~" || text == "null" => {}
            Event::Scalar(text, _, anchor, _) => {
                anchors.insert(anchor, text.to_string());
                scalars.push(text.to_string());
            }
            Event::Alias(anchor) => scalars.extend(anchors.get(&anchor).cloned()),
            _ => continue,
        }
        if depth == 1 {
            let text = std::mem::take(&mut scalars).join(",");
            match key.take() {
                None => key = Some(text),
                Some(name) => drop(values.insert(name, text)),
            }
        }
    }
    values.retain(|_, value| !value.is_empty());
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The settings of a machine whose service has the file `text`.
    fn load(text: &str, data_dir: Option<&str>, variables: &[(&str, &str)]) -> Settings {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        let named = [("QUORATECTL_SETTINGS", file.path().to_str().unwrap())];
        let variables = variables.iter().chain(&named);
        let variables: Vec<_> = variables.map(|(a, b)| (a.to_string(), b.to_string())).collect();
        let args = MachineArgs { data_dir: data_dir.map(PathBuf::from), ..MachineArgs::default() };
        args.load_with(&variables).unwrap()
    }

    #[test]
    fn file_is_read_as_by_systemd() {
        for (text, expected) in [
            ("\u{feff}ETCD_NAME=a\r\nETCD_X=b\r\n", Some("a")),
            ("# it's\n; ETCD_NAME=b\njunk\n  ETCD_NAME = a b \n#ETCD_NAME=c", Some("a b")),
            ("ETCD_NAME=a\nexport ETCD_NAME='b \\ \"'", Some("b \\ \"")),
            ("ETCD_NAME=\"a\\\"\\n\\\nb\" 'c'", Some("a\"\\nbc")),
            ("ETCD_NAME=a,\\\nb\\ c # it's", Some("a,b c # it's")),
            ("ETCD_X=\"\nETCD_NAME=a\n\"", None),
            ("ETCD_NAME=a\nETCD_NAME=\nETCD_X=b", None),
        ] {
            assert_eq!(load(text, None, &[]).get("name"), expected, "{text:?}");
        }
    }

    #[test]
    fn config_file_replaces_the_variables() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let yaml = "name: &n /a # b\nwal-dir:\nnested:\n  wal-dir: /x\ndata-dir: *n\nquorate-members: [a, b]\n";
        fs::write(&file, yaml).unwrap();
        let text = format!("ETCD_WAL_DIR=/log\nETCD_CONFIG_FILE={}", file.path().display());
        let settings = load(&text, None, &[]);
        assert_eq!(settings.data_dir().unwrap(), Path::new("/a"));
        assert_eq!(settings.wal_dir().unwrap(), None);
        assert_eq!(settings.members(), Some("a,b"));
    }

    #[test]
    fn log_of_another_data_directory_is_ignored() {
        let text = "ETCD_DATA_DIR=/data\nETCD_WAL_DIR=/log";
        for (dir, log) in [("/data/", Some(PathBuf::from("/log"))), ("/other", None)] {
            for settings in
                [load(text, Some(dir), &[]), load(text, None, &[("ETCD_DATA_DIR", dir)])]
            {
                assert_eq!(settings.data_dir().unwrap(), Path::new(dir));
                assert_eq!(settings.wal_dir().unwrap(), log);
            }
        }
    }

    #[test]
    fn directory_is_never_guessed() {
        assert!(load("ETCD_NAME=a", None, &[]).data_dir().is_err());
        assert!(load("ETCD_DATA_DIR=data", None, &[]).data_dir().is_err());
        assert!(load("", None, &[("ETCD_DATA_DIR", "data")]).data_dir().is_ok());
        let missing = [("QUORATECTL_SETTINGS".to_owned(), "/missing/file".to_owned())];
        assert!(MachineArgs::default().load_with(&missing).is_err());
    }

    #[test]
    fn member_with_two_urls_is_no_list() {
        assert_eq!(load("ETCD_INITIAL_CLUSTER=a=u1,a=u2", None, &[]).members(), None);
        assert!(load("ETCD_INITIAL_CLUSTER=a=u1,b=u2", None, &[]).forms_cluster_unasked());
        assert!(!load("ETCD_QUORATE_MEMBERS=a,b", None, &[]).forms_cluster_unasked());
    }
}
