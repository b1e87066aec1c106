//! The client that the commands use. It wraps `quorate-client` and configures it from the flags. It also produces the
//! same errors as etcdctl, and prints warnings that say why a call failed.

use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, TryFutureExt, join};
use prost::Message;
use quorate_client::raw::{Refusal, Repeat, Session};
use quorate_client::{Builder, Failure, Notice};
use quorate_proto::etcdserverpb::StatusResponse;
use quorate_proto::quorate::operate::NoticesResponse;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Response, Status};

use super::clock::now;
use super::credentials::{Credentials, credentials, needs_prompt};
use super::warnings::Warnings;
use crate::client::metrics::{self, MetricsPage};
use crate::client::{notices, tls};
use crate::error::{Error, NO_LEADER};
use crate::flags::GlobalFlags;

/// The probe timeout of [`Client::for_fleet`]. Leases do not depend on it, because renewals change their member sooner.
const FLEET_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The remedy if the keys of turns are denied.
pub(crate) const TURN_PERMISSION: &str =
    "--max-parallel needs the permission to read and write the prefix quorate-reports:PREFIX";

/// The pause between the attempts of [`Client::persistently`].
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A client of one cluster. It dereferences to the inner client from `quorate-client`. To get warnings for a call on
/// the inner client, pass the call's future to [`Client::explained`].
pub(crate) struct Client {
    library: quorate_client::Client,
    credentials: Credentials,
    /// Builds a client for what must work without a majority, and so without a login by password.
    anonymous: Builder,
    /// Whether a timeout prints the members' notices.
    shows_notices: bool,
    command_timeout: Duration,
    warnings: Arc<Warnings>,
}

impl Deref for Client {
    type Target = quorate_client::Client;

    fn deref(&self) -> &Self::Target {
        &self.library
    }
}

impl Client {
    /// Creates a client for the endpoints of the command line. With the first call, it connects to a member that is in
    /// contact with a majority.
    pub(crate) fn new(flags: &GlobalFlags) -> Result<Self, Error> {
        Self::configured(builder(flags)?, flags)
    }

    /// Like [`Client::new`], but uses any member that accepts a connection. This is for the commands that inspect or
    /// repair a cluster without a majority.
    pub(crate) fn for_repair(flags: &GlobalFlags) -> Result<Self, Error> {
        Self::configured(builder(flags)?.wait_for_leader(false), flags)
    }

    /// Like [`Client::new`], for a program of which thousands may wake at the same moment. If all left a member that is
    /// slow for a second because of that, their new connections would overload it for good.
    pub(crate) fn for_fleet(flags: &GlobalFlags) -> Result<Self, Error> {
        Self::configured(builder(flags)?.probe_timeout(FLEET_PROBE_TIMEOUT), flags)
    }

    fn configured(builder: Builder, flags: &GlobalFlags) -> Result<Self, Error> {
        if needs_prompt(flags) {
            // Report invalid flags before asking for a password.
            builder.clone().build()?.with_message(&flags.message)?;
        }
        Self::build(builder, flags, credentials(flags)?, None)
    }

    /// Creates a client with the same credentials that, like [`Client::for_repair`], needs no majority. It does
    /// not repeat the warnings that this client has printed.
    pub(crate) fn like(&self, flags: &GlobalFlags) -> Result<Self, Error> {
        let builder = builder(flags)?.wait_for_leader(false);
        Self::build(builder, flags, self.credentials.clone(), Some(&self.warnings))
    }

    /// Creates a client with the same credentials and other limits.
    pub(crate) fn with_flags(&self, flags: &GlobalFlags) -> Result<Self, Error> {
        Self::build(builder(flags)?, flags, self.credentials.clone(), Some(&self.warnings))
    }

