//! The server's binary. The program is in the library, so that `deploy/cargo` can link it, too.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    quorate::program::main()
}
