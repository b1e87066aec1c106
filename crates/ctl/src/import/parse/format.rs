//! The formats of files, the parser of each, and what a file's name says about its format.

use std::path::Path;

use clap::ValueEnum;

use super::entries::{Entries, Problem};
use super::{consul, dotenv, json, properties, toml, tree, yaml};

/// The remedy for a file whose name does not give its format.
pub(super) const UNKNOWN: &str = "name the format with --format=yaml, --format=json, --format=toml, --format=properties or --format=env";

/// The formats that `import` reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FileFormat {
    #[value(alias = "yml")]
    Yaml,
    Json,
    Toml,
    Properties,
    #[value(alias = "dotenv")]
    Env,
    Consul,
}

impl FileFormat {
    /// The format that the last known extension suggests, as in `app.toml.example`. Fails for other formats of settings.
    pub(super) fn of_path(path: &Path) -> Result<Option<Self>, Problem> {
        let name = lower_case_name(path);
        // In `.env.tf` and `.env.xml-service`, the suffix names an environment.
        let is_other = [Self::Yaml, Self::Toml, Self::Properties].iter().any(|it| it.selects(path));
        if name.starts_with(".env.") && !is_other {
            return Ok(Some(Self::Env));
        }
        let extensions = name.split_once('.').unwrap_or_default().1;
        for extension in extensions.rsplit('.') {
            // Ignore the ends of `a.toml~` and `php.ini-production`.
            let extension = extension.split(|c: char| !c.is_alphanumeric()).next();
            return match extension.unwrap_or_default() {
                "yaml" | "yml" => Ok(Some(Self::Yaml)),
                "json" | "jsonc" | "jsonl" => Ok(Some(Self::Json)),
                "toml" => Ok(Some(Self::Toml)),
                "properties" => Ok(Some(Self::Properties)),
                "env" => Ok(Some(Self::Env)),
                // These formats resemble others, in which their lines have another meaning.
                extension @ ("ini" | "cnf" | "conf" | "config" | "cfg" | "props" | "hcl" | "tf"
                | "tfvars" | "hocon" | "xml" | "csv" | "tsv") => {
                    let reason =
                        format!("a .{extension} file may have an unsupported format; {UNKNOWN}");
                    Err(Problem::new(1, reason))
                }
                _ => continue,
            };
        }
        Ok(None)
    }

    /// The extensions of the files that a directory stands for. Formats other than YAML and JSON must be requested: a
    /// `.env` file usually holds local secrets, and `Cargo.toml` or `gradle.properties` belong to a build.
    pub(crate) fn extensions(self) -> &'static [&'static str] {
        match self {
            Self::Yaml | Self::Json | Self::Consul => &[".yaml", ".yml", ".json"],
            Self::Toml => &[".toml"],
            Self::Properties => &[".properties"],
            Self::Env => &[".env"],
        }
    }

    /// Whether the name suggests settings, in a format that `import` reads or in another.
    pub(crate) fn is_for_settings(path: &Path) -> bool {
        let name = lower_case_name(path);
        [".conf", ".config", ".cfg", ".ini", ".props"].iter().any(|it| name.ends_with(it))
            || Self::value_variants().iter().any(|it| it.selects(path))
    }

    /// Whether the import of a directory includes this file.
    pub(crate) fn selects(self, path: &Path) -> bool {
        let name = lower_case_name(path);
        self.extensions().iter().any(|extension| name.ends_with(extension))
            || (self == Self::Env && name.starts_with(".env.") && !Self::Yaml.selects(path))
    }
}

/// Parses text whose format is known, and prepends `prefix` to its keys.
pub(super) fn parse_as(format: FileFormat, text: &str, prefix: &[u8]) -> Result<Entries, Problem> {
    let mut entries = Entries::new(prefix, text.len());
    match format {
        FileFormat::Yaml => tree::flatten(&yaml::parse(text)?, &mut entries)?,
        FileFormat::Json => tree::flatten(&json::parse(text)?, &mut entries)?,
        FileFormat::Toml => tree::flatten(&[toml::parse(text)?], &mut entries)?,
        FileFormat::Properties => properties::parse(text, &mut entries)?,
        FileFormat::Env => dotenv::parse(text, &mut entries)?,
        FileFormat::Consul => consul::convert(&json::parse(text)?, &mut entries)?,
    }
    Ok(entries)
}

fn lower_case_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_lowercase()
}
