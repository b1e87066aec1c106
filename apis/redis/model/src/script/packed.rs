//! `struct`: packs and unpacks numbers and strings in the memory layout of C.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Value};

use super::budget::{BUDGET_EXHAUSTED, Budget};

/// The maximum width of a number, in bytes.
const WIDTH_MAX: usize = 32;
/// The default alignment of `!`.
const ALIGN_MAX: usize = 16;

/// An item of a format.
struct Item {
    letter: u8,
    /// The length in bytes; 0 for `s` and `c0`, whose length depends on the data.
    len: usize,
    /// The padding before the item, in bytes.
    gap: usize,
}

/// A parser of format strings.
struct Format<'a> {
    /// The name of the calling function, for error messages.
    function: &'static str,
    rest: &'a [u8],
    is_big: bool,
    align: usize,
}

impl Format<'_> {
    fn number(&mut self) -> Option<usize> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        // A number that overflows counts as too large.
        (digits > 0).then(|| {
            std::str::from_utf8(number).ok().and_then(|it| it.parse().ok()).unwrap_or(usize::MAX)
        })
    }

    /// Parses the next item of the format. `at` is the current offset in the data, which determines the item's padding.
    fn next(&mut self, at: usize) -> Result<Option<Item>> {
        loop {
            let Some((&letter, rest)) = self.rest.split_first() else { return Ok(None) };
            self.rest = rest;
            let len = match letter {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'c' => self.number().unwrap_or(1),
                b's' => 0,
                b'i' | b'I' => {
                    let len = self.number().unwrap_or(4);
                    if len > WIDTH_MAX {
                        return Err(Error::runtime(format!(
                            "integral size {len} is larger than limit of {WIDTH_MAX}"
                        )));
                    }
                    len
                }
                b' ' => continue,
                b'>' | b'<' => {
                    self.is_big = letter == b'>';
                    continue;
                }
                b'!' => {
                    self.align = self.number().unwrap_or(ALIGN_MAX);
                    if !self.align.is_power_of_two() {
                        let text = format!("alignment {} is not a power of 2", self.align);
                        return Err(Error::runtime(text));
                    }
                    continue;
                }
                other => {
                    let other = other.escape_ascii();
                    let text = format!("invalid format option '{other}'");
                    return Err(argument(1, self.function, &text));
                }
            };
            let unit = len.min(self.align);
            let gap = if letter == b'c' || !unit.is_power_of_two() {
                0
            } else {
                at.wrapping_neg() & (unit - 1)
            };
            return Ok(Some(Item { letter, len, gap }));
        }
    }
}

fn format<'a>(text: &'a [u8], function: &'static str) -> Format<'a> {
    Format { function, rest: text, is_big: false, align: 1 }
}

fn argument(number: usize, function: &str, what: &str) -> Error {
    Error::runtime(format!("bad argument #{number} to '{function}' ({what})"))
}

fn expected(number: usize, what: &str, given: Option<&Value>) -> Error {
    let given = given.map_or("no value", |given| match given {
        Value::Integer(_) => "number",
        other => other.type_name(),
    });
    argument(number, "pack", &format!("{what} expected, got {given}"))
}

/// Writes the little-endian `bytes` as `len` bytes.
fn put(bytes: [u8; 8], len: usize, is_big: bool, out: &mut Vec<u8>) {
    let begin = out.len();
    out.extend((0..len).map(|at| bytes.get(at).copied().unwrap_or(0)));
    if is_big {
        out[begin..].reverse();
    }
}

