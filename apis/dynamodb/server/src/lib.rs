//! The DynamoDB protocol: JSON over HTTP with signed requests.
//!
//! ```text
//! request ──▶ access: may this client call? ──▶ body ──▶ signature: which user? ──▶ parameters ──▶ member ──▶ response
//! ```
//! The signature covers the body, so it can be verified only once the body has arrived. If the body is large, the
//! access key and the date are checked before the body is received.
//!
//! SDKs retry after server errors and, with a longer backoff, after throttling errors. A throttling error means that
//! the request was certainly not executed. Retries are idempotent after either kind of error, because all attempts of a
//! call have the same id; see `quorate_dynamodb`. For example, a retried update increments a number only once.
//! Responses are not compressed, because SDKs do not request compression.
//!
//! - `service/`: everything behind the protocol, including background work.
//! - `access`: rules for clients on other machines and for web pages. `body`: receiving requests. `errors`: AWS's
//!   errors. `remedies`: the way out of refusals.
//! - `signing_keys`: verifying signatures.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request as HttpRequest, Response, StatusCode, header};
use http_body::Body as _;
use hyper::body::Incoming;
use quorate_dynamodb::signature::{Signature, SignedRequest};
use quorate_dynamodb::{Call, Error, Request};

mod access;
mod body;
mod errors;
mod remedies;
pub mod service;
mod signing_keys;

use quorate_base::config::Config;
use quorate_base::memory::Charge;
use quorate_grpc::{Body, IncomingBody, ReceiveError, is_inline, offload};
use quorate_member::{Client, Member, Worker};
use quorate_state::{Caller, Credential};
use quorate_tasks::clock;

use access::AccessRules;
use body::{BodyError, DISCARDED_BYTES_MAX};
use errors::{from_member, to_aws_error};
pub use remedies::REMEDIES;
use service::{DynamoDbRequests, DynamoDbService};
use signing_keys::SigningKeys;

const CHECKSUM: HeaderName = HeaderName::from_static("x-amz-crc32");
const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
/// The response headers that a web page may read. An SDK uses `Date` to correct its clock.
const EXPOSED_HEADERS: &str = "x-amzn-RequestId,x-amz-crc32,Date";
/// The length of a request id, as at AWS.
const REQUEST_ID_LEN: usize = 52;
/// The prefixes of `X-Amz-Target`, one for the tables API and one for the streams API. No operation name occurs in both
/// APIs.
const TARGET_PREFIXES: [&str; 2] = ["DynamoDB_20120810.", "DynamoDBStreams_20120810."];
/// The headers that can hold the id of a call. The AWS SDKs for PHP and Android use the second header.
const INVOCATION_HEADERS: [&str; 2] = ["amz-sdk-invocation-id", "aws-sdk-invocation-id"];
/// The headers that can hold the attempt number. Older SDKs use the second header, and the SDKs for PHP and Android use
/// the third.
const ATTEMPT_HEADERS: [&str; 3] = ["amz-sdk-request", "amz-sdk-retry", "aws-sdk-retry"];
/// The region to use in ARNs if the request does not specify a region.
const REGION: &str = "us-east-1";
/// The accepted content types of requests. The AWS SDKs send the first type.
const JSON_TYPES: [&str; 2] = ["application/x-amz-json-1.0", "application/json"];
/// For a body above this size, the access key and the date of the signature are checked before the body is received.
const UNVERIFIED_BYTES_MAX: u64 = 64 * 1024;
const UNKNOWN: &[u8] = b"<UnknownOperationException/>\n";

/// The API as served by one worker thread.
pub struct DynamoDbApi {
    member: Arc<Member>,
    service: Arc<DynamoDbService>,
    /// A client without a user.
    client: Client,
    access: AccessRules,
    signing_keys: Arc<SigningKeys>,
    requests: Arc<DynamoDbRequests>,
}

impl DynamoDbApi {
    /// Creates the server of one worker thread.
    pub fn new(config: &Config, member: &Arc<Member>, worker: &Arc<Worker>) -> Self {
        let service = DynamoDbService::of(member);
        DynamoDbApi {
            member: Arc::clone(member),
            client: Client::new(Arc::clone(worker)),
            access: AccessRules::new(config),
            signing_keys: Arc::default(),
            requests: Arc::clone(service.counts()),
            service,
        }
    }

