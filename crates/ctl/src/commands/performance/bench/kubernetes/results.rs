//! The results of `bench kubernetes`.

use std::io::{self, Write};
use std::time::Duration;

use serde_json::{Value, json};

use super::super::report::{Errors, Latencies};
use super::args::KubernetesArgs;
use super::objects::Resource;
use crate::error::Error;
use crate::print::Format;
use crate::terminal::paint::counted;

/// What a run has measured.
pub(super) struct Results {
    args: KubernetesArgs,
    seed: u64,
    /// How long it took to create the objects.
    pub(super) creation: Duration,
    /// How long objects were updated.
    pub(super) elapsed: Duration,
    pod_updates: Latencies,
    lease_updates: Latencies,
    /// Updates that failed because another client had changed the object.
    pub(super) conflicts: u64,
    /// The times from sending an update to receiving its event.
    pub(super) events: Latencies,
    /// Events that a watcher received twice or out of order.
    pub(super) events_disordered: u64,
    /// Events whose previous value was missing or wrong.
    pub(super) events_without_previous: u64,
    /// The times of whole lists.
    pub(super) lists: Latencies,
    pub(super) compactions: u64,
    pub(super) errors: Errors,
}

impl Results {
    pub(super) fn new(args: &KubernetesArgs, seed: u64) -> Self {
        Results {
            args: args.clone(),
            seed,
            creation: Duration::ZERO,
            elapsed: Duration::ZERO,
            pod_updates: Latencies::new(),
            lease_updates: Latencies::new(),
            conflicts: 0,
            events: Latencies::new(),
            events_disordered: 0,
            events_without_previous: 0,
            lists: Latencies::new(),
            compactions: 0,
            errors: Errors::default(),
        }
    }

    /// Adds a successful update.
    pub(super) fn written(&mut self, resource: Resource, latency: Duration) {
        match resource {
            Resource::Pod => self.pod_updates.record(latency),
            Resource::Lease => self.lease_updates.record(latency),
        }
    }

    /// The number of events of successful updates that have not arrived.
    pub(super) fn events_lost(&self) -> u64 {
        (self.updates() * self.args.watchers).saturating_sub(self.events.len())
    }

    /// Writes the report. Fails if a request failed, or if a watcher did not get every event once.
    pub(super) fn write(&self, out: &mut dyn Write, format: Format) -> Result<(), Error> {
        match format {
            Format::Json => writeln!(out, "{}", self.to_json())?,
            _ => self.write_text(out)?,
        }
        match (self.errors.total(), self.events_lost(), self.events_disordered) {
            (0, 0, 0) => Ok(()),
            (failed, lost, disordered) => Err(Error::General(format!(
                "errors: {failed}, lost events: {lost}, disordered events: {disordered}"
            ))),
        }
    }

    fn updates(&self) -> u64 {
        self.pod_updates.len() + self.lease_updates.len()
    }

    fn updates_per_second(&self) -> f64 {
        self.updates() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    fn to_json(&self) -> Value {
        json!({
            "workload": "kubernetes",
            "pods": self.args.pods,
            "nodes": self.args.nodes,
            "watchers": self.args.watchers,
            "seed": self.seed,
            "creation_seconds": self.creation.as_secs_f64(),
            "seconds": self.elapsed.as_secs_f64(),
            "updates": self.updates(),
            "updates_per_second": self.updates_per_second(),
            "pod_updates": self.pod_updates.to_json(),
            "lease_updates": self.lease_updates.to_json(),
            "conflicts": self.conflicts,
            "events": self.events.to_json(),
            "events_received": self.events.len(),
            "events_lost": self.events_lost(),
            "events_disordered": self.events_disordered,
            "events_without_previous": self.events_without_previous,
            "lists": self.lists.to_json(),
            "compactions": self.compactions,
            "errors": self.errors.to_json(),
        })
    }

    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "kubernetes: {} and {} created in {:.2} s, seed {}",
            counted(self.args.pods, "pod"),
            counted(self.args.nodes, "node"),
            self.creation.as_secs_f64(),
            self.seed,
        )?;
        writeln!(
            out,
            "updates: {} in {:.2} s, {:.0}/s; conflicts: {}; compactions: {}",
            self.updates(),
            self.elapsed.as_secs_f64(),
            self.updates_per_second(),
            self.conflicts,
            self.compactions,
        )?;
        writeln!(
            out,
            "events: {}, {} lost, {} disordered, {} without previous value",
            self.events.len(),
            self.events_lost(),
            self.events_disordered,
            self.events_without_previous,
        )?;
        self.pod_updates.write_line(out, "pod updates")?;
        self.lease_updates.write_line(out, "lease updates")?;
        self.events.write_line(out, "events from the update's start")?;
        self.lists.write_line(out, "lists")?;
        self.errors.write_lines(out)
    }
}
