//! The etcd sample: a configuration with a history, and workers that hold leases and elect a scheduler.

use std::collections::VecDeque;
use std::io;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::super::http;
use super::super::ports::Ports;
use super::sample::Sample;

/// Keys that are written only once, so that the user's changes to them are not overwritten.
const KEYS: [(&str, &str); 4] = [
    ("demo/greeting", "Hello from Quorate"),
    ("demo/config/color", "blue"),
    ("demo/config/size", "42"),
    ("demo/users/ann", "{\"name\": \"Ann\", \"admin\": true}"),
];

const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];
const LEASE_TTL_SECONDS: u64 = 15;

/// The number of steps after which the scheduler resigns, and the next worker takes over.
const TERM_STEPS: u64 = 10;

/// The number of steps between two changes of the configuration.
const CONFIG_STEPS: u64 = 15;

/// The running workers with their leases, in the order of their candidacy. The first one is the scheduler.
#[derive(Default)]
pub(super) struct Workers(VecDeque<(&'static str, i64)>);

impl Sample for Workers {
    fn create(&mut self, Ports { client, .. }: Ports) -> io::Result<()> {
        for (key, value) in KEYS {
            put(client, key, value, 0)?;
        }
        (0..3).try_for_each(|version| put_limits(client, version))
    }

    fn step(&mut self, Ports { client, .. }: Ports, number: u64) -> io::Result<()> {
        self.renew_leases(client)?;
        for name in WORKERS {
            if self.0.iter().all(|(running, _)| *running != name) {
                self.0.push_back((name, start_worker(client, name)?));
            }
        }
        let (scheduler, lease) = self.0[0];
        let job = json!({"number": number, "scheduler": scheduler});
        put(client, "demo/jobs/latest", &job.to_string(), 0)?;
        if number % TERM_STEPS == TERM_STEPS - 1 {
            call(client, "lease/revoke", &json!({"ID": lease.to_string()}))?;
            self.0.pop_front();
        }
        if number % CONFIG_STEPS == CONFIG_STEPS - 1 {
            put_limits(client, 3 + number / CONFIG_STEPS)?;
        }
        Ok(())
    }
}

impl Workers {
    /// Renews all leases, and forgets the workers whose lease has expired or was revoked.
    fn renew_leases(&mut self, port: u16) -> io::Result<()> {
        for (name, lease) in self.0.clone() {
            let response = call(port, "lease/keepalive", &json!({"ID": lease.to_string()}))?;
            let result =
                response.get("result").ok_or_else(|| io::Error::other(response.to_string()))?;
            if result.get("TTL").is_none() {
                self.0.retain(|(running, _)| *running != name);
            }
        }
        Ok(())
    }
}

/// Registers a worker and makes it a candidate. Returns its lease.
fn start_worker(port: u16, name: &str) -> io::Result<i64> {
    let granted = call(port, "lease/grant", &json!({"TTL": LEASE_TTL_SECONDS}))?;
    let lease = granted["ID"].as_str().and_then(|id| id.parse().ok());
    let lease = lease.ok_or_else(|| io::Error::other(granted.to_string()))?;
    put(port, &format!("demo/workers/{name}"), "ready", lease)?;
    // Write the key that `Campaign` would write, because that call blocks until the candidate is elected.
    put(port, &format!("demo/scheduler/{lease:x}"), name, lease)?;
    Ok(lease)
}

/// Writes a version of the configuration. Each version differs from the previous one.
fn put_limits(port: u16, version: u64) -> io::Result<()> {
    let limits = json!({
        "connections": 100 + 50 * (version % 5),
        "retries": 3,
        "timeout_ms": 500 + 250 * (version / 2 % 3),
    });
    put(port, "demo/config/limits", &format!("{limits:#}"), 0)
}

/// Puts a key. A `lease` of 0 means no lease.
fn put(port: u16, key: &str, value: &str, lease: i64) -> io::Result<()> {
    let [key, value] = [key, value].map(|text| STANDARD.encode(text));
    call(port, "kv/put", &json!({"key": key, "value": value, "lease": lease.to_string()})).map(drop)
}

fn call(port: u16, method: &str, request: &Value) -> io::Result<Value> {
    http::post(port, &format!("/v3/{method}"), &[], request)
}
