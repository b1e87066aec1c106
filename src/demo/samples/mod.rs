//! Sample data for each API, which changes every second and stays bounded in size.
//!
//! Each sample is an ordinary client on a thread of its own. After an error it continues on the next member, so the
//! data keeps changing while a member is down.

mod dynamodb;
mod etcd;
mod redis;
mod sample;
mod zookeeper;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use self::sample::Sample;
use super::ports::{MEMBERS, Ports};

/// The time between two steps of a sample.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long writing the initial data is retried, and the pause between two attempts.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);
const CREATE_PAUSE: Duration = Duration::from_millis(100);

/// Writes the initial data, and then keeps changing it in the background until `is_stopping` is set.
pub(super) fn start(members: [Ports; MEMBERS], is_stopping: &Arc<AtomicBool>) -> io::Result<()> {
    let samples: [(&str, Box<dyn Sample>); 4] = [
        ("etcd", Box::new(etcd::Workers::default())),
        ("Redis", Box::new(redis::Game)),
        ("ZooKeeper", Box::new(zookeeper::Registry::default())),
        ("DynamoDB", Box::new(dynamodb::Orders)),
    ];
    for (api, mut sample) in samples {
        create(&mut *sample, members[0], is_stopping).map_err(|error| {
            io::Error::other(format!("cannot write the sample data of {api}: {error}"))
        })?;
        let is_stopping = Arc::clone(is_stopping);
        crate::tasks::spawn_thread(format!("sample-{api}"), move || {
            keep_changing(&mut *sample, members, &is_stopping);
        });
    }
    Ok(())
}

/// Writes the initial data and the first step. Retries, because a new cluster may not serve every API yet.
fn create(sample: &mut dyn Sample, ports: Ports, is_stopping: &AtomicBool) -> io::Result<()> {
    let deadline = crate::clock::now() + CREATE_TIMEOUT;
    while !is_stopping.load(Relaxed) {
        match sample.create(ports).and_then(|()| sample.step(ports, 0)) {
            Err(_) if crate::clock::now() < deadline => sleep(CREATE_PAUSE),
            result => return result,
        }
    }
    Ok(())
}

fn keep_changing(sample: &mut dyn Sample, members: [Ports; MEMBERS], is_stopping: &AtomicBool) {
    let mut at = 0;
    for number in 1.. {
        sleep(INTERVAL);
        if is_stopping.load(Relaxed) {
            return;
        }
        // Errors are not reported: the user is invited to kill members, and may delete the data.
        if sample.step(members[at], number).is_err() {
            at = (at + 1) % MEMBERS;
        }
    }
}