    fn build(
        builder: Builder,
        flags: &GlobalFlags,
        credentials: Credentials,
        parent: Option<&Warnings>,
    ) -> Result<Self, Error> {
        let anonymous = builder.clone().wait_for_leader(false);
        let builder = match &credentials {
            Credentials::Anonymous => builder,
            Credentials::Token(token) => builder.token(token),
            Credentials::Password { user, password } => builder.user(user, password),
        };
        let warnings = Arc::new(Warnings::new(flags.cert.is_some(), parent));
        let (observed, debug) = (Arc::clone(&warnings), flags.debug);
        let builder = builder.observer(move |notice| match notice {
            Notice::AttemptFailed { endpoint, reason } if debug => {
                eprintln!("debug: {endpoint}: {reason}");
            }
            Notice::WatchDelayed(failures) => observed.explain_delay(failures),
            Notice::Waiting { blocker } => observed.say(&format!("Waiting for {blocker}")),
            Notice::Retrying(error) => warn_of_retry(&observed, error),
            Notice::ReportFailed(error) => observed.warn(&format!(
                "cannot store the report below quorate-reports:, retrying: {error}"
            )),
            Notice::TurnFailed(error) => observed.warn(&turn_failure(error)),
            Notice::OtherCluster { endpoint, own, other } => observed.warn(&format!(
                "{endpoint} belongs to cluster {other}, but this command uses cluster {own}"
            )),
            Notice::ClusterChanged { old, new, .. } => observed
                .warn(&format!("cluster {old} no longer responds; continuing with cluster {new}")),
            _ => {}
        });
        let command_timeout = flags.command_timeout;
        let library = builder.build()?.with_message(&flags.message)?;
        Ok(Self { library, credentials, anonymous, shows_notices: true, command_timeout, warnings })
    }

    /// For a command that prints the notices itself.
    pub(crate) fn without_notices(self) -> Self {
        Self { shows_notices: false, ..self }
    }

    /// Sets whether failed calls print a warning with the likely reason.
    pub(crate) fn set_explains(&self, explains: bool) {
        self.warnings.set_explains(explains);
    }

    /// Prints a warning, unless it is a repetition.
    pub(crate) fn warn(&self, text: &str) {
        self.warnings.warn(text);
    }

    /// Prints a line to standard error, unless it is a repetition.
    pub(crate) fn say(&self, line: &str) {
        self.warnings.say(line);
    }

    /// Warns of the likely reasons for `failures`, which have made a call time out.
    pub(crate) fn explain_delay(&self, failures: &[Failure]) {
        self.warnings.explain_delay(failures);
    }

    /// Connects to the endpoint at index `number`, modulo the number of endpoints, and authenticates.
    pub(crate) async fn session_at(&self, number: usize) -> Result<Session, Error> {
        Ok(self.library.session_at(number).await?)
    }

    /// Sends one unary call within the command timeout. `send` is called once per attempt.
    pub(crate) async fn call<Q, R, F>(
        &self,
        repeat: Repeat,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.explained(
            self.library.call(repeat, message, send).inspect_err(|it| self.warn_if_unknown(it)),
        )
        .await
    }

    /// Like [`Client::call`], for a `Put`, `DeleteRange`, `Txn`, `LeaseGrant` or `LeaseRevoke`. The write carries a
    /// request id, so it is retried like a read, and takes effect once.
    pub(crate) async fn call_once<Q, R, F>(
        &self,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.explained(
            self.library.call_once(message, send).inspect_err(|it| self.warn_if_unknown(it)),
        )
        .await
    }

    /// Says so if a failed write may have been applied, because etcdctl's error texts do not.
    fn warn_if_unknown(&self, error: &quorate_client::Error) {
        if error.is_outcome_unknown() && error.is_temporary() {
            self.warnings.warn_of_unknown_outcome();
        }
    }

