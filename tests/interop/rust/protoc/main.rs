//! The subset of protoc that prost's build script uses: writes the descriptors of the given files and their imports.
//!
//! `protoc --include_imports --include_source_info -o OUT -I DIR... FILE...`

use std::error::Error;
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    let mut out = None;
    let mut folders = Vec::new();
    let mut files = Vec::new();
    let mut arguments = std::env::args_os().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.to_str() {
            Some("-o") => out = arguments.next(),
            Some("-I") => folders.extend(arguments.next()),
            Some(flag) if flag.starts_with("--") => {}
            _ => files.push(argument),
        }
    }
    let out: OsString = out.ok_or("no -o")?;
    let mut compiler = protox::Compiler::new(folders.iter().map(PathBuf::from))?;
    compiler.include_imports(true).include_source_info(true);
    compiler.open_files(files)?;
    fs::write(out, compiler.file_descriptor_set().encode_to_vec())?;
    Ok(())
}
