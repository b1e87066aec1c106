//! Watchers that are resumed on successive streams until they have received everything.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::{Either, select};
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

use super::request::{below, end};
use super::{ClusterClient, FAILURE_PAUSE, WatchStream, Workload};
use crate::checkers::watch::advance;
use crate::history::WatchedStream;

/// A watcher that receives nothing for this long requests a progress notification.
const QUIET: Duration = Duration::from_millis(300);

/// A watcher switches to another member after this many progress requests without a response.
const QUESTIONS_MAX: usize = 5;

/// One watcher.
pub(super) struct Watcher {
    pub(super) number: usize,
    /// Its request, with the start revision of its first stream.
    pub(super) request: WatchCreateRequest,
    /// If set, the watcher watches all keys, and the workload compacts only revisions that this watcher has received.
    pub(super) is_reference: bool,
}

impl Workload {
    /// Draws a watch request.
    pub(super) fn draw_watch(&self, is_reference: bool, rng: &mut Rng) -> WatchCreateRequest {
        let base = self.history.borrow().base.revision;
        let all = Bytes::from_static(b"\0");
        if is_reference {
            return WatchCreateRequest {
                key: all.clone(),
                range_end: all,
                start_revision: base + 1,
                prev_kv: rng.bool(),
                ..WatchCreateRequest::default()
            };
        }
        let (key, range_end) = match rng.u8(..5) {
            0 => (all.clone(), all),
            1 => (Bytes::from("r/1"), Bytes::new()),
            2 => (Bytes::from("a/"), end("a/")),
            3 => (below("l/").key, end("l/")),
            _ => (Bytes::from("r/2"), Bytes::from("t/3")),
        };
        WatchCreateRequest {
            key,
            range_end,
            start_revision: if rng.bool() { base + 1 } else { 0 },
            prev_kv: rng.bool(),
            progress_notify: rng.bool(),
            fragment: rng.u8(..4) == 0,
            filters: if rng.u8(..4) == 0 { vec![rng.i32(0..2)] } else { Vec::new() },
            ..WatchCreateRequest::default()
        }
    }

    /// Watches until everything has been received.
    pub(super) async fn watch<D: ClusterClient>(
        &self,
        connection: D,
        watcher: Watcher,
        mut rng: Rng,
    ) {
        let mut start = watcher.request.start_revision;
        while self.last.get().is_none_or(|last| start <= last) {
            let request = WatchCreateRequest { start_revision: start, ..watcher.request.clone() };
            let mut stream = connection.watch(request.clone());
            let record = WatchedStream { request, responses: Vec::new() };
            self.history.borrow_mut().watches[watcher.number].streams.push(record);
            let mut steps = rng.usize(20..400);
            let mut questions = 0;
            while steps > 0 && self.last.get().is_none_or(|last| start <= last) {
                steps -= 1;
                let next = match select(pin!(stream.next()), pin!(connection.sleep(QUIET))).await {
                    Either::Left((next, _)) => Some(next),
                    Either::Right(_) => None,
                };
                match next {
                    Some(Some(response)) => {
                        questions = 0;
                        let is_over = response.canceled;
                        start = self.take(&watcher, start, connection.now(), response);
                        if is_over {
                            break;
                        }
                    }
                    Some(None) => {
                        connection.switch_member();
                        connection.sleep(FAILURE_PAUSE).await;
                        break;
                    }
                    None if questions == QUESTIONS_MAX => {
                        connection.switch_member();
                        break;
                    }
                    None => {
                        questions += 1;
                        stream.request_progress();
                    }
                }
                if rng.u8(..100) == 0 {
                    stream.request_progress();
                }
                if !watcher.is_reference && rng.u8(..200) == 0 {
                    // Simulates a slow reader.
                    connection.sleep(Duration::from_millis(rng.u64(100..2000))).await;
                }
            }
        }
    }

    /// Records a response. Returns the start revision for the watcher's next stream. 0 means that none is known yet, so
    /// that stream starts after the member's current revision.
    fn take(&self, watcher: &Watcher, start: i64, now: Duration, response: WatchResponse) -> i64 {
        let floor = match (start, &response) {
            // A watcher without a start revision begins just after the revision that was current when it was created.
            (0, WatchResponse { created: true, canceled: false, header: Some(header), .. }) => {
                header.revision
            }
            (0, _) => -1,
            _ => advance(start - 1, &response),
        };
        if watcher.is_reference {
            self.floors.borrow_mut().insert(watcher.number, floor);
        }
        let mut history = self.history.borrow_mut();
        let streams = &mut history.watches[watcher.number].streams;
        streams.last_mut().expect("it is open").responses.push((now, response));
        floor + 1
    }
}
