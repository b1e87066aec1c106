//! Finds the settings of the member on this machine: in flags, else in the variables `ETCD_*`, else in the file of its
//! service. The server's code parses them.
//!
//! **Invariant:** settings that name another data directory are ignored as a whole. They belong to another member, whose
//! log must not be touched.

use std::fmt::Display;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;
use std::{fs, io};

use clap::Args;
use quorate_base::config::OfflineConfig;
use quorate_base::data_dir::has_had_member;
use quorate_etcd_files::text;

use crate::error::Error;
use crate::keys::path::shell_word;
use crate::restore::target::unusable;
use crate::{flags, local};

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

/// The settings of one member.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    pub(crate) config: OfflineConfig,
    /// The part of `config` that is from this process's variables. Only its paths are relative to this process's directory.
    from_variables: OfflineConfig,
    args: MachineArgs,
}

impl MachineArgs {
    /// Reads the settings.
    pub(crate) fn load(&self) -> Result<Settings, Error> {
        self.load_with(&flags::environment())
    }

    /// The flags that were given, each after a space, for a command that the user may copy.
    pub(super) fn to_flags(&self) -> String {
        let all = [
            ("data-dir", &self.data_dir),
            ("wal-dir", &self.wal_dir),
            ("settings", &self.settings),
        ];
        let given = all.into_iter().filter_map(|(name, path)| Some((name, path.as_ref()?)));
        given
            .map(|(name, path)| {
                format!(" --{name}={}", shell_word(path.as_os_str().as_encoded_bytes()))
            })
            .collect()
    }

    fn load_with(&self, variables: &[(String, String)]) -> Result<Settings, Error> {
        let mut settings = Settings { args: self.clone(), ..Settings::default() };
        if let Some(file) = &self.settings {
            settings.add(read_file(file)?);
            return Ok(settings);
        }
        let config = OfflineConfig::from_env(variables.iter().cloned(), read_text);
        settings.add_found(config.map_err(|error| unreadable("$ETCD_CONFIG_FILE", error)))?;
        settings.from_variables = settings.config.clone();
        let named = ["QUORATECTL_SETTINGS", "ETCDCTL_SETTINGS"].iter().find_map(|wanted| {
            variables.iter().find(|(name, value)| name == wanted && !value.is_empty())
        });
        let file = Path::new(named.map_or(DEFAULT_FILE, |(_, path)| path));
        if named.is_none() && file.try_exists().is_ok_and(|exists| !exists) {
            return Ok(settings);
        }
        settings.add_found(read_file(file))?;
        Ok(settings)
    }
}

impl Settings {
    /// Adds the settings that are still missing, unless they are for another data directory.
    fn add(&mut self, config: OfflineConfig) {
        let named = |config: &OfflineConfig| config.directory("data-dir").ok().flatten();
        let ours = self.args.data_dir.clone().or_else(|| named(&self.config));
        if ours
            .zip(named(&config))
            .is_none_or(|(ours, theirs)| resolved(&ours) == resolved(&theirs))
        {
            self.config.fill_from(config);
        }
    }

    /// Like [`Settings::add`], for a file that the operator has not asked for. If it is unreadable, that is an error only
    /// while the data directory is unknown.
    fn add_found(&mut self, found: Result<OfflineConfig, Error>) -> Result<(), Error> {
        match found {
            Ok(config) => self.add(config),
            Err(error) if self.names_data_dir() => eprintln!("Warning: {error}"),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the flag or the settings name a data directory, even one that cannot be used.
    pub(crate) fn names_data_dir(&self) -> bool {
        self.args.data_dir.is_some() || self.config.directory("data-dir") != Ok(None)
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
        let refused =
            |text| Error::Hinted { text, hint: format!("Pass --{name}, or set an absolute path.") };
        let path = match flag {
            Some(path) => Some(path.to_owned()),
            None => self.config.directory(name).map_err(|error| refused(error.to_string()))?,
        };
        let Some(path) = path else { return Ok(None) };
        local::check(&path)?;
        if flag.is_none() && path.is_relative() && self.from_variables.directory(name) == Ok(None) {
            return Err(refused(format!(
                "the {name} {path:?} in the settings depends on the member's working directory"
            )));
        }
        Ok(Some(path))
    }
}

/// Fails unless a member has used `data_dir` or waited in it. The settings that were read may differ from those that the
/// member gets, for example through a drop-in of its unit.
pub(crate) fn check_used(data_dir: &Path) -> Result<(), Error> {
    match has_had_member(data_dir) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::Hinted {
            text: format!("no member has used {}", data_dir.display()),
            hint: "Nothing was changed. Pass the `data_dir` that the member logs at its start as --data-dir. A machine \
                   whose member has never started needs neither a reset nor --prepare."
                .to_owned(),
        }),
        Err(error) => Err(unusable(data_dir, &error)),
    }
}

/// `path` without symbolic links, or at least absolute if it does not exist.
pub(super) fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

