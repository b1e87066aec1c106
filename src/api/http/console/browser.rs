//! The sender of a request for the data of an API.

use std::net::IpAddr;
use std::sync::Arc;

use quorate_member::{Client, Member};

use super::ports::{Origin, PortRules};

/// The browser that has sent a request, and the member that it reads from.
pub(super) struct Browser<'a> {
    pub(super) member: &'a Arc<Member>,
    pub(super) rules: &'a PortRules,
    pub(super) client: Client,
    /// `0.0.0.0` if the browser's real address is not known.
    pub(super) address: IpAddr,
    pub(super) origin: Origin,
}