    /// Handles a request. `is_secure` says whether the connection is encrypted. The request and its response are
    /// charged to `memory`.
    pub async fn handle(
        &self,
        is_secure: bool,
        request: HttpRequest<Incoming>,
        mut memory: Charge,
    ) -> Response<Body> {
        let (head, body) = request.into_parts();
        let cors = match self.access.check(&head, self.member.access.is_auth_enabled()) {
            Ok(cors) => cors,
            Err(refusal) => return self.refuse(&head, body, refusal).await,
        };
        let mut response = match head.method {
            Method::OPTIONS if cors.is_some() => access::preflight(&head),
            Method::GET if head.uri.path() == "/" => {
                let text = format!("healthy: dynamodb.{REGION}.amazonaws.com ");
                respond(StatusCode::OK, text.into())
            }
            Method::POST if json_type(&head).is_some() => {
                self.post(is_secure, &head, body, &mut memory).await
            }
            _ => respond(StatusCode::NOT_FOUND, Bytes::from_static(UNKNOWN)),
        };
        if let Some(origin) = cors {
            response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            let exposed = HeaderValue::from_static(EXPOSED_HEADERS);
            response.headers_mut().insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        memory.hold(0);
        response.map(|body| body.charged(memory))
    }

    /// Receives the body of a request and executes it.
    async fn post(
        &self,
        is_secure: bool,
        head: &Parts,
        body: Incoming,
        memory: &mut Charge,
    ) -> Response<Body> {
        let is_large = body.size_hint().upper().is_none_or(|size| size > UNVERIFIED_BYTES_MAX);
        if is_large
            && self.member.access.is_auth_enabled()
            && let Err(refusal) = self.check_signer(head).await
        {
            return self.refuse(head, body, refusal).await;
        }
        match body::receive(body, memory).await {
            Ok(body) => {
                let result = self.call(is_secure, head, body, memory).await;
                self.response(head, result)
            }
            Err(BodyError::TooLarge) => respond(StatusCode::PAYLOAD_TOO_LARGE, Bytes::new()),
            Err(BodyError::Busy) => self.response(head, Err(errors::throttled())),
            Err(BodyError::Failed(ReceiveError::TooSlow | ReceiveError::Failed(_))) => {
                respond(StatusCode::REQUEST_TIMEOUT, Bytes::new())
            }
        }
    }

    /// Refuses a request whose body has not been received. Reads and discards the body first. Otherwise an HTTP/1
    /// client that is still sending would see a connection reset instead of the response.
    async fn refuse(&self, head: &Parts, body: Incoming, refusal: Error) -> Response<Body> {
        IncomingBody::new(body).discard(DISCARDED_BYTES_MAX).await;
        self.response(head, Err(refusal))
    }

    /// Checks the parts of a signature that do not need the body: the access key and the date.
    async fn check_signer(&self, head: &Parts) -> Result<(), Error> {
        let headers = headers(head);
        let signed = signed_request(head, &headers);
        let signature = Signature::parse(&signed)?;
        signature.check_time(clock::unix_ms() / 1000)?;
        let key = self.service.access_key(&self.client, signature.access_key()).await;
        let key = key.map_err(|error| from_member(&error))?;
        key.map(|_| ()).ok_or_else(Error::unknown_access_key)
    }

    /// Executes a request and returns the body of the response.
    async fn call(
        &self,
        is_secure: bool,
        head: &Parts,
        body: Bytes,
        memory: &mut Charge,
    ) -> Result<Vec<u8>, Error> {
        let (client, secret) = match self.member.access.is_auth_enabled() {
            true => self.signer(head).await.map(|(client, secret)| (client, Some(secret)))?,
            false => {
                // Check the access rules again, because authentication may have been disabled since the first check.
                self.access.check(head, false)?;
                (self.client.clone(), None)
            }
        };
        let client = client.with_address(head.extensions.get().map(SocketAddr::ip));
        let source =
            self.service.has_audit_log().then(|| (operation(head).to_owned(), body.clone()));
        let call = self.service.new_call();
        let request = if is_inline(body.len()) {
            parse(
                head,
                body,
                is_secure,
                secret.as_deref().map(|it| (it, &*self.signing_keys)),
                call,
            )?
        } else {
            let head = head.clone();
            let keys = Arc::clone(&self.signing_keys);
            offload(body.len(), move || {
                parse(&head, body, is_secure, secret.as_deref().map(|it| (it, &*keys)), call)
            })
            .await?
        };
        self.service.call_audited(&client, &request, source, memory).await.map_err(to_aws_error)
    }

    /// Looks up the access key of the request. Returns a client that acts as the key's user, and the key's secret. The
    /// caller must verify the signature.
    async fn signer(&self, head: &Parts) -> Result<(Client, String), Error> {
        let headers = headers(head);
        let signed = signed_request(head, &headers);
        let signature = Signature::parse(&signed)?;
        let key = self.service.access_key(&self.client, signature.access_key()).await;
        let key = key.map_err(|error| from_member(&error))?;
        let key = key.ok_or_else(Error::unknown_access_key)?;
        // Identify the caller by its access key. An access key stays valid after a password change, and is deleted
        // together with its user.
        let id = signature.access_key().as_bytes().try_into();
        let credential = Credential::AccessKey(id.map_err(|_| Error::unknown_access_key())?);
        let caller = Caller::User { name: key.user.into(), credential };
        Ok((self.client.with_caller(caller), key.secret))
    }

    /// The response with a result or an error, in the format of the request.
    fn response(&self, head: &Parts, result: Result<Vec<u8>, Error>) -> Response<Body> {
        self.requests.count(result.as_ref().map_or_else(|error| error.kind.status(), |_| 200));
        let (status, body) = match result {
            Ok(body) => (StatusCode::OK, body),
            Err(mut error) => {
                let refusals = &self.member.writes.refusals;
                if let Some(explained) = refusals.explain("dynamodb", REMEDIES, &error.message) {
                    error.message = explained;
                }
                let status = StatusCode::from_u16(error.kind.status());
                (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), error.body())
            }
        };
        let mut response = respond(status, body.into());
        let content_type = HeaderValue::from_static(json_type(head).unwrap_or(JSON_TYPES[0]));
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response
    }
}

