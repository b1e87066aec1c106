//! `Operate/ReadLog` and `Operate/ReadState`, with which `quoratectl backup run --continuous` reads the cluster.

use bytes::Bytes;
use prost::Message;
use quorate_base::limits;
use quorate_base::memory::Charge;
use quorate_grpc::{self as grpc, Call, ResponseQueue, ResponseSender, Status};
use quorate_member::{Error, StateCopy};
use quorate_proto::quorate::operate::{ReadLogRequest, ReadStateRequest, StatePart};
use quorate_tasks as tasks;

use crate::api::etcd::Api;
use crate::api::etcd::maintenance::SNAPSHOT_READ_TIMEOUT;
use crate::api::etcd::methods::Method;

impl Api {
    pub(crate) async fn read_log(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let ReadLogRequest { after } = grpc::decode(message)?;
        // Reserve memory for the entries and for their encoded copy.
        memory.reserve(2 * limits::LOG_READ_BYTES_MAX).await.map_err(Error::from)?;
        loop {
            let page = self.member.backups.read_log(self.worker(), after).await?;
            // A single entry can be much larger than an ordinary page.
            if memory.try_reserve(2 * page.encoded_len()) {
                return Ok(grpc::encode(&page));
            }
            drop(page);
            memory.wait_for_retry().await.map_err(Error::from)?;
        }
    }

    pub(crate) async fn read_state(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<ResponseQueue, Status> {
        let ReadStateRequest { after } = grpc::decode_in_stream(message)?;
        self.check_source()?;
        let memory = self.reserve_scan().await?;
        let copy = self.member.backups.copy_state(self.worker(), after, memory).await?;
        let (responses, queue) = self.stream(call, Method::ReadState);
        let interrupted = self.interrupted(call);
        tasks::spawn("state-copy", async move {
            // Cancel-safe: either branch ends the call.
            let sent = tokio::select! {
                biased;
                sent = send_copy(copy, &responses) => sent,
                status = interrupted => Err(status),
            };
            responses.finish(sent.err().unwrap_or_else(Status::ok));
        });
        Ok(queue)
    }
}

async fn send_copy(mut copy: StateCopy, responses: &ResponseSender) -> Result<(), Status> {
    let digest = Some(copy.digest.clone());
    responses.send(&grpc::encode(&StatePart { digest, pairs: Vec::new() }));
    while let Some((pairs, rest)) = copy.next().await? {
        copy = rest;
        responses.send(&grpc::encode(&StatePart { digest: None, pairs }));
        responses.ready_within(SNAPSHOT_READ_TIMEOUT).await?;
    }
    Ok(())
}
