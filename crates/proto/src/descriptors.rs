//! The descriptors of the services on the client port, for server reflection.
//!
//! They are generated from the `.proto` files together with the types, and are served as they are.

/// A `.proto` file.
pub struct File {
    /// Its path, as in an import.
    pub name: &'static str,
    /// The paths of the files that it imports.
    pub imports: &'static [&'static str],
    /// Its `google.protobuf.FileDescriptorProto`, with the comments.
    pub encoded: &'static [u8],
    /// The full names of everything that it declares, sorted.
    pub symbols: &'static [&'static str],
}

/// The files with the services of the client port, and their imports.
pub static FILES: &[File] = include!("generated/descriptors.rs");

impl File {
    /// The file with this path.
    pub fn named(name: &str) -> Option<&'static File> {
        FILES.iter().find(|file| file.name == name)
    }

    /// The file that declares the full name `symbol`, which may start with a dot.
    pub fn declaring(symbol: &str) -> Option<&'static File> {
        let symbol = symbol.strip_prefix('.').unwrap_or(symbol);
        FILES.iter().find(|file| file.symbols.binary_search(&symbol).is_ok())
    }

    /// This file, followed by all files that it imports directly or indirectly.
    pub fn with_imports(&'static self) -> Vec<&'static File> {
        let mut files = vec![self];
        let mut next = 0;
        while let Some(&file) = files.get(next) {
            for name in file.imports {
                if files.iter().all(|listed| listed.name != *name) {
                    files.extend(File::named(name));
                }
            }
            next += 1;
        }
        files
    }
}
