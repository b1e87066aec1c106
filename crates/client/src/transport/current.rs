//! Holds the session that all calls and streams of a client share, and replaces the session when its member fails.
//!
//! There is no background task. Instead, all callers that need a session poll one shared attempt to connect. A failure
//! therefore costs one connection and one login, however many calls notice it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, WeakShared};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::error::Error;
use crate::transport::connector::{Choice, Connector};
use crate::transport::session::Session;

/// A member counts as idle once it has served no call for this many probe timeouts. An idle member is probed before the
/// next call is sent to it. While a watch is open, its member is probed at this interval.
pub(crate) const IDLE_PROBE_TIMEOUTS: u32 = 3;

/// Provides the current session.
pub(crate) struct Current {
    pub(crate) connector: Connector,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    session: Option<Session>,
    /// The ongoing attempt to connect. It is dropped when no caller waits for it any more.
    connecting: Option<WeakShared<BoxFuture<'static, Result<Session, Error>>>>,
    /// The endpoint that failed most recently.
    avoided: Option<usize>,
}

impl Current {
    pub(crate) fn new(connector: Connector) -> Arc<Self> {
        Arc::new(Self { connector, state: Mutex::default() })
    }

    /// The current session, or a new one. The caller sets the deadline.
    pub(crate) async fn get(self: &Arc<Self>) -> Result<Session, Error> {
        let settings = &self.connector.settings;
        let choice = if settings.waits_for_leader {
            Choice::Healthy
        } else if self.has_alternatives() || !settings.follows_other_cluster {
            Choice::Reachable
        } else {
            // A tool that inspects one endpoint wants whichever member is there.
            Choice::Any
        };
        self.get_or_connect(choice).await
    }

    /// The current session, if there is one.
    pub(crate) fn peek(&self) -> Option<Session> {
        self.state.lock().session.clone()
    }

    /// Like [`Current::get`], but first probes the member if it has been idle. Otherwise a write could be sent to a
    /// member that has failed meanwhile, and its outcome would be unknown.
    pub(crate) async fn get_checked(self: &Arc<Self>) -> Result<Session, Error> {
        let session = self.get().await?;
        let settings = &self.connector.settings;
        let is_idle = session.silence() >= settings.probe_timeout * IDLE_PROBE_TIMEOUTS;
        if !(is_idle && settings.waits_for_leader) {
            return Ok(session);
        }
        match self.check(&session, settings.probe_timeout).await {
            true => Ok(session),
            false => self.get().await,
        }
    }

    /// Stops using a session whose member has failed. The next session prefers another endpoint.
    pub(crate) fn fail(&self, session: &Session) {
        let mut state = self.state.lock();
        if state.session.take_if(|current| current.is(session)).is_some() {
            state.avoided = Some(session.endpoint);
        }
    }

    /// Stops using a session whose token has expired.
    pub(crate) fn expire(&self, session: &Session) {
        self.state.lock().session.take_if(|current| current.is(session));
    }

    /// Probes the member of `session` whenever it has been silent for `interval`. Completes only when the member has
    /// failed a probe and the client has connected to a healthy member. This keeps callers from abandoning a request
    /// that is merely slow. It also helps with a single endpoint, which may be a load balancer.
    pub(crate) async fn replaced(
        self: Arc<Self>,
        session: Session,
        interval: Duration,
        probe_timeout: Duration,
    ) {
        loop {
            sleep(interval).await;
            if session.silence() >= interval
                && !self.check(&session, probe_timeout).await
                && self.get_or_connect(Choice::Healthy).await.is_ok()
            {
                return;
            }
        }
    }

    /// Completes when a stream should leave the member of `session`. Successful calls do not replace the probes: a
    /// member that no longer receives the log can still forward renewals, and serve serializable reads.
    pub(crate) async fn unhealthy(self: Arc<Self>, session: Session, probe_timeout: Duration) {
        let interval = self.connector.settings.probe_timeout * IDLE_PROBE_TIMEOUTS;
        if !self.connector.settings.waits_for_leader {
            if !self.has_alternatives() {
                return std::future::pending().await;
            }
            return self.replaced(session, interval, probe_timeout).await;
        }
        sleep(interval).await;
        while self.check(&session, probe_timeout).await {
            sleep(interval).await;
        }
    }

    /// Whether there is more than one endpoint.
    pub(crate) fn has_alternatives(&self) -> bool {
        self.connector.targets.len() > 1
    }

    /// Whether the member passes a probe. If not, the session is no longer used.
    async fn check(&self, session: &Session, limit: Duration) -> bool {
        let Err(error) = session.probe(limit).await else { return true };
        self.connector.record_probe(session.endpoint, &error);
        self.fail(session);
        false
    }

    async fn get_or_connect(self: &Arc<Self>, choice: Choice) -> Result<Session, Error> {
        let connecting = {
            let mut state = self.state.lock();
            if let Some(session) = &state.session {
                return Ok(session.clone());
            }
            let running = state.connecting.as_ref().and_then(WeakShared::upgrade);
            let connecting = running.unwrap_or_else(|| {
                Arc::clone(self).connect(state.avoided, choice).boxed().shared()
            });
            state.connecting = connecting.downgrade();
            connecting
        };
        connecting.await
    }

    async fn connect(
        self: Arc<Self>,
        avoided: Option<usize>,
        choice: Choice,
    ) -> Result<Session, Error> {
        let result = self.connector.connect_any(avoided, choice).await;
        let session = result.as_ref().ok().cloned();
        *self.state.lock() = State { session, connecting: None, avoided: None };
        result
    }
}
