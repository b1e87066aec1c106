//! Lua 5.1.5 with a few changes, in place of the crate `lua-src`, which mlua builds.
//!
//! Every member runs every script, and aborts it once it has used too much memory or too many instructions. Both counts
//! must be the same on all members, so nothing in Lua may depend on the addresses of objects. The changes are marked
//! with `quorate` in the sources:
//!
//! - Tables hash objects by a number instead of their address, which would determine when a table grows.
//! - `collectgarbage("work")` returns the work done on top of the usual cost per instruction: a single instruction may
//!   copy, compare or convert megabytes.
//! - `collectgarbage("begin")` begins a script with a memory limit. Memory is counted by what the script allocates, not
//!   by what the allocator reports, so garbage of earlier scripts does not change the instruction at which the limit is
//!   reached.
//! - `collectgarbage("end")` returns whether the script has changed an object that existed before
//!   `collectgarbage("makeold")`. If not, the interpreter can be used again, because the next execution finds the same
//!   objects.
//! - `collectgarbage("id", object)` returns the object's number, by which `pairs` orders objects.
//! - A full collection sweeps once instead of twice.
//! - `%p` and the size of buffers are the same on every machine.

use std::path::PathBuf;
use std::{env, fs};

macro_rules! sources {
    ($($name:literal,)*) => {
        /// The sources with their names. They are embedded in the build script, which therefore also works in a moved
        /// `target/`.
        const SOURCES: &[(&str, &str)] =
            &[$(($name, include_str!(concat!("../lua-5.1.5/", $name))),)*];
    };
}

// Always in this order, so that the same sources give the same library.
sources! {
    "lapi.c", "lapi.h", "lauxlib.c", "lauxlib.h", "lbaselib.c", "lcode.c", "lcode.h", "ldblib.c",
    "ldebug.c", "ldebug.h", "ldo.c", "ldo.h", "ldump.c", "lfunc.c", "lfunc.h", "lgc.c", "lgc.h",
    "linit.c", "liolib.c", "llex.c", "llex.h", "llimits.h", "lmathlib.c", "lmem.c", "lmem.h",
    "loadlib.c", "lobject.c", "lobject.h", "lopcodes.c", "lopcodes.h", "loslib.c", "lparser.c",
    "lparser.h", "lstate.c", "lstate.h", "lstring.c", "lstring.h", "lstrlib.c", "ltable.c",
    "ltable.h", "ltablib.c", "ltm.c", "ltm.h", "lua.h", "luaconf.h", "lualib.h", "lundump.c",
    "lundump.h", "lvm.c", "lvm.h", "lzio.c", "lzio.h",
}

/// The versions of Lua that mlua may request.
#[derive(Debug, Clone, Copy)]
pub enum Version {
    /// The version that Redis uses.
    Lua51,
}
pub use Version::Lua51;

/// Builds Lua.
#[derive(Debug, Default)]
pub struct Build;

/// The built library and its location.
#[derive(Debug)]
pub struct Artifacts {
    library_dir: PathBuf,
    include_dir: PathBuf,
}

impl Build {
    /// A build with the settings that cargo passes to a build script.
    pub fn new() -> Build {
        Build
    }

    /// Compiles the sources.
    pub fn build(&self, Lua51: Version) -> Artifacts {
        let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
        let (include_dir, library_dir) = (out_dir.join("lua-5.1.5"), out_dir.join("lib"));
        fs::create_dir_all(&include_dir).expect("cargo's output directory can be written");
        for (name, source) in SOURCES {
            fs::write(include_dir.join(name), source).expect("there is space for the sources");
        }
        let names = SOURCES.iter().map(|(name, _)| name);
        let sources = names.filter(|name| name.ends_with(".c")).map(|name| include_dir.join(name));
        let mut build = cc::Build::new();
        build.define("LUA_USE_LINUX", None).include(&include_dir).files(sources);
        build.warnings(false).cargo_metadata(false).flag_if_supported("-fno-common");
        build.out_dir(&library_dir).compile("lua5.1");
        Artifacts { library_dir, include_dir }
    }
}

impl Artifacts {
    /// Prints the linker settings for cargo.
    pub fn print_cargo_metadata(&self) {
        // No `rerun-if-changed` is needed: the sources are part of the build script, and cargo runs it again when it is
        // rebuilt.
        println!("cargo:rustc-link-search=native={}", self.library_dir.display());
        println!("cargo:rustc-link-lib=static=lua5.1");
        println!("cargo:include={}", self.include_dir.display());
        println!("cargo:lib={}", self.library_dir.display());
    }
}
