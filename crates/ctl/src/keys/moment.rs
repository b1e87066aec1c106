//! Finds the revision at a time, for `--at` and `--to`.

use bytes::Bytes;
use quorate_proto::quorate::operate::RangeAtRequest;
use quorate_proto::quorate::operate::retention_client::RetentionClient;
use tonic::Code;

use super::past::is_unsupported;
use super::time::Time;
use crate::client::{Client, Repeat, Session};
use crate::error::Error;

/// A time may be this far ahead before it counts as the future, because clocks differ.
const FUTURE_MS_MAX: u64 = 10_000;

pub(crate) fn is_future(time: Time) -> bool {
    time.unix_ms.saturating_sub(Time::now().unix_ms) > FUTURE_MS_MAX
}

/// A revision at which a range was as at `time`.
pub(crate) async fn revision_at(
    client: &Client,
    (key, range_end): (&Bytes, &Bytes),
    time: Time,
) -> Result<i64, Error> {
    if is_future(time) {
        eprintln!("Warning: {time} is in the future. A time without a zone is UTC.");
    }
    let call = |session: Session, request| async move {
        RetentionClient::new(session.channel).revision_at(request).await
    };
    let time_unix_ms = time.unix_ms;
    let request = RangeAtRequest { key: key.clone(), range_end: range_end.clone(), time_unix_ms };
    match client.call(Repeat::Safe, &request, call).await {
        Ok(response) => Ok(response.revision),
        Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => Err(Error::Hinted {
            text: format!(
                "the revision at {time} is unknown: it was compacted, or written before times were recorded"
            ),
            hint:
                "`quoratectl history PREFIX --prefix` lists the revisions and times that are left."
                    .to_owned(),
        }),
        Err(error) => Err(explain_unsupported(error, "selecting a revision by time")),
    }
}

/// Replaces the error that etcd returns for Quorate's own calls. The new message names `feature` as unsupported.
pub(crate) fn explain_unsupported(error: Error, feature: &str) -> Error {
    if !is_unsupported(&error) {
        return error;
    }
    Error::Hinted {
        text: format!("{feature} needs Quorate; this server is etcd"),
        hint: "`diff PREFIX REVISION`, `get --rev` and `export --rev` work with any server."
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn server_without_the_service_is_explained() {
        let error = explain_unsupported(Status::unimplemented("unknown service").into(), "history");
        assert!(error.to_string().starts_with("history needs Quorate;"), "{error}");
        assert!(matches!(explain_unsupported(Error::Deadline, "history"), Error::Deadline));
    }
}