pub(super) fn pack(lua: &Lua, budget: &Budget, args: &MultiValue) -> Result<LuaString> {
    let number = |at: usize| {
        let given = args.get(at).unwrap_or(&Value::Nil);
        let number = lua.coerce_number(given.clone()).ok().flatten();
        number.ok_or_else(|| expected(at + 1, "number", args.get(at)))
    };
    let text = |at: usize| {
        let text = args.get(at).and_then(|value| lua.coerce_string(value.clone()).ok().flatten());
        text.ok_or_else(|| expected(at + 1, "string", args.get(at)))
    };
    let shape = text(0)?;
    let mut at = 1;
    let mut out = Vec::new();
    let shape = shape.as_bytes();
    let mut format = format(&shape, "pack");
    while let Some(Item { letter, len, gap }) = format.next(out.len())? {
        out.resize(out.len() + gap, 0);
        match letter {
            b'x' => out.push(0),
            b'f' => {
                let bits = u64::from((number(at)? as f32).to_bits());
                put(bits.to_le_bytes(), len, format.is_big, &mut out);
            }
            b'd' => put(number(at)?.to_le_bytes(), len, format.is_big, &mut out),
            b'c' | b's' => {
                let text = text(at)?;
                let text = text.as_bytes();
                let len = if len == 0 { text.len() } else { len };
                let taken = text.get(..len);
                let taken = taken.ok_or_else(|| argument(at + 2, "pack", "string too short"))?;
                budget.builds(out.len() + taken.len())?;
                out.extend_from_slice(taken);
                out.extend((letter == b's').then_some(0));
            }
            _ => {
                let number = number(at)?;
                let whole =
                    if number < 0.0 { (number as i64).cast_unsigned() } else { number as u64 };
                put(whole.to_le_bytes(), len, format.is_big, &mut out);
            }
        }
        at += usize::from(letter != b'x');
    }
    lua.create_string(&out)
}

pub(super) fn size(shape: &LuaString) -> Result<usize> {
    let shape = shape.as_bytes();
    let mut format = format(&shape, "size");
    let mut at = 0_usize;
    while let Some(Item { letter, len, gap }) = format.next(at)? {
        match letter {
            b's' => return Err(argument(1, "size", "option 's' has no fixed size")),
            b'c' if len == 0 => return Err(argument(1, "size", "option 'c0' has no fixed size")),
            _ => at = at.saturating_add(gap).saturating_add(len),
        }
    }
    Ok(at)
}

/// Unpacks values, starting at the 1-based position `from`. Also returns the position after the last value.
pub(super) fn unpack(
    lua: &Lua,
    budget: &Budget,
    (shape, data, from): (LuaString, LuaString, Option<i64>),
) -> Result<MultiValue> {
    let shape = shape.as_bytes();
    let data = data.as_bytes();
    let from = usize::try_from(from.unwrap_or(1)).ok().filter(|from| *from > 0);
    let from = from.ok_or_else(|| argument(3, "unpack", "offset must be 1 or greater"))?;
    let mut format = format(&shape, "unpack");
    let mut at = from - 1;
    let mut values = MultiValue::new();
    let short = || argument(2, "unpack", "data string too short");
    while let Some(Item { letter, mut len, gap }) = format.next(at)? {
        budget.builds(values.len() * size_of::<Value>())?;
        at += gap;
        if letter == b'c' && len == 0 {
            let length = values.pop_back().and_then(|value| value.as_f64());
            let refusal = "format 'c0' needs a previous size";
            len = length.ok_or_else(|| Error::runtime(refusal))? as usize;
        }
        let rest = data.get(at..).ok_or_else(short)?;
        let found = rest.get(..len).ok_or_else(short)?;
        match letter {
            b'x' => {}
            b'c' => values.push_back(Value::String(lua.create_string(found)?)),
            b's' => {
                let end = rest.iter().position(|byte| *byte == 0);
                if !budget.reads(end.unwrap_or(rest.len())) {
                    return Err(Error::runtime(BUDGET_EXHAUSTED));
                }
                let end = end.ok_or_else(|| Error::runtime("unfinished string in data"))?;
                values.push_back(Value::String(lua.create_string(&rest[..end])?));
                len = end + 1;
            }
            _ => values.push_back(Value::Number(number(letter, found, format.is_big))),
        }
        at += len;
    }
    values.push_back(Value::Integer(at as i64 + 1));
    Ok(values)
}

fn number(letter: u8, found: &[u8], is_big: bool) -> f64 {
    let mut bytes = [0; 8];
    for (at, byte) in bytes.iter_mut().enumerate() {
        let from = if is_big { found.len().checked_sub(at + 1) } else { Some(at) };
        *byte = from.and_then(|from| found.get(from)).copied().unwrap_or(0);
    }
    let whole = u64::from_le_bytes(bytes);
    match letter {
        b'f' => f64::from(f32::from_bits(whole as u32)),
        b'd' => f64::from_le_bytes(bytes),
        _ if letter.is_ascii_lowercase() && (1..8).contains(&found.len()) => {
            let unused = 64 - found.len() * 8;
            ((whole << unused).cast_signed() >> unused) as f64
        }
        _ if letter.is_ascii_lowercase() => whole.cast_signed() as f64,
        _ => whole as f64,
    }
}
