//! Builds Lua: the sources of the crate `lua-src` with `quorate.patch`. See `README.md` in this directory.
//!
//! `mlua-sys` also builds Lua, from the unpatched sources. Our library comes first on the linker's command line and is
//! linked as a whole, so the linker takes nothing from the unpatched library. The `external` feature of `mlua-sys`
//! would avoid the second build, but is not used because it makes mlua allocate memory differently. With that feature,
//! scripts at feature level 1 would be aborted at different steps than in earlier releases.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

// Only its sources are used; see `find_sources`.
use lua_src as _;

/// The version in `Cargo.toml`.
const LUA_SRC_VERSION: &str = "551.1.1";
const PATCH: &str = include_str!("quorate.patch");
/// If this variable is set, Lua is built with ASan and UBSan.
const SANITIZE: &str = "QUORATE_SANITIZE_LUA";

fn main() {
    println!("cargo::rerun-if-changed=lua/quorate.patch");
    println!("cargo::rerun-if-env-changed={SANITIZE}");
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    let sources = write_patched(&find_sources(&out_dir), &out_dir.join("lua"));
    let checksum =
        PATCH.bytes().fold(0_u64, |sum, byte| (sum * 257 + u64::from(byte)) % 999_999_937);
    println!("cargo::rustc-env=QUORATE_LUA_PATCH={checksum}");

    let mut build = cc::Build::new();
    build.files(sources).define("LUA_USE_LINUX", None).define("LUAI_PATCH", &*checksum.to_string());
    // Lua detects some signed overflows after the fact. Without `-fwrapv`, the optimizer may drop these checks.
    build.flag("-fwrapv").flag_if_supported("-fno-common").warnings(false);
    // Compute as on x86-64 everywhere. On arm64, `char` is unsigned by default, and the compiler would fuse the
    // multiplication and the subtraction of Lua's `%` operator, which rounds differently.
    build.flag("-fsigned-char").flag("-ffp-contract=off");
    // Optimize in debug builds too, so that tests catch bugs that only appear in optimized code.
    if env::var("OPT_LEVEL").is_ok_and(|level| level == "0" || level == "1") {
        build.opt_level(2);
    }
    if env::var_os(SANITIZE).is_some() {
        build.flag("-fsanitize=address,undefined").flag("-fno-sanitize-recover=all").debug(true);
        println!("cargo::rustc-link-lib=asan");
        println!("cargo::rustc-link-lib=ubsan");
    }
    build.link_lib_modifier("+whole-archive").compile("quorate-lua");
}

/// The directory with Lua's sources, which cargo has downloaded because `lua-src` is a build dependency.
///
/// Runs `cargo metadata` on a stub package that depends only on `lua-src`. Running it on our own workspace would
/// require the dependencies of all tests and platforms, and a build does not download those.
fn find_sources(out_dir: &Path) -> PathBuf {
    let package = out_dir.join("find-lua");
    let manifest = format!(
        "[workspace]\n[package]\nname = \"find-lua\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n\
         [dependencies]\nlua-src = \"={LUA_SRC_VERSION}\"\n"
    );
    let mut errors = String::new();
    // Try to run cargo in `out_dir` and in this package's directory. Cargo searches for its configuration from the
    // working directory upwards, and that configuration may name a mirror or vendored crates.
    for directory in [out_dir, Path::new(".")] {
        // Start afresh: the lock file of an earlier attempt may name crates that are gone.
        drop(fs::remove_dir_all(&package));
        fs::create_dir_all(&package).expect("cargo's output directory can be written");
        fs::write(package.join("Cargo.toml"), &manifest).expect("there is space for a manifest");
        let output = Command::new(env::var_os("CARGO").expect("cargo sets it"))
            .args(["metadata", "--format-version=1", "--offline", "--manifest-path"])
            .arg(package.join("Cargo.toml"))
            .args(["--filter-platform", &env::var("HOST").expect("cargo sets it")])
            .current_dir(directory)
            .output()
            .expect("cargo can be started");
        if let Some(manifest) = manifest_of_lua_src(&output.stdout) {
            return manifest.with_file_name("lua-5.1.5");
        }
        errors += str::from_utf8(&output.stderr).unwrap_or_default();
    }
    panic!("`cargo metadata` does not find lua-src {LUA_SRC_VERSION}:\n{errors}");
}

fn manifest_of_lua_src(metadata: &[u8]) -> Option<PathBuf> {
    let metadata: serde_json::Value = serde_json::from_slice(metadata).ok()?;
    let packages = metadata["packages"].as_array()?;
    let package = packages.iter().find(|package| package["name"] == "lua-src")?;
    package["manifest_path"].as_str().map(PathBuf::from)
}

/// Copies the sources and applies the patch. Returns the C files, sorted so that the same sources give the same
/// library.
fn write_patched(from: &Path, to: &Path) -> Vec<PathBuf> {
    fs::create_dir_all(to).expect("cargo's output directory can be written");
    let mut sources = Vec::new();
    for file in fs::read_dir(from).expect("lua-src contains Lua 5.1.5") {
        let name = file.expect("the folder can be read").file_name();
        let text = fs::read(from.join(&name)).expect("the source can be read");
        fs::write(to.join(&name), text).expect("there is space for the sources");
        sources.push(to.join(name));
    }
    for changes in PATCH.split("\n--- a/").skip(1) {
        let path = to.join(changes.split_whitespace().next().expect("a name follows"));
        let text = fs::read_to_string(&path).expect("the patch names files of Lua");
        fs::write(&path, patched(&text, changes)).expect("there is space for the sources");
    }
    sources.retain(|path| path.extension().is_some_and(|extension| extension == "c"));
    sources.sort();
    sources
}

/// Applies the hunks of a unified diff. Each must match exactly at its line.
fn patched(text: &str, changes: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let mut result = Vec::new();
    let mut next = 0;
    for hunk in changes.split("\n@@ -").skip(1) {
        let start = hunk.split([',', ' ']).next().and_then(|line| line.parse::<usize>().ok());
        let start = start.expect("a hunk begins with the number of its first line") - 1;
        result.extend(&lines[next..start]);
        next = start;
        for line in hunk.lines().skip(1).take_while(|line| !line.starts_with("diff ")) {
            let (sign, line) = line.split_at_checked(1).unwrap_or((" ", ""));
            if sign != "+" {
                assert_eq!(lines.get(next), Some(&line), "the patch does not apply:\n@@ -{hunk}");
                next += 1;
            }
            if sign != "-" {
                result.push(line);
            }
        }
    }
    result.extend(&lines[next..]);
    result.join("\n") + "\n"
}
