//! The files of the page, which are built from `console/`, and their HTTP headers.

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use quorate_base::config::Url;
use quorate_grpc::Body;
use quorate_member::Member;

use crate::api::http::{forbid_sniffing, with};

/// A file of the page.
pub(super) struct Asset {
    /// Its path below the console; empty for the page itself.
    name: &'static str,
    content_type: &'static str,
    content: &'static [u8],
}

macro_rules! asset {
    ($name:literal, $file:literal, $content_type:literal) => {
        Asset {
            name: $name,
            content_type: $content_type,
            content: include_bytes!(concat!("../../../../console/dist/", $file)),
        }
    };
}

const ASSETS: &[Asset] = &[
    asset!("", "index.html", "text/html; charset=utf-8"),
    asset!("console.js", "console.js", "text/javascript; charset=utf-8"),
    asset!("console.css", "console.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "icon.svg", "image/svg+xml"),
    asset!("licenses.txt", "licenses.txt", "text/plain; charset=utf-8"),
];

/// The content security policy: scripts and styles come only from this server, text is never parsed as HTML, and no
/// other page may embed the console in a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'; connect-src 'self'";

/// The file at `name` below the console.
pub(super) fn find(name: &str) -> Option<&'static Asset> {
    ASSETS.iter().find(|asset| asset.name == name)
}

/// Sends `asset`, or status 304 if the browser has the current version.
///
/// Browsers have to revalidate their copy each time: during an upgrade, members behind one address can serve different
/// versions of a file.
pub(super) fn answer(asset: &Asset, member: &Member, fields: &HeaderMap) -> Response<Body> {
    let tag = format!("\"{:08x}-{:x}\"", crc32c::crc32c(asset.content), asset.content.len());
    let known = fields.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    let is_known = known.is_some_and(|tags| tags.split(',').any(|it| it.trim() == tag));
    let mut response = if is_known {
        with(StatusCode::NOT_MODIFIED, asset.content_type, &b""[..])
    } else {
        with(StatusCode::OK, asset.content_type, asset.content)
    };
    forbid_sniffing(&mut response);
    let policy = format!("{POLICY}{}", other_members(member));
    let fixed = [
        (header::CACHE_CONTROL, "no-cache"),
        (header::REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ];
    let fields = response.headers_mut();
    fields.extend(fixed.map(|(name, value)| (name, HeaderValue::from_static(value))));
    fields.extend(HeaderValue::from_str(&tag).map(|tag| (header::ETAG, tag)));
    let policy = HeaderValue::from_str(&policy);
    fields.extend(policy.map(|policy| (header::CONTENT_SECURITY_POLICY, policy)));
    response
}

/// The members' client URLs as a list for the `connect-src` directive. The page needs access to these URLs, because it
/// switches to another member if this member stops responding.
fn other_members(member: &Member) -> String {
    let members = member.cluster.members();
    let urls = members.iter().flat_map(|member| &member.client_ur_ls);
    urls.filter_map(|url| source(url)).map(|source| format!(" {source}")).collect()
}

/// Formats `url` as a source in a content security policy. Returns `None` if the URL could inject directives into the
/// policy. The check is needed because the URLs that members announce are untrusted.
fn source(url: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':' | '[' | ']');
    let is_web = url.as_str().starts_with("http") && url.host_port().chars().all(is_plain);
    let scheme = if url.is_secure() { "https" } else { "http" };
    is_web.then(|| format!("{scheme}://{}", url.host_port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_contains_only_addresses() {
        assert_eq!(source("http://10.0.0.1:2379").as_deref(), Some("http://10.0.0.1:2379"));
        assert_eq!(source("https://[::1]:2379").as_deref(), Some("https://[::1]:2379"));
        for url in ["unix:///run/quorate.sock", "http://a;script-src *:1", "http://a b:1", ""] {
            assert_eq!(source(url), None, "{url}");
        }
    }

    #[test]
    fn page_has_no_inline_scripts_or_external_resources() {
        let page = std::str::from_utf8(ASSETS[0].content).unwrap();
        assert!(page.contains("src=\"console.js\"") && page.contains("href=\"console.css\""));
        assert!(!page.contains("://") && !page.contains("<style") && !page.contains("onload"));
    }
}
