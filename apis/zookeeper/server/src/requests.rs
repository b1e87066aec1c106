//! Requests that are neither writes nor plain reads: `sync`, watches, authentication and the end of a session.

use std::pin::pin;

use quorate_state::State;
use quorate_zookeeper::{Code, Command, Outcome, Reply, Request, Response, Watch};

use super::connection::Connection;
use super::remedies;
use super::service::ConnectionStatus;
use super::session::{End, Next, Session};

impl Session {
    pub(super) async fn execute(
        &mut self,
        connection: &mut Connection,
        xid: i32,
        request: Request<'_>,
    ) -> Result<Next, End> {
        let result = match request {
            Request::Sync { path } => {
                let barrier = self.api.member.reads.barrier(self.client.worker());
                self.until(connection, barrier).await??;
                Ok(Response::Path(path.to_owned()))
            }
            Request::Ping => {
                self.answer_ping(xid, &mut connection.output);
                return Ok(Next::Request);
            }
            Request::CloseSession => {
                let zxid = self.close(connection).await?;
                self.take_events(zxid, &mut connection.output);
                let reply = Reply { zxid, result: Ok(Response::Empty) };
                reply.encode(xid, &mut connection.output);
                return Ok(Next::Close);
            }
            Request::Auth { scheme, auth } => {
                let result = self.authenticate(scheme, auth).map(|()| Response::Empty);
                if result.is_ok() && scheme == "digest" {
                    self.log_in(connection, auth).await?;
                }
                let next = if result.is_ok() { Next::Request } else { Next::Close };
                Reply { zxid: 0, result }.encode(xid, &mut connection.output);
                return Ok(next);
            }
            Request::Sasl { token } => {
                let result = match self.continue_sasl(token) {
                    Ok(token) => Ok(Response::Token(Some(token))),
                    Err(code) => {
                        Reply::encode_sasl_failure(xid, code, &mut connection.output);
                        return Ok(Next::Close);
                    }
                };
                Reply { zxid: 0, result }.encode(xid, &mut connection.output);
                return Ok(Next::Request);
            }
            Request::WhoAmI => Ok(Response::who_am_i(&self.caller.ids)),
            Request::Reconfig => Err(Code::ReconfigDisabled),
            request => {
                let state = self.read_state(connection).await?;
                return Ok(self.change_watches(&state, xid, &request, &mut connection.output));
            }
        };
        self.reply(xid, result, connection).await?;
        Ok(Next::Request)
    }

    /// Refuses a request of a client that needs a login. As in ZooKeeper, the connection is closed after the reply.
    pub(super) async fn refuse(&self, connection: &mut Connection, xid: i32) -> Result<Next, End> {
        remedies::log_missing_login(&self.api.member);
        let session = self.read_state(connection).await?.zookeeper().session(self.caller.session);
        let has_nodes = session.is_some_and(|session| session.ephemerals > 0);
        let result = Err(Code::SessionClosedRequireSasl);
        Reply { zxid: 0, result }.encode(xid, &mut connection.output);
        if has_nodes {
            // Each reconnect renews the session, so the client would hold its locks forever, unable to release them.
            connection.send().await;
            self.close(connection).await?;
        }
        Ok(Next::Close)
    }

    fn change_watches(
        &self,
        state: &State,
        xid: i32,
        request: &Request<'_>,
        out: &mut Vec<u8>,
    ) -> Next {
        self.link.read(state, |tree, watches, number| {
            let zxid = tree.zxid();
            self.take_events(zxid, out);
            let result = match request {
                Request::SetWatches(lists) => {
                    let missed = watches.restore(number, &self.caller, lists, tree);
                    missed.iter().for_each(|event| event.encode(out));
                    Ok(Response::Empty)
                }
                Request::AddWatch { path, mode } => Watch::from_mode(*mode).map(|watch| {
                    watches.add(number, path, watch, zxid);
                    Response::Number(0)
                }),
                Request::CheckWatches { path, kind } => {
                    watches.check(number, path, *kind).map(|()| Response::Empty)
                }
                Request::RemoveWatches { path, kind } => {
                    watches.remove(number, path, *kind).map(|()| Response::Empty)
                }
                _ => Err(Code::Unimplemented),
            };
            Reply { zxid, result }.encode(xid, out);
        });
        Next::Request
    }

    /// Closes the session, and returns the zxid at which its last ephemeral node was deleted.
    async fn close(&self, connection: &mut Connection) -> Result<i64, End> {
        let session = self.caller.session;
        let epoch = self.caller.epoch;
        let close = Command::CloseSession { session, epoch };
        let mut closing = pin!(self.api.service.write(&self.client, &close));
        let mut is_applied = false;
        loop {
            tokio::select! {
                biased;
                outcome = &mut closing, if !is_applied => match outcome? {
                    Outcome::Done => is_applied = true,
                    _ => return Err(End::Closed("the session has ended, or continues elsewhere")),
                },
                never = connection.receive_ahead() => match never {},
                () = self.link.events().changed() => {}
            }
            // Collect pending events. The event for the end of the session is queued before the outcome is returned, so
            // it is available once the outcome has arrived.
            self.link.update().await;
            match self.link.events().status() {
                ConnectionStatus::Open => {}
                ConnectionStatus::Ended(zxid) => return Ok(zxid),
                ConnectionStatus::Closed(reason) => return Err(End::Closed(reason)),
            }
        }
    }
}
