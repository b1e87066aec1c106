//! Canonical paths, percent escapes and redirects, as in Go's HTTP server. etcd clients rely on them: a base URL with a
//! trailing slash results in `//health`, which redirects to `/health`.

use std::borrow::Cow;

use http::uri::PathAndQuery;
use http::{Response, StatusCode, Uri, header};
use quorate_grpc::Body;

use super::{TEXT, with};

/// The canonical form of `path`, if it differs.
pub(crate) fn canonical(path: &str) -> Option<Cow<'static, str>> {
    if path == "/v3" {
        return Some("/v3/".into());
    }
    if !path.contains("//") && !path.contains("/.") {
        return None;
    }
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => {
                names.pop();
            }
            name => names.push(name),
        }
    }
    let has_slash = path.ends_with('/') && !names.is_empty();
    let clean = format!("/{}{}", names.join("/"), if has_slash { "/" } else { "" });
    // Escape backslashes: browsers treat them as slashes, and a leading `//` would redirect to another host.
    (clean != path).then(|| clean.replace('\\', "%5C").into())
}

/// Decodes the percent escapes of unreserved characters in the path of `uri`. Escaped slashes stay escaped, because
/// they do not separate names.
///
/// # Errors
/// If an escape is invalid, returns the error response for the request.
pub(crate) fn unescape(uri: &mut Uri) -> Result<(), Box<Response<Body>>> {
    if !uri.path().contains('%') {
        return Ok(());
    }
    let path = unescaped(uri.path()).map_err(|escape| {
        let text = format!("400 Bad Request: invalid URL escape {escape:?}\n");
        Box::new(with(StatusCode::BAD_REQUEST, TEXT, text))
    })?;
    let query = uri.query().map_or(String::new(), |query| format!("?{query}"));
    let mut parts = std::mem::take(uri).into_parts();
    let path = PathAndQuery::try_from(format!("{path}{query}"));
    parts.path_and_query = Some(path.expect("unreserved characters are valid in a path"));
    *uri = Uri::from_parts(parts).expect("only the path has changed");
    Ok(())
}

/// Decodes the escapes of unreserved characters in `path`. On failure, returns the invalid escape.
fn unescaped(path: &str) -> Result<String, String> {
    let mut parts = path.split('%');
    let mut clean = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.get(..2).filter(|it| it.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let byte = byte.ok_or_else(|| format!("%{}", part.chars().take(2).collect::<String>()))?;
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            clean.push(char::from(byte));
            clean.push_str(&part[2..]);
        } else {
            clean.push('%');
            clean.push_str(part);
        }
    }
    Ok(clean)
}

/// A redirect from `uri` to `path`. The client repeats its request with the same method and body.
pub(crate) fn redirect(path: &str, uri: &Uri) -> Response<Body> {
    let query = uri.query().map_or(String::new(), |query| format!("?{query}"));
    let response = Response::builder()
        .status(StatusCode::TEMPORARY_REDIRECT)
        .header(header::LOCATION, format!("{path}{query}"));
    response.body(Body::Full(None)).expect("a path and query of a URI are a valid header value")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleans_paths_like_go() {
        for (path, expected) in [
            ("//health", "/health"),
            ("//v3//kv/range", "/v3/kv/range"),
            ("/v3/./kv/range", "/v3/kv/range"),
            ("/x/../health", "/health"),
            ("/../..//health/", "/health/"),
            ("/v3", "/v3/"),
            ("//", "/"),
            ("/a/..", "/"),
            ("//\\host/x", "/%5Chost/x"),
        ] {
            assert_eq!(canonical(path).as_deref(), Some(expected), "{path}");
        }
        for clean in ["/", "/health", "/v3/kv/range", "/v3/", "/.well-known/x", "/a/...", "*"] {
            assert_eq!(canonical(clean), None, "{clean}");
        }
    }

    #[test]
    fn unescapes_unreserved_characters() {
        for (uri, expected) in [
            ("/he%61lth?x=%61", "/health?x=%61"),
            ("http://host/%76%33/kv%2Frange", "http://host/v3/kv%2Frange"),
            ("/%2e%2E/%20%C3%A9%25", "/../%20%C3%A9%25"),
            ("/health?%zz", "/health?%zz"),
        ] {
            let mut uri: Uri = uri.parse().unwrap();
            assert!(unescape(&mut uri).is_ok());
            assert_eq!(uri, expected);
        }
        for (path, escape) in [("/%zz", "%zz"), ("/a%", "%"), ("/a%2", "%2"), ("/%+1", "%+1")] {
            assert_eq!(unescaped(path).unwrap_err(), escape);
            assert_eq!(unescape(&mut path.parse().unwrap()).unwrap_err().status(), 400);
        }
    }
}
