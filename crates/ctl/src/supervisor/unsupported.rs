//! Replaces the supervisor on macOS. Without subreapers, a program's descendants could outlive its lock.

pub(crate) mod job;

use std::process::ExitCode;

use self::job::Job;
use crate::client::Client;
use crate::error::Error;

/// There are no helper processes.
pub(crate) fn run_helper() -> Option<ExitCode> {
    None
}

/// Refuses the job without contacting the cluster.
pub(crate) async fn run(_client: &Client, job: Job<'_>) -> Result<(), Error> {
    Err(Error::BadArgs(format!(
        "running a program needs Linux: on this system, its processes could outlive the {}",
        job.held
    )))
}
