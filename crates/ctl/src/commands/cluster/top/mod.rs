//! `top`: load, latency and problems of all members, updated every second.
//!
//! Each update polls all members concurrently. Rates are differences between two updates. A member that does not
//! respond within a second is listed with the reason.
//!
//! - [`reading`]: polls one member: its status, its metrics, and the latency of a linearizable read
//! - [`apis`]: which members serve which APIs
//! - [`writers`]: write rates by API and user
//! - [`screen`]: prints the result

mod apis;
mod reading;
mod screen;
mod writers;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use futures_util::future::{join_all, join3};
use quorate_proto::etcdserverpb::Member;
use quorate_proto::quorate::operate::NoticesResponse;
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::reading::{Answer, Reading};
use self::screen::{ClusterState, Row};
use crate::client::{Client, notices, reader_and_format};
use crate::commands::cluster::census::{self, Affiliation};
use crate::commands::cluster::member;
use crate::duration;
use crate::error::Error;
use crate::flags::{GlobalFlags, parse_uint};
use crate::terminal::Keys;
use crate::terminal::signals::Signals;

/// Long help of `top`.
pub(crate) const HELP: &str = "\
Shows load, latency and notices of all members, until you press q. A notice is what a member has seen that needs an \
operator, with the next step.

LATENCY is the time of a linearizable read, BEHIND the number of log entries that the member has not applied yet. \
A member is `down` if its machine refuses the connection, and `unreachable` if this machine gets no status from it for \
another reason; -w json has the role `down` for both. \
A member is `waiting` until it belongs to a cluster, and `diverged` if it has stopped serving because its data differs from that of the majority. \
Without a terminal, and with -w json, it prints the state once and exits, unless --count is given. Release, rates, \
watchers, memory and data directory come from /metrics; a dash means that the member does not serve that page to \
clients. If members serve Redis, ZooKeeper or DynamoDB clients, a table shows which of them do. \
A terminal and -w json also show root who writes, by API and user; APPLY TIME is the share of the time that the \
members spend on those writes.";

/// A member that does not respond within this time is shown as unreachable.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of `top`.
#[derive(Args, Clone, Debug)]
pub(crate) struct TopArgs {
    /// Time between two updates
    #[arg(long, default_value = "1s", value_parser = duration::parse)]
    interval: Duration,
    /// Exit after this many updates; 0 is unlimited
    #[arg(long, value_parser = parse_uint)]
    count: Option<u64>,
}