    /// Repeats `operation`, with a warning, for as long as it fails for a temporary reason.
    pub(crate) async fn persistently<R>(
        &self,
        mut operation: impl AsyncFnMut() -> Result<R, quorate_client::Error>,
    ) -> Result<R, quorate_client::Error> {
        loop {
            match Box::pin(operation()).await {
                Err(error) if error.is_temporary() => warn_of_retry(&self.warnings, &error),
                result => return result,
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Runs `operation` within the command timeout, and warns of the likely reason if it fails.
    pub(crate) async fn within_timeout<R, E: Into<Error>>(
        &self,
        operation: impl Future<Output = Result<R, E>>,
    ) -> Result<R, Error> {
        let limited = async {
            let result = timeout(self.command_timeout, operation).await;
            result.map_err(|_| Error::Deadline)?.map_err(E::into)
        };
        self.explained(limited).await
    }

    /// Runs `operation`, and warns of the likely reason if it fails.
    pub(crate) async fn explained<R, E: Into<Error>>(
        &self,
        operation: impl Future<Output = Result<R, E>>,
    ) -> Result<R, Error> {
        let begun = now();
        let error = match Box::pin(operation).await {
            Ok(result) => return Ok(result),
            Err(error) => error.into(),
        };
        Err(self.explain_boxed(error, begun).await)
    }

    /// Erases the type of the future, so that it is not compiled again with the callers.
    fn explain_boxed(&self, error: Error, begun: Instant) -> BoxFuture<'_, Error> {
        Box::pin(self.explain(error, begun))
    }

    async fn explain(&self, error: Error, begun: Instant) -> Error {
        let failures = self.failures_since(begun);
        let refused =
            |refusal: Refusal| failures.iter().filter(move |it| refusal.matches(&it.reason));
        if error.is_late() {
            // There is one failure for each endpoint, so this finds one only if all are learners.
            if let Some(learner) = refused(Refusal::Learner).nth(self.endpoints().count() - 1) {
                return Status::failed_precondition(&learner.reason).into();
            }
            if let Some(copy) = refused(Refusal::Copy).next() {
                return Status::unavailable(&copy.reason).into();
            }
        }
        self.warnings.explain(&failures, error.is_late());
        if !self.warnings.explains() {
            return error;
        }
        if error.is_late() {
            self.explain_timeout(&failures).await;
        }
        match error {
            Error::Rpc(status) if Refusal::NoSpace.is(&status) => match self.full_disks().await {
                Some(hint) => Error::DiskFull { status, hint },
                None => Error::Rpc(status),
            },
            error => error,
        }
    }

    /// After a timeout, asks the members for likely causes, such as a lost majority, and prints them as warnings.
    async fn explain_timeout(&self, failures: &[Failure]) {
        let explained = failures.iter().filter(|failure| names_cause(failure));
        explained.for_each(|failure| self.warnings.warn(&failure.to_string()));
        let (pages, members) = join(self.metrics(), self.notices()).await;
        let mut found = notices::merged(members);
        found.retain(|it| it.notice.is_critical || it.notice.kind == "unreachable");
        let is_said = |text: &str| failures.iter().any(|failure| failure.reason.contains(text));
        for reported in found.iter().filter(|it| self.shows_notices && !is_said(&it.notice.text)) {
            self.warnings.warn(&reported.to_string());
        }
        // etcd has no notices, and a member of Quorate has none during an ordinary election.
        let leaderless = pages.iter().filter(|page| !page.is_set("etcd_server_has_leader"));
        for name in leaderless.clone().map(MetricsPage::name) {
            if !found.iter().any(|it| it.notice.is_critical && it.members.contains(&name)) {
                self.warnings.warn(&format!("{name} has no leader, which needs a majority"));
            }
        }
        if self.has_password() && !pages.is_empty() && leaderless.count() == pages.len() {
            self.warnings.warn(
                "passwords can only be checked with a majority; client certificates work without one",
            );
        }
    }

    /// The notices of the endpoints that respond in time. Needs no login, and so no majority.
    pub(crate) async fn notices(&self) -> Vec<NoticesResponse> {
        let Ok(client) = self.anonymous.clone().build() else { return Vec::new() };
        notices::read_all(&client).await
    }

    /// The notices of the only endpoint. If the client `is_logged_in`, root also gets the names of clients.
    pub(crate) async fn notices_of_endpoint(&self, is_logged_in: bool) -> Option<NoticesResponse> {
        match is_logged_in {
            true => notices::read(self.library.session(None), self.command_timeout).await,
            false => self.notices().await.pop(),
        }
    }

    /// Reads a page such as `/metrics` from the first endpoint.
    pub(crate) async fn page(&self, path: &str) -> io::Result<String> {
        let dialer = self.dialers().next().expect("a client has an endpoint");
        let page = timeout(self.command_timeout, metrics::read_page(dialer, path)).await;
        page.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Reads `/metrics` from the first endpoint with the client's login, so that root gets the writes by user.
    pub(crate) async fn metrics_by_user(&self) -> Option<MetricsPage> {
        let read = async {
            let request = self.library.session(None).await.ok()?.request(());
            let token = request.metadata().get("token").and_then(|token| token.to_str().ok());
            metrics::read_page_as(self.dialers().next()?, "/metrics?users", token).await.ok()
        };
        timeout(self.command_timeout, read).await.ok()?.map(MetricsPage)
    }

    /// Reads `/metrics` from all endpoints, omitting endpoints that do not respond in time.
    pub(crate) async fn metrics(&self) -> Vec<MetricsPage> {
        metrics::read_all(self.dialers().cloned()).await
    }

    /// The endpoints with a full disk, one per line; `None` if there are none.
    async fn full_disks(&self) -> Option<String> {
        let mut found = notices::merged(self.notices().await);
        found.retain(|reported| reported.notice.kind == "disk_full");
        let full = Vec::from_iter(found.into_iter().map(|reported| reported.notice.text));
        (!full.is_empty()).then(|| full.join("\n"))
    }

    /// If `error` means that the login failed for lack of a majority, reconstructs the status of the first endpoint
    /// from `/metrics`, which needs no login.
    pub(crate) async fn status_without_login(&self, error: &Error) -> Option<StatusResponse> {
        if !(self.has_password() && error.is_late()) {
            return None;
        }
        let (page, members) = join(self.page("/metrics"), self.notices()).await;
        let mut status = MetricsPage(page.ok()?).status();
        status.errors.extend(members.iter().flat_map(notices::faults));
        Some(status)
    }

    /// Whether calls need a login with a password.
    pub(crate) fn has_password(&self) -> bool {
        matches!(self.credentials, Credentials::Password { .. })
    }

    /// Logs in if there is a password, so that the measured latency of the next call does not include the login.
    pub(crate) async fn log_in(&self) -> Result<(), Error> {
        if self.has_password() {
            self.within_timeout(self.session(None)).await?;
        }
        Ok(())
    }
}

/// Whether the member has said why it has no leader.
fn names_cause(failure: &Failure) -> bool {
    failure.reason.strip_prefix(NO_LEADER).is_some_and(|cause| !cause.is_empty())
}

fn turn_failure(error: &quorate_client::Error) -> String {
    let text = format!("keeping the files, because no turn can be taken or ended: {error}");
    let is_denied = error.status().is_some_and(|status| status.code() == Code::PermissionDenied);
    if is_denied { format!("{text}. {TURN_PERMISSION}") } else { text }
}

fn warn_of_retry(warnings: &Warnings, error: &quorate_client::Error) {
    if let quorate_client::Error::Timeout(failures) = error {
        warnings.explain_delay(failures);
    }
    warnings.warn(&format!("{}; retrying", Error::from(error.clone())));
}

/// The settings that the flags give, except for the credentials.
fn builder(flags: &GlobalFlags) -> Result<Builder, Error> {
    tls::check_files(flags)?;
    if flags.endpoints.iter().all(|text| text.trim().is_empty()) {
        return Err(Error::NoEndpoints);
    }
    let mut builder = quorate_client::Client::builder(&flags.endpoints)
        .timeout(flags.command_timeout)
        .connect_timeout(flags.dial_timeout)
        .keepalive(flags.keepalive_time, flags.keepalive_timeout);
    if tls::is_wanted(flags) {
        builder = builder.tls(tls::settings(flags)?);
    }
    if let Ok(bytes @ 1..) = usize::try_from(flags.max_request_bytes) {
        builder = builder.request_bytes_max(bytes);
    }
    if let Ok(bytes @ 1..) = usize::try_from(flags.max_recv_bytes) {
        builder = builder.response_bytes_max(bytes);
    }
    Ok(builder)
}