/// Reads a `--config-file` or an `EnvironmentFile`, depending on the extension.
fn read_file(path: &Path) -> Result<OfflineConfig, Error> {
    let is_config = path.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json");
    let text = if is_config { read_text(path) } else { read_environment_file(path) };
    let text = text.map_err(|error| unreadable(path.display(), error))?;
    let config = if is_config {
        OfflineConfig::from_file(&text)
    } else {
        let variables = parse_environment_file(&text.replace("\r\n", "\n"));
        let has_name = |start: &str| variables.iter().any(|(name, _)| name.starts_with(start));
        if has_name("export") && !has_name("ETCD_") {
            return Err(unreadable(
                path.display(),
                "all its lines have `export`, which systemd ignores",
            ));
        }
        OfflineConfig::from_env(variables, read_text)
    };
    config.map_err(|error| unreadable(path.display(), error))
}

fn read_text(path: &Path) -> io::Result<String> {
    text::read(&fs::read(path)?)
}

/// Like [`read_text`], but a comment may be in any encoding, as it may for systemd.
fn read_environment_file(path: &Path) -> io::Result<String> {
    let mut bytes = fs::read(path)?;
    for line in bytes.split_mut(|byte| *byte == b'\n') {
        let is_comment = matches!(line.trim_ascii_start(), [b'#' | b';', ..]);
        if is_comment && str::from_utf8(line).is_err() {
            line.fill(b'#');
        }
    }
    text::read(&bytes)
}

fn unreadable(source: impl Display, error: impl Display) -> Error {
    Error::Hinted {
        text: format!("cannot read the member's settings in {source}: {error}"),
        hint: "Correct the file, run this as a user who may read it, name another file with --settings, or pass --data-dir."
            .to_owned(),
    }
}

/// Parses systemd's `EnvironmentFile`. That is no shell script: a line with `export` sets no variable of the member.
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
            variables.push((name.trim().to_owned(), parse_value(&mut chars)));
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

    /// Regression: `backup restore` used the defaults instead, and so restored one member to another directory.
    #[test]
    fn shell_script_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "export ETCD_NAME=a\nexport ETCD_DATA_DIR=/a\n").unwrap();
        let error = read_file(file.path()).map(drop).unwrap_err().to_string();
        assert!(error.contains("`export`"), "{error}");
    }

    /// Regression: the member started with such a file, but could not be reset.
    #[test]
    fn only_comments_may_have_another_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, b" # f\xfcr a\r\n; \xe9\nETCD_NAME=a\n").unwrap();
        assert_eq!(read_file(file.path()).unwrap().name(), "a");
        fs::write(&file, b"# f\xfcr a\nETCD_DATA_DIR=/\xe9\n").unwrap();
        let error = read_file(file.path()).map(drop).unwrap_err().to_string();
        assert!(error.contains("line 2"), "{error}");
    }

    #[test]
    fn file_is_read_as_by_systemd() {
        for (text, expected) in [
            ("\u{feff}ETCD_NAME=a\r\nETCD_X=b\r\n", Some("a")),
            ("# it's\n; ETCD_NAME=b\njunk\n  ETCD_NAME = a b \n#ETCD_NAME=c", Some("a b")),
            ("ETCD_NAME=a\nexport ETCD_NAME=b", Some("a")),
            ("ETCD_NAME=a\nETCD_NAME='b \\ \"'", Some("b \\ \"")),
            ("ETCD_NAME=\"a\\\"\\n\\\nb\" 'c'", Some("a\"\\nbc")),
            ("ETCD_NAME=a,\\\nb\\ c # it's", Some("a,b c # it's")),
            ("ETCD_X=\"\nETCD_NAME=a\n\"", None),
            ("ETCD_NAME=a\nETCD_NAME=\nETCD_X=b", None),
        ] {
            assert_eq!(
                load(text, None, &[]).config.name(),
                expected.unwrap_or("default"),
                "{text:?}"
            );
        }
    }

    #[test]
    fn config_file_replaces_the_variables() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let yaml = "name: &n /a # b\nwal-dir:\nnested:\n  wal-dir: /x\ndata-dir: *n\nquorate-members: a,b\npre-vote: 7\n";
        fs::write(&file, yaml).unwrap();
        let text = format!("ETCD_WAL_DIR=/log\nETCD_CONFIG_FILE={}", file.path().display());
        let settings = load(&text, None, &[]);
        assert_eq!(settings.data_dir().unwrap(), Path::new("/a"));
        assert_eq!(settings.wal_dir().unwrap(), None);
        assert_eq!(settings.config.members().as_deref(), Some("a,b"));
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
    fn file_that_is_not_text_is_refused_with_its_line_unless_the_directory_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, b"ETCD_NAME=a\nETCD_DATA_DIR=/gr\xfcn\n").unwrap();
        for variable in ["QUORATECTL_SETTINGS", "ETCD_CONFIG_FILE"] {
            let named = [(variable.to_owned(), file.path().display().to_string())];
            let error = MachineArgs::default().load_with(&named).unwrap_err().to_string();
            assert!(error.contains("line 2"), "{error}");
            let args = MachineArgs { data_dir: Some("/data".into()), ..MachineArgs::default() };
            assert_eq!(args.load_with(&named).unwrap().data_dir().unwrap(), Path::new("/data"));
        }
    }
}
