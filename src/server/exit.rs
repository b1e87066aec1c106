//! How the process continues once the server has stopped.

use std::process::ExitCode;

/// Why a running server has stopped.
#[derive(Debug, Clone, Copy)]
pub enum ExitReason {
    /// The process should exit with this code.
    Code(ExitCode),
    /// The server received this signal. The process should be terminated by the same signal.
    Signal(i32),
    /// The server repairs itself. The process should start again.
    Restart,
}
