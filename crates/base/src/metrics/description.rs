//! The metrics that describe this member and its disks.

use std::path::{Path, PathBuf};

use super::text::{Family, escaped};
use crate::release::QUORATE_VERSION;

/// A member's name, and the directories that it writes to.
#[derive(Debug)]
pub(super) struct Description {
    /// The labels of `quorate_member_info`.
    info: String,
    dirs: Vec<PathBuf>,
}

impl Description {
    /// `wal_dir` is the directory of the log if it is not in `data_dir`.
    pub(super) fn new(name: &str, data_dir: &Path, wal_dir: Option<&Path>) -> Description {
        let dirs = [Some(data_dir), wal_dir].into_iter().flatten().map(Path::to_owned).collect();
        Description { info: member_info(name, data_dir), dirs }
    }

    pub(super) fn render(&self, text: &mut String) {
        let info = Family::gauge(
            "quorate_member_info",
            "Release, name and data directory of this member.",
        );
        info.header(text);
        info.sample(text, &self.info, 1);
        let free_bytes = Family::gauge(
            "quorate_disk_free_bytes",
            "Free space of the file system that holds a directory of this member.",
        );
        free_bytes.header(text);
        for dir in &self.dirs {
            // Fails only for a directory that does not exist yet.
            let Ok(disk) = rustix::fs::statvfs(dir) else { continue };
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            let dir = escaped(&dir.display().to_string());
            free_bytes.sample(text, format_args!("dir=\"{dir}\""), free);
        }
    }
}

fn member_info(name: &str, data_dir: &Path) -> String {
    let name = escaped(name);
    let data_dir = escaped(&data_dir.display().to_string());
    format!("release=\"{QUORATE_VERSION}\",name=\"{name}\",data_dir=\"{data_dir}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut info = String::new();
        Description::new("a\"b", Path::new("/data\\x"), None).render(&mut info);
        assert!(info.contains(r#"name="a\"b",data_dir="/data\\x"} 1"#), "{info}");
    }

    #[test]
    fn free_space_is_that_of_each_directory() {
        let dir = tempfile::tempdir().unwrap();
        let mut text = String::new();
        let missing = dir.path().join("missing");
        Description::new("a", dir.path(), Some(&missing)).render(&mut text);
        let free = text.lines().filter(|line| line.starts_with("quorate_disk_free_bytes{"));
        let free: Vec<_> = free.collect();
        let prefix = format!("quorate_disk_free_bytes{{dir=\"{}\"}} ", dir.path().display());
        assert_eq!(free.len(), 1, "{text}");
        assert!(free[0].strip_prefix(&prefix).unwrap().parse::<u64>().unwrap() > 0, "{text}");
    }
}
