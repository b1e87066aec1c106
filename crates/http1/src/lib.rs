//! One HTTP/1.1 request over a connection that is already open, for the few pages that both programs read. The caller
//! dials, because it knows the TLS settings, and it sets the deadline.

use std::error::Error;
use std::{io, iter};

use bytes::Bytes;
use http::{Response, header, request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

type Failure = Box<dyn Error + Send + Sync>;

/// The maximum size of a response's body. The largest page is `/metrics`.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Sends `request` with `body` to `host`, reads the whole response, and closes the connection.
///
/// # Errors
/// The socket's error with its kind. Also if the response is not HTTP, is incomplete or is too long.
pub async fn send(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    request: request::Builder,
    body: Bytes,
) -> io::Result<Response<Bytes>> {
    let request = request.header(header::HOST, host).header(header::CONNECTION, "close");
    let request = request.body(Full::new(body)).map_err(io::Error::other)?;
    let (mut sender, connection) =
        handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
    let exchange = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await?;
        Ok::<_, Failure>(Response::from_parts(head, body.to_bytes()))
    };
    // Drop the connection as soon as it ends, which fails a request that it has not taken yet.
    let connection = async move { connection.await.err() };
    tokio::select! {
        biased;
        response = Box::pin(exchange) => response.map_err(|error| to_io(&*error)),
        Some(error) = Box::pin(connection) => Err(to_io(&error)),
    }
}

/// The error of the socket if that is the cause. Callers tell a failure of TLS by its kind.
fn to_io(error: &(dyn Error + 'static)) -> io::Error {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None => io::Error::other(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Requests a page from a server that sends `response`. It closes the connection only if `closes`.
    async fn get(response: &[u8], closes: bool) -> io::Result<Bytes> {
        let (client, mut server) = tokio::io::duplex(64 * 1024);
        let serve = async {
            server.read_u8().await.unwrap();
            // The client leaves if the response is too long.
            server.write_all(response).await.ok();
            if closes {
                server.shutdown().await.unwrap();
            }
        };
        let (page, ()) = tokio::join!(send(client, "a", Request::get("/"), Bytes::new()), serve);
        Ok(page?.into_body())
    }

    /// etcd closes the connection only after five seconds.
    #[tokio::test]
    async fn response_ends_where_it_says() {
        let chunked =
            b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n";
        assert_eq!(get(chunked, false).await.unwrap(), "ab");
        assert_eq!(
            get(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\na", false).await.unwrap(),
            "a"
        );
        assert_eq!(get(b"HTTP/1.0 200 OK\r\n\r\na", true).await.unwrap(), "a");
    }

    #[tokio::test]
    async fn part_of_a_page_is_an_error() {
        let long = [&b"HTTP/1.0 200 OK\r\n\r\n"[..], &vec![0; BODY_BYTES_MAX + 1]].concat();
        for response in
            [&b""[..], b"SSH-2.0\r\n", b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\na", &long]
        {
            let error = get(response, true).await.unwrap_err();
            assert_ne!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        }
    }
}