/// Runs `top`.
pub(crate) async fn run(
    args: &TopArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = reader_and_format(flags, true)?;
    let is_json = format.is_json()?;
    let is_screen = !is_json && std::io::stdout().is_terminal();
    let mut left = args.count.unwrap_or(if is_screen { 0 } else { 1 });
    let mut signals = Signals::install()?;
    let mut top = Top::new(&client, flags).await?;
    let mut ticks = interval(args.interval.max(Duration::from_millis(1)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut canvas = screen::Canvas::new(is_screen, out)?;
    let mut keys = is_screen.then(Keys::new);
    // The first update has no rates, so it is shown only on a terminal, where the next update replaces it.
    let mut is_shown = is_screen;
    loop {
        let state = tokio::select! {
            state = async { ticks.tick().await; top.read_state().await } => state,
            () = signals.next() => return Ok(()),
            () = quit(&mut keys) => return Ok(()),
        };
        if is_shown {
            if is_json {
                canvas.line(&state.to_json().to_string())?;
            } else {
                canvas.draw(&state)?;
            }
            left = left.wrapping_sub(1);
            if left == 0 {
                return Ok(());
            }
        }
        is_shown = true;
    }
}

/// Waits until the user presses q. Never completes if there is no terminal.
async fn quit(keys: &mut Option<Keys>) {
    let Some(keys) = keys else { return std::future::pending().await };
    while !matches!(keys.next().await, b'q' | b'Q') {}
}

/// All members with their last state.
struct Top<'a> {
    client: &'a Client,
    /// The global flags, with a short command timeout.
    flags: GlobalFlags,
    /// The endpoints given on the command line, by member id. They are preferred, because the advertised URLs may be
    /// unreachable from this machine.
    endpoints: BTreeMap<u64, String>,
    members: BTreeMap<u64, Watched>,
    /// A client for each endpoint on the command line. Those of another cluster are not among the members.
    given: Vec<(String, Client)>,
    /// The peer URLs of the members that have never started, and so have no client URL.
    unstarted: Vec<String>,
}

struct Watched {
    member: Member,
    endpoint: String,
    client: Client,
    last: Option<Reading>,
}

impl<'a> Top<'a> {
    async fn new(client: &'a Client, flags: &GlobalFlags) -> Result<Top<'a>, Error> {
        let command_timeout = flags.command_timeout.min(TIMEOUT);
        let flags = GlobalFlags { command_timeout, ..flags.clone() };
        let mut top = Top {
            client,
            flags,
            endpoints: BTreeMap::new(),
            members: BTreeMap::new(),
            given: Vec::new(),
            unstarted: Vec::new(),
        };
        let mut clients = Vec::new();
        for endpoint in &top.flags.endpoints {
            clients.push((endpoint.clone(), top.client_of(endpoint)?));
        }
        let answers = join_all(clients.iter().map(|(_, client)| reading::status(client))).await;
        for ((endpoint, _), answer) in clients.iter().zip(answers) {
            if let Ok(header) = answer.map(|status| status.header.unwrap_or_default()) {
                top.endpoints.insert(header.member_id, endpoint.clone());
            }
        }
        // Waiting members cannot list any, but each row then has the reason.
        if top.endpoints.is_empty() && !top.find_waiting(&clients).await.is_empty() {
            top.assume_members(clients);
            return Ok(top);
        }
        // A failure to list the members is fatal, unless it has timed out and at least one member has responded.
        if let Err(error) = top.refresh().await {
            if top.endpoints.is_empty() || !error.is_late() {
                return Err(error);
            }
            top.assume_members(clients);
        } else {
            top.given = clients;
        }
        Ok(top)
    }

    /// Treats the endpoints given on the command line as the members. This is a fallback for a cluster without a
    /// majority, where the real list cannot be read if logins fail, or the call goes to a waiting member.
    fn assume_members(&mut self, clients: Vec<(String, Client)>) {
        for (number, (endpoint, client)) in (0..).zip(clients) {
            let known = self.endpoints.iter().find(|(_, known)| **known == endpoint);
            // The id of an unreachable member is unknown, so its position serves as a placeholder.
            let id = known.map_or(number, |(id, _)| *id);
            let member = Member { id, ..Member::default() };
            self.members.insert(id, Watched { member, endpoint, client, last: None });
        }
    }

    fn client_of(&self, endpoint: &str) -> Result<Client, Error> {
        let endpoints = vec![endpoint.to_owned()];
        let client = self.client.like(&GlobalFlags { endpoints, ..self.flags.clone() })?;
        // Suppress warnings: the table shows which members do not respond.
        client.set_explains(false);
        Ok(client)
    }

    /// Updates the list of members.
    async fn refresh(&mut self) -> Result<(), Error> {
        let list = member::list(self.client, false).await?;
        self.members.retain(|id, _| list.members.iter().any(|member| member.id == *id));
        self.unstarted.clear();
        for member in list.members {
            let announced = member.client_ur_ls.first();
            let Some(endpoint) = self.endpoints.get(&member.id).or(announced).cloned() else {
                self.unstarted.push(member.peer_ur_ls.join(","));
                continue;
            };
            let known = self.members.remove(&member.id).filter(|it| it.endpoint == endpoint);
            let watched = match known {
                Some(known) => Watched { member, ..known },
                None => {
                    let client = self.client_of(&endpoint)?;
                    Watched { member, endpoint, client, last: None }
                }
            };
            self.members.insert(watched.member.id, watched);
        }
        Ok(())
    }

    /// The notices of those of `clients` that are no members, and wait.
    async fn find_waiting(&self, clients: &[(String, Client)]) -> Vec<NoticesResponse> {
        let others = clients.iter().filter(|(endpoint, _)| !self.is_member(endpoint));
        let found = join_all(others.map(|(_, client)| client.notices())).await;
        found.into_iter().flatten().filter(|it| notices::has(Some(it), "waiting")).collect()
    }

    fn is_member(&self, endpoint: &str) -> bool {
        self.members.values().any(|watched| watched.endpoint == endpoint)
    }

    /// Describes the clusters if the members and the given endpoints belong to several.
    async fn find_split(&self) -> Vec<String> {
        let others = self.given.iter().filter(|(endpoint, _)| !self.is_member(endpoint));
        let members = self.members.values().map(|watched| &watched.client);
        let clients = members.chain(others.map(|(_, client)| client));
        let answers = clients.map(|client| Affiliation::read(client, TIMEOUT));
        census::describe_split(join_all(answers).await)
    }

    async fn read_state(&mut self) -> ClusterState {
        // If the refresh fails, keep the members of the last update.
        let refreshed = timeout(TIMEOUT, self.refresh()).await.unwrap_or(Err(Error::Deadline));
        let failure = refreshed.err();
        let readings = join_all(self.members.values().map(|it| reading::read(&it.client)));
        let (readings, split, waiting) =
            join3(readings, self.find_split(), self.find_waiting(&self.given)).await;
        let applied = |reading: &Reading| {
            reading.answer.as_ref().map_or(0, |answer| answer.status.raft_index)
        };
        let newest = readings.iter().map(applied).max().unwrap_or_default();
        let mut state = ClusterState::default();
        let members = readings.iter().filter_map(|reading| reading.notices.clone());
        state.notices = notices::merged(members.chain(waiting));
        state.problems.extend(split);
        // Notices say more about both.
        if state.notices.is_empty() {
            state.problems.extend(failure.map(|error| error.to_string()));
            let unstarted = |url| format!("the member at {url} has not joined yet");
            state.problems.extend(self.unstarted.iter().map(unstarted));
        }
        for (watched, reading) in self.members.values_mut().zip(readings) {
            let last = watched.last.as_ref();
            let row = Row::new(&watched.member, &watched.endpoint, &reading, last, newest);
            state.take(&row.name, &reading, last.and_then(|it| revisions_per_second(it, &reading)));
            if let Some(last) = last.filter(|_| state.writers.is_empty()) {
                // Every member applies all writes, so one member's figures suffice.
                state.writers = reading.writers_since(last);
            }
            state.rows.push(row);
            watched.last = Some(reading);
        }
        state.rows.sort_by(|one, other| one.name.cmp(&other.name));
        state
    }
}

/// Revisions per second on one member.
fn revisions_per_second(last: &Reading, now: &Reading) -> Option<f64> {
    now.rate_since(last, |answer: &Answer| Some(answer.revision() as f64))
}