/// What a signature covers, apart from the body.
fn signed_request<'a>(head: &'a Parts, headers: &'a [(&'a str, &'a str)]) -> SignedRequest<'a> {
    SignedRequest {
        method: head.method.as_str(),
        path: head.uri.path(),
        query: head.uri.query().unwrap_or_default(),
        headers,
        body: &[],
        is_encrypted: false,
    }
}

/// Verifies the signature of a request if `secret` is given, and parses the request. Both steps take time linear in the
/// size of `body`. The body is dropped afterwards, because the parsed request takes less memory.
fn parse(
    head: &Parts,
    body: Bytes,
    is_secure: bool,
    secret: Option<(&str, &SigningKeys)>,
    call: Call<'_>,
) -> Result<Request, Error> {
    let headers = headers(head);
    let header = |name| headers.iter().find(|(other, _)| *other == name).map(|(_, it)| *it);
    let signed =
        SignedRequest { body: &body, is_encrypted: is_secure, ..signed_request(head, &headers) };
    let signature = Signature::parse(&signed);
    if let Some((secret, signing_keys)) = secret {
        let signature = signature.as_ref().map_err(Clone::clone)?;
        signing_keys.verify(&signed, signature, secret, clock::unix_ms() / 1000)?;
    }
    // As in other local development servers, any credentials are accepted while authentication is disabled.
    let signature = signature.ok();
    Request::parse(&Call {
        operation: operation(head),
        body: &body,
        caller: signature.map_or("", |it| it.access_key()),
        region: signature.map_or(REGION, |it| it.region()),
        host: header("host").unwrap_or_default(),
        invocation: INVOCATION_HEADERS.into_iter().find_map(header),
        attempt: ATTEMPT_HEADERS.into_iter().find_map(header),
        ..call
    })
}

/// The name of the operation; empty if there is none.
fn operation(head: &Parts) -> &str {
    let target = head.headers.get("x-amz-target").and_then(|target| target.to_str().ok());
    TARGET_PREFIXES.iter().find_map(|prefix| target?.strip_prefix(prefix)).unwrap_or_default()
}

/// The headers whose values are valid text.
fn headers(head: &Parts) -> Vec<(&str, &str)> {
    let mut headers = Vec::with_capacity(head.headers.len() + 1);
    for (name, value) in &head.headers {
        let value = std::str::from_utf8(value.as_bytes()).ok();
        headers.extend(value.map(|value| (name.as_str(), value)));
    }
    // HTTP/2 sends the host as `:authority`.
    let authority = head.uri.authority().filter(|_| !head.headers.contains_key("host"));
    headers.extend(authority.map(|authority| ("host", authority.as_str())));
    headers
}

/// The content type of a JSON request, without parameters. The response uses the same type.
fn json_type(head: &Parts) -> Option<&'static str> {
    let given = head.headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    let given = given.split(';').next()?.trim();
    JSON_TYPES.into_iter().find(|known| *known == given)
}

/// A response with a request id and a checksum.
fn respond(status: StatusCode, body: Bytes) -> Response<Body> {
    let checksum = HeaderValue::from(quorate_dynamodb::checksum(&body));
    let mut response = Response::new(Body::Full(Some(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CHECKSUM, checksum);
    let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
    let id = [(); REQUEST_ID_LEN].map(|()| letters[fastrand::usize(..letters.len())]);
    let id = HeaderValue::from_bytes(&id).expect("letters and digits are a valid value");
    response.headers_mut().insert(REQUEST_ID, id);
    response
}
