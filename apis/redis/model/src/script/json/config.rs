//! The settings and limits of `cjson`.

/// The maximum depth of nested tables, for encoding and decoding. It keeps the recursion from overflowing the stack.
pub(super) const DEPTH_MAX: i64 = 128;

/// The number of significant digits, as in Lua's `print`.
pub(super) const DIGITS: i64 = 14;

/// How to encode numbers that JSON cannot represent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Invalid {
    Refused,
    Written,
    Null,
}

/// The settings that a script can change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Config {
    /// Whether an array that is too sparse becomes an object. Otherwise it is refused.
    pub(super) sparse_convert: bool,
    /// An array is too sparse if its length is more than this many times its number of elements; 0 means never.
    pub(super) sparse_ratio: i64,
    /// Arrays up to this length are never too sparse.
    pub(super) sparse_safe: i64,
    pub(super) encode_depth: i64,
    pub(super) decode_depth: i64,
    pub(super) digits: i64,
    pub(super) invalid: Invalid,
    /// Whether decoding accepts infinity, NaN, hexadecimal numbers and leading zeros.
    pub(super) decode_invalid: bool,
    /// The setting for reusing the encoding buffer. It has no effect, because allocating a buffer is cheap.
    pub(super) keep_buffer: bool,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth: 1000,
            decode_depth: 1000,
            digits: DIGITS,
            invalid: Invalid::Refused,
            decode_invalid: true,
            keep_buffer: true,
        }
    }
}
