//! What the samples of all APIs have in common.

use std::io;

use super::super::ports::Ports;

/// The names of the users in the sample data.
pub(super) const USERS: [&str; 5] = ["ann", "bob", "chen", "dana", "emil"];

/// The data of one API.
pub(super) trait Sample: Send {
    /// Writes the initial data. Called again if it fails.
    fn create(&mut self, ports: Ports) -> io::Result<()>;

    /// Makes the changes of the step `number`, counted from 0.
    fn step(&mut self, ports: Ports, number: u64) -> io::Result<()>;
}

pub(super) fn random_user() -> &'static str {
    USERS[fastrand::usize(..USERS.len())]
}
