//! A small client of the DynamoDB API for tests. It signs and retries requests as SDKs do.

use std::io;
use std::time::Duration;

use hmac::{Hmac, KeyInit, Mac};
use quorate_tasks::clock;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::server::Server;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The address of a member's DynamoDB port since its last start.
pub async fn address(member: &Server) -> String {
    let line = member.until_line("serving DynamoDB's clients", TIMEOUT).await;
    let (_, rest) = line.split_once("\"address\":\"").expect("the line has the address");
    rest.split('"').next().unwrap().to_owned()
}

/// A response: the status, the header lines and the body.
pub struct Response {
    pub status: u16,
    pub headers: String,
    pub body: Vec<u8>,
}

impl Response {
    /// The body, or the name of the error without its prefix.
    pub fn result(&self) -> Result<Value, String> {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        match body["__type"].as_str().and_then(|name| name.split('#').next_back()) {
            Some(name) => Err(name.to_owned()),
            None if self.status == 200 => Ok(body),
            None => Err(format!("HTTP {}", self.status)),
        }
    }
}

/// A client of one member.
pub struct DynamoDb {
    address: String,
    stream: Option<BufReader<TcpStream>>,
    /// The id of an access key and its secret.
    pub key: Option<(String, String)>,
}

impl DynamoDb {
    pub async fn to(member: &Server) -> DynamoDb {
        DynamoDb::at(&address(member).await)
    }

    pub fn at(address: &str) -> DynamoDb {
        DynamoDb { address: address.to_owned(), stream: None, key: None }
    }

    /// Sends a request with the additional header lines `extra`, each with its line end.
    pub async fn send(
        &mut self,
        operation: &str,
        body: &[u8],
        extra: &str,
    ) -> io::Result<Response> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => BufReader::new(TcpStream::connect(&self.address).await?),
        };
        let target = format!("DynamoDB_20120810.{operation}");
        let address = &self.address;
        let authorization = self.key.as_ref().map(|key| sign(key, address, &target, body));
        let head = format!(
            "POST / HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/x-amz-json-1.0\r\n\
             x-amz-target: {target}\r\ncontent-length: {}\r\n{}{extra}\r\n",
            body.len(),
            authorization.unwrap_or_default()
        );
        let exchange = exchange(stream, [head.as_bytes(), body].concat());
        let (stream, response) = tokio::time::timeout(TIMEOUT, exchange).await??;
        self.stream = Some(stream);
        Ok(response)
    }

    /// The result of a request, or the name of the error. Panics if the connection is lost.
    pub async fn call(&mut self, operation: &str, parameters: &Value) -> Result<Value, String> {
        let sent = self.send(operation, parameters.to_string().as_bytes(), "").await;
        sent.expect("the connection lives").result()
    }
}

/// Sends a request and reads its response.
async fn exchange(
    mut stream: BufReader<TcpStream>,
    request: Vec<u8>,
) -> io::Result<(BufReader<TcpStream>, Response)> {
    stream.get_mut().write_all(&request).await?;
    let mut headers = String::new();
    while !headers.ends_with("\r\n\r\n") {
        if stream.read_line(&mut headers).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let headers = headers.to_lowercase();
    let length = headers.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await?;
    let status = headers.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Ok((stream, Response { status, headers, body }))
}

/// Sends a request to one member after another until there is a result, as an SDK behind a load balancer would.
pub async fn call_any(
    addresses: impl Fn(usize) -> String,
    operation: &str,
    parameters: &Value,
) -> Result<Value, String> {
    let invocation = format!("{:032x}", fastrand::u128(..));
    for attempt in 1.. {
        let extra = format!(
            "amz-sdk-invocation-id: {invocation}\r\namz-sdk-request: attempt={attempt}; max=99\r\n"
        );
        let mut client = DynamoDb::at(&addresses(attempt));
        let sent = client.send(operation, parameters.to_string().as_bytes(), &extra).await;
        match sent.map(|response| response.result()) {
            Ok(Err(error)) if error == "InternalServerError" || error == "ThrottlingException" => {}
            Ok(result) => return result,
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
    unreachable!("attempts do not end")
}

/// Parameters of CreateTable for a table with the partition key `id`.
pub fn table(name: &str) -> Value {
    json!({
        "TableName": name,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
    })
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The header lines of a signature that covers the headers host, x-amz-date and x-amz-target.
fn sign((id, secret): &(String, String), host: &str, target: &str, body: &[u8]) -> String {
    let now = clock::unix_ms() / 1000;
    let date = basic_format(now);
    let day = &date[..8];
    let names = "host;x-amz-date;x-amz-target";
    let hash = hex(&Sha256::digest(body));
    let canonical = format!(
        "POST\n/\n\nhost:{host}\nx-amz-date:{date}\nx-amz-target:{target}\n\n{names}\n{hash}"
    );
    let scope = format!("{day}/us-east-1/dynamodb/aws4_request");
    let hash = hex(&Sha256::digest(canonical));
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{hash}");
    let hmac = |key: Vec<u8>, data: &str| {
        let mut hmac = Hmac::<Sha256>::new_from_slice(&key).unwrap();
        hmac.update(data.as_bytes());
        hmac.finalize().into_bytes().to_vec()
    };
    let key = scope.split('/').fold(format!("AWS4{secret}").into_bytes(), hmac);
    let signature = hex(&hmac(key, &text));
    format!(
        "x-amz-date: {date}\r\nauthorization: AWS4-HMAC-SHA256 Credential={id}/{scope}, \
         SignedHeaders={names}, Signature={signature}\r\n"
    )
}

/// Unix time as `20260131T235959Z`.
fn basic_format(seconds: u64) -> String {
    let mut days = seconds / 86_400;
    let rest = seconds % 86_400;
    let mut year = 1970;
    let is_leap =
        |year: u64| year.is_multiple_of(4) && !year.is_multiple_of(100) || year.is_multiple_of(400);
    while days >= 365 + u64::from(is_leap(year)) {
        days -= 365 + u64::from(is_leap(year));
        year += 1;
    }
    let february = 28 + u64::from(is_leap(year));
    let mut month = 1;
    for length in [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
        if days < length {
            break;
        }
        days -= length;
        month += 1;
    }
    let hour = rest / 3600;
    let minute = rest / 60 % 60;
    let second = rest % 60;
    format!("{year}{month:02}{:02}T{hour:02}{minute:02}{second:02}Z", days + 1)
}
