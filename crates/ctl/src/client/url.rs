//! Logins in URLs.

/// Percent-decodes the user or password of a URL; `None` if an escape or the resulting UTF-8 is invalid.
pub(crate) fn percent_decoded(text: &str) -> Option<String> {
    // Validate the escapes first: `percent_decode_str` passes malformed escapes through unchanged.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return None;
    }
    Some(percent_encoding::percent_decode_str(text).decode_utf8().ok()?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_hexadecimal_digits_are_decoded() {
        assert_eq!(percent_decoded("p%40%2f%2F+").as_deref(), Some("p@//+"));
        for bad in ["%+1", "%-1", "% 1", "%4", "%", "%g0", "%ff"] {
            assert_eq!(percent_decoded(bad), None, "{bad}");
        }
    }
}
