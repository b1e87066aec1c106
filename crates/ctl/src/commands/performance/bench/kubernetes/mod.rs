//! `bench kubernetes`: the load that Kubernetes' API servers put on their store.
//!
//! After all pods and node leases are created, writers update random ones at fixed rates. Meanwhile each API server
//! watches both resources, one of them lists all pods, and old history is compacted if requested.
//!
//! - [`args`]: the flags of the subcommand
//! - [`objects`]: keys and values
//! - [`writes`]: creation, updates and compaction
//! - [`reads`]: watches and lists
//! - [`results`]: the report

mod args;
mod objects;
mod reads;
mod results;
mod writes;

use std::cell::{Cell, RefCell};
use std::io::Write;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tokio::sync::Notify;
use tokio::time::{sleep_until, timeout};
use tonic::transport::Channel;

pub(super) use self::args::KubernetesArgs;
use self::objects::{KEY_DIGITS, Objects, Resource};
use self::results::Results;
use super::connect::connect;
use crate::client::{Client, Session, now};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;
use crate::terminal::signals::Signals;

/// The maximum number of objects. The generator keeps eight bytes for each.
const OBJECTS_MAX: usize = 100_000_000;

/// A running measurement. It uses one thread, and never holds a borrow across an await.
struct Run<'a> {
    args: &'a KubernetesArgs,
    objects: Objects<'a>,
    /// The connections of the writers.
    sessions: &'a [Session],
    timeout: Duration,
    /// The origin of the timestamps in values.
    origin: Instant,
    rng: RefCell<fastrand::Rng>,
    /// The last known mod revision of each object.
    revisions: RefCell<Vec<i64>>,
    /// The highest revision of a successful write.
    revision: Cell<i64>,
    results: RefCell<Results>,
    /// Notified for every watch response.
    received: Notify,
}

/// Runs `bench kubernetes`.
pub(super) async fn run(
    args: &KubernetesArgs,
    client: &Client,
    flags: &GlobalFlags,
    format: Format,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let count = args.pods.saturating_add(args.nodes);
    if count > OBJECTS_MAX {
        let text = format!("--pods and --nodes must be at most {OBJECTS_MAX} together");
        return Err(Error::BadArgs(text));
    }
    let sessions = connect(client, args.conns, flags.command_timeout).await?;
    let readers = usize::try_from(args.watchers).unwrap_or(usize::MAX).saturating_add(1);
    let readers = connect(client, readers, flags.command_timeout).await?;
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1 << 32));
    let mut rng = fastrand::Rng::with_seed(seed);
    let run = Run {
        args,
        objects: Objects::new(args, &mut rng),
        sessions: &sessions,
        timeout: flags.command_timeout,
        origin: now(),
        rng: RefCell::new(rng),
        revisions: RefCell::new(vec![0; count]),
        revision: Cell::new(0),
        results: RefCell::new(Results::new(args, seed)),
        received: Notify::new(),
    };
    let mut signals = Signals::install()?;
    // The keys are also deleted after a failure or Ctrl-C.
    let measured = tokio::select! {
        measured = Box::pin(run.measure(&readers)) => measured,
        () = signals.next() => Err(Error::General("interrupted".to_owned())),
    };
    let deleted = args.keys.delete(&sessions[0], count, KEY_DIGITS, flags.command_timeout).await;
    measured?;
    // The results are printed even if keys could not be deleted.
    run.results.into_inner().write(out, format).and(deleted)
}

impl Run<'_> {
    /// Creates the objects and runs the load. `readers` has a connection for the lists, and one for each watcher.
    async fn measure(&self, readers: &[Session]) -> Result<(), Error> {
        self.create_objects().await?;
        self.results.borrow_mut().creation = self.origin.elapsed();
        let (lister, watchers) = readers.split_first().expect("there is a connection for lists");
        let watches = try_join_all(watchers.iter().map(|session| self.open_watch(session))).await?;
        let watching = async {
            join_all(watches.into_iter().map(|watch| self.follow(watch))).await;
            std::future::pending().await
        };
        let load = async {
            let start = now();
            let updates = async {
                tokio::join!(
                    self.update_objects(Resource::Pod, self.args.pod_rate, start),
                    self.update_objects(Resource::Lease, self.args.lease_rate, start),
                );
                self.results.borrow_mut().elapsed = start.elapsed().max(self.args.duration);
            };
            tokio::join!(updates, self.list_periodically(lister, start), self.compact(start));
            self.wait_for_events().await;
        };
        tokio::select! {
            () = load => Ok(()),
            () = watching => Ok(()),
        }
    }

    /// Waits until the watchers have all events. Those that do not arrive in time are reported as lost.
    async fn wait_for_events(&self) {
        let all = async {
            while self.results.borrow().events_lost() > 0 {
                self.received.notified().await;
            }
        };
        let _in_time = timeout(self.args.drain, all).await;
    }

    /// Waits until `offset` after `start`. Returns false if the measurement is over by then.
    async fn wait_turn(&self, start: Instant, offset: Duration) -> bool {
        if offset.max(start.elapsed()) >= self.args.duration {
            return false;
        }
        sleep_until((start + offset).into()).await;
        true
    }

    /// Awaits the response to a request, within the timeout.
    async fn response<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, Error> {
        Ok(timeout(self.timeout, call).await.map_err(|_| Error::Deadline)??.into_inner())
    }

    fn count_error(&self, error: &Error) {
        self.results.borrow_mut().errors.count(error.to_string());
    }
}

fn kv_client(session: &Session) -> KvClient<Channel> {
    KvClient::new(session.channel.clone()).max_decoding_message_size(i32::MAX as usize)
}
