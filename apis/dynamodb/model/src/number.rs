//! Decimal numbers with up to 38 digits. Their magnitudes range from 1E-130 to 9.99…E+125.
//!
//! Arithmetic is exact: a result that needs more digits is refused, not rounded. Each value has exactly one text form
//! and one binary encoding. Encodings sort in numeric order, so keys can be compared byte by byte:
//!
//! ```text
//! zero       80
//! positive   80+64+e  1+d1 1+d2 …           value = 0.d1 d2 … × 100^e in base 100, without zeros at the end
//! negative   7F-64-e  100-d1 100-d2 … FF
//! ```

use std::cmp::Ordering;

const DIGITS_MAX: u32 = 38;
/// The maximum power of ten of the first digit.
const MAGNITUDE_MAX: i64 = 125;
/// The minimum power of ten of the first digit.
const MAGNITUDE_MIN: i64 = -130;
/// Terminates the digits of a negative number. The terminator is greater than all digits, so that -1 sorts after -1.5.
const NEGATIVE_END: u8 = 0xFF;

/// A decimal number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Number {
    is_negative: bool,
    /// The significant digits: below 10^38, and without trailing zeros. They are 0 only if the number is zero.
    digits: u128,
    /// The power of ten by which `digits` are multiplied.
    exponent: i16,
}

/// Why a text or a result is not a number that DynamoDB stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumberError {
    /// The text is not a number.
    NotNumeric,
    /// The magnitude is too large, or a result has too many digits.
    Overflow,
    /// The magnitude is too small.
    Underflow,
    /// The text has more than 38 significant digits.
    TooManyDigits,
}

impl Number {
    /// Zero.
    pub(crate) const ZERO: Number = Number { is_negative: false, digits: 0, exponent: 0 };

    /// Reads a text such as `-12.50`, `.5`, `5.` or `1e-7`.
    ///
    /// # Errors
    /// When the text is not a number, or DynamoDB cannot store the number.
    pub(crate) fn parse(text: &str) -> Result<Number, NumberError> {
        let (is_negative, rest) = match text.as_bytes() {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            rest => (false, rest),
        };
        let end = rest.iter().position(|byte| matches!(byte, b'e' | b'E')).unwrap_or(rest.len());
        let written = match &rest[end..] {
            [] => 0,
            [_, exponent @ ..] => parse_exponent(exponent)?,
        };
        let point = rest[..end].iter().position(|byte| *byte == b'.').unwrap_or(end);
        let fraction = &rest[(point + 1).min(end)..end];
        if point + fraction.len() == 0 {
            return Err(NumberError::NotNumeric);
        }
        let significant = Significant::of(rest[..point].iter().chain(fraction))?;
        let exponent = written.saturating_sub(fraction.len() as i64);
        let magnitude = exponent.saturating_add(significant.read.max(1) - 1);
        check_magnitude(magnitude)?;
        if significant.count > DIGITS_MAX {
            return Err(NumberError::TooManyDigits);
        }
        if significant.digits == 0 {
            return Ok(Number::ZERO);
        }
        let exponent = exponent + significant.zeros;
        Ok(Number { is_negative, digits: significant.digits, exponent: exponent as i16 })
    }

    /// The sum, if it is a number that DynamoDB stores.
    ///
    /// # Errors
    /// When it is too large, too small, or needs more than 38 digits.
    pub(crate) fn checked_add(self, other: Number) -> Result<Number, NumberError> {
        let (high, low) =
            if self.exponent >= other.exponent { (self, other) } else { (other, self) };
        if high.digits == 0 || low.digits == 0 {
            return Ok(if high.digits == 0 { low } else { high });
        }
        // Scale `high` to the exponent of `low`. `low` has no trailing zeros, so the sum needs all digits down to the
        // last digit of `low`. An overflow during the scaling therefore means that the sum has more than 38 digits.
        let distance = (i32::from(high.exponent) - i32::from(low.exponent)).unsigned_abs();
        let factor = 10u128.checked_pow(distance).ok_or(NumberError::Overflow)?;
        let scaled = high.digits.checked_mul(factor).ok_or(NumberError::Overflow)?;
        let (is_negative, digits) = if high.is_negative == low.is_negative {
            (high.is_negative, scaled.checked_add(low.digits).ok_or(NumberError::Overflow)?)
        } else if scaled >= low.digits {
            (high.is_negative, scaled - low.digits)
        } else {
            (low.is_negative, low.digits - scaled)
        };
        Number::normal(is_negative, digits, low.exponent)
    }

    /// The difference, if it is a number that DynamoDB stores.
    ///
    /// # Errors
    /// As [`Number::checked_add`].
    pub(crate) fn checked_sub(self, other: Number) -> Result<Number, NumberError> {
        // Negate `other`, unless it is zero, which is never negative.
        let is_negative = !other.is_negative && other.digits != 0;
        self.checked_add(Number { is_negative, ..other })
    }

    fn normal(is_negative: bool, digits: u128, exponent: i16) -> Result<Number, NumberError> {
        if digits == 0 {
            return Ok(Number::ZERO);
        }
        let mut digits = digits;
        let mut exponent = exponent;
        while digits.is_multiple_of(10) {
            digits /= 10;
            exponent += 1;
        }
        let count = digits.ilog10() + 1;
        if count > DIGITS_MAX {
            return Err(NumberError::Overflow);
        }
        check_magnitude(i64::from(exponent) + i64::from(count) - 1)?;
        Ok(Number { is_negative, digits, exponent })
    }

    /// The number rounded up to an integer; `None` if it is negative or too large.
    pub(crate) fn ceil_u64(self) -> Option<u64> {
        if self.is_negative {
            return None;
        }
        if self.digits == 0 {
            return Some(0);
        }
        let power = 10u128.checked_pow(u32::from(self.exponent.unsigned_abs()));
        let whole = if self.exponent < 0 {
            // If the power of ten overflows, the number is below 1 and rounds up to 1.
            power.map_or(1, |power| self.digits.div_ceil(power))
        } else {
            self.digits.checked_mul(power?)?
        };
        u64::try_from(whole).ok()
    }

    /// The text that DynamoDB returns; see [`put_text`].
    pub(crate) fn to_text(self) -> String {
        let mut encoded = Vec::new();
        let mut text = Vec::new();
        self.encode(&mut encoded);
        put_text(&mut text, &encoded);
        String::from_utf8(text).expect("digits are ASCII")
    }

    /// Appends the encoding.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        if self.digits == 0 {
            out.push(0x80);
            return;
        }
        let count = self.digits.ilog10() as i32 + 1;
        let point = count + i32::from(self.exponent);
        let power = (point + 1).div_euclid(2);
        let first = 0x80 + (power + 64) as u8;
        out.push(if self.is_negative { !first } else { first });
        // Digits of base 100 are aligned with the decimal point.
        let pairs = (count + point.rem_euclid(2) + 1) / 2;
        let padding = pairs * 2 - count - point.rem_euclid(2);
        let mut rest = self.digits;
        let mut encoded = [0; 20];
        for (at, pair) in encoded[..pairs as usize].iter_mut().enumerate().rev() {
            let base: u8 = if at as i32 == pairs - 1 && padding == 1 { 10 } else { 100 };
            let digit;
            // Divide in 64 bits if possible: most numbers fit, and it is much faster.
            (rest, digit) = match u64::try_from(rest) {
                Ok(short) => ((short / u64::from(base)).into(), short % u64::from(base)),
                Err(_) => (rest / u128::from(base), (rest % u128::from(base)) as u64),
            };
            let digit = digit as u8 * (100 / base);
            *pair = if self.is_negative { 100 - digit } else { 1 + digit };
        }
        out.extend_from_slice(&encoded[..pairs as usize]);
        if self.is_negative {
            out.push(NEGATIVE_END);
        }
    }

    /// Reads an encoding; `None` if it is damaged.
    pub(crate) fn decode(encoded: &[u8]) -> Option<Number> {
        if encoded == [0x80] {
            return Some(Number::ZERO);
        }
        let number = Pairs::of(encoded).filter(|number| number.pairs.len() <= 20)?;
        let mut digits: u128 = 0;
        let mut exponent = 2 * (number.power - number.pairs.len() as i32);
        for at in 0..number.pairs.len() {
            let digit = number.digit(at);
            // Drop the trailing zero of the last pair. In base 100, a 38-digit number can be padded with a zero on each
            // side. With the trailing zero, such a number could overflow `u128`.
            let has_padding = at + 1 == number.pairs.len() && digit.is_multiple_of(10);
            let (factor, digit) = if has_padding { (10, digit / 10) } else { (100, digit) };
            exponent += i32::from(has_padding);
            digits = digits.checked_mul(factor)?.checked_add(u128::from(digit))?;
        }
        let number = Number::normal(number.is_negative, digits, exponent as i16).ok()?;
        // Refuse non-canonical encodings.
        let mut again = Vec::with_capacity(encoded.len());
        number.encode(&mut again);
        (again == encoded).then_some(number)
    }
}

/// The parts of an encoded number.
struct Pairs<'a> {
    is_negative: bool,
    /// The number of base-100 digits before the point. A negative value counts the zeros between the point and the
    /// first digit.
    power: i32,
    pairs: &'a [u8],
}

impl Pairs<'_> {
    /// `None` for zero and for damaged encodings.
    fn of(encoded: &[u8]) -> Option<Pairs<'_>> {
        let (&first, pairs) = encoded.split_first()?;
        let is_negative = first < 0x80;
        let pairs = if is_negative { pairs.strip_suffix(&[NEGATIVE_END])? } else { pairs };
        let power = i32::from(if is_negative { !first } else { first } - 0x80) - 64;
        (!pairs.is_empty()).then_some(Pairs { is_negative, power, pairs })
    }

    fn digit(&self, at: usize) -> u8 {
        let pair = self.pairs[at];
        if self.is_negative { 100u8.saturating_sub(pair) } else { pair.saturating_sub(1) }
    }
}

/// The size that DynamoDB counts for an encoded number: a fixed byte, plus one byte for every two digits, plus one byte
/// for a minus sign. The digits on each side of the decimal point are paired separately.
pub(crate) fn size(encoded: &[u8]) -> usize {
    let Some(number) = Pairs::of(encoded) else { return 1 };
    let len = number.pairs.len();
    // If all digits are on one side of the decimal point, DynamoDB does not align the pairs with the point. That may
    // save a byte.
    let is_one_sided = number.power <= 0 || number.power >= len as i32;
    let is_padded = number.digit(0) < 10 && number.digit(len - 1).is_multiple_of(10);
    1 + len - usize::from(is_one_sided && is_padded) + usize::from(number.is_negative)
}

/// Appends the text that DynamoDB returns for an encoded number: no exponent, no redundant zeros.
pub(crate) fn put_text(out: &mut Vec<u8>, encoded: &[u8]) {
    let Some(number) = Pairs::of(encoded) else { return out.push(b'0') };
    if number.is_negative {
        out.push(b'-');
    }
    let len = number.pairs.len() as i32;
    let start = out.len();
    if number.power <= 0 {
        out.extend_from_slice(b"0.");
    }
    // Write the base-100 digits, with zeros filling any gap between them and the point.
    for at in number.power.min(0)..number.power.max(len) {
        if at == number.power && at > 0 {
            out.push(b'.');
        }
        let digit = if (0..len).contains(&at) { number.digit(at as usize) } else { 0 };
        out.extend([b'0' + digit / 10 % 10, b'0' + digit % 10]);
    }
    if number.power > 0 && out[start] == b'0' {
        out.remove(start);
    }
    if number.power < len && out.last() == Some(&b'0') {
        out.pop();
    }
}

impl From<u64> for Number {
    fn from(number: u64) -> Number {
        Number::normal(false, number.into(), 0).expect("it has 20 digits at most")
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Number) -> Ordering {
        let encoded = |number: &Number| {
            let mut out = Vec::new();
            number.encode(&mut out);
            out
        };
        encoded(self).cmp(&encoded(other))
    }
}

/// The digits of a number's text, without the decimal point.
struct Significant {
    digits: u128,
    /// Significant digits.
    count: u32,
    /// Zeros after the significant digits.
    zeros: i64,
    /// The number of digits read so far, excluding leading zeros.
    read: i64,
}

impl Significant {
    fn of<'a>(text: impl Iterator<Item = &'a u8>) -> Result<Significant, NumberError> {
        let mut significant = Significant { digits: 0, count: 0, zeros: 0, read: 0 };
        for byte in text {
            match byte {
                b'0' if significant.read == 0 => {}
                b'0' => {
                    significant.zeros += 1;
                    significant.read += 1;
                }
                b'1'..=b'9' => {
                    significant.read += 1;
                    significant.count = u32::try_from(significant.read).unwrap_or(u32::MAX);
                    if significant.count <= DIGITS_MAX {
                        let zeros = 10u128.pow(significant.zeros as u32);
                        significant.digits =
                            significant.digits * 10 * zeros + u128::from(byte - b'0');
                    }
                    significant.zeros = 0;
                }
                _ => return Err(NumberError::NotNumeric),
            }
        }
        Ok(significant)
    }
}

/// Parses an exponent. As in DynamoDB, an exponent that does not fit into 64 bits gives the error "not numeric".
fn parse_exponent(text: &[u8]) -> Result<i64, NumberError> {
    let digits = text.strip_prefix(b"+").or(text.strip_prefix(b"-")).unwrap_or(text);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(NumberError::NotNumeric);
    }
    let text = std::str::from_utf8(text).map_err(|_| NumberError::NotNumeric)?;
    text.parse().map_err(|_| NumberError::NotNumeric)
}

fn check_magnitude(magnitude: i64) -> Result<(), NumberError> {
    if magnitude > MAGNITUDE_MAX {
        return Err(NumberError::Overflow);
    }
    if magnitude < MAGNITUDE_MIN { Err(NumberError::Underflow) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Number {
        Number::parse(text).unwrap_or_else(|e| panic!("{text}: {e:?}"))
    }

    fn encoded(number: Number) -> Vec<u8> {
        let mut out = Vec::new();
        number.encode(&mut out);
        out
    }

    #[test]
    fn a_value_has_one_text() {
        for (written, read) in [
            ("1", "1"),
            ("1.0", "1"),
            ("01", "1"),
            ("+5", "5"),
            (".5", "0.5"),
            ("5.", "5"),
            ("1.e5", "100000"),
            ("-0", "0"),
            ("0e125", "0"),
            ("0042.1200", "42.12"),
            ("1.5E2", "150"),
            ("-12.50e-1", "-1.25"),
            ("12345678901234567890123456789012345678", "12345678901234567890123456789012345678"),
            (
                "100000000000000000000000000000000000000000",
                "100000000000000000000000000000000000000000",
            ),
        ] {
            assert_eq!(number(written).to_text(), read, "{written}");
        }
        assert_eq!(number("1E125").to_text().len(), 126);
        assert_eq!(number("1E-130").to_text(), format!("0.{}1", "0".repeat(129)));
    }

    #[test]
    fn what_is_not_a_number_is_refused() {
        use NumberError::*;
        for (text, error) in [
            ("", NotNumeric),
            (".", NotNumeric),
            ("+", NotNumeric),
            ("e5", NotNumeric),
            ("1e", NotNumeric),
            ("1e+", NotNumeric),
            ("1_0", NotNumeric),
            (" 1", NotNumeric),
            ("1 ", NotNumeric),
            ("1.2.3", NotNumeric),
            ("NaN", NotNumeric),
            ("0x10", NotNumeric),
            ("--1", NotNumeric),
            ("1e9223372036854775808", NotNumeric),
            ("1e126", Overflow),
            ("10e125", Overflow),
            ("0e126", Overflow),
            ("1e99999999999", Overflow),
            ("1e9223372036854775807", Overflow),
            ("1e-131", Underflow),
            ("0e-131", Underflow),
            ("1e-9223372036854775808", Underflow),
            ("123456789012345678901234567890123456789", TooManyDigits),
            ("1.00000000000000000000000000000000000001", TooManyDigits),
        ] {
            assert_eq!(Number::parse(text), Err(error), "{text}");
        }
    }

    #[test]
    fn sums_are_exact_or_refused() {
        let most = "99999999999999999999999999999999999999";
        for (a, b, sum) in [
            ("1", "2", "3"),
            ("0.1", "0.2", "0.3"),
            ("5", "-5", "0"),
            ("-1", "0.5", "-0.5"),
            ("0", "1e-130", &format!("0.{}1", "0".repeat(129))),
            (most, "1", "100000000000000000000000000000000000000"),
            ("1e38", "-1", most),
            ("1e37", "1", "10000000000000000000000000000000000001"),
        ] {
            assert_eq!(
                number(a).checked_add(number(b)).map(Number::to_text).as_deref(),
                Ok(sum),
                "{a} + {b}"
            );
            assert_eq!(number(b).checked_add(number(a)), number(a).checked_add(number(b)));
        }
        for (a, b) in
            [("1e50", "1"), ("1e38", "1"), ("4e38", "-1"), (most, "0.1"), ("9e125", "9e125")]
        {
            assert_eq!(number(a).checked_add(number(b)), Err(NumberError::Overflow), "{a} + {b}");
        }
        let tiny = number("1.1e-129").checked_sub(number("1e-129"));
        assert_eq!(tiny, Ok(number("1e-130")));
    }

    #[test]
    fn encodings_sort_like_numbers_and_are_read_again() {
        let mut texts =
            vec!["-9.99e125", "-1e38", "-124", "-123.5", "-123", "-12", "-1", "-0.5", "-1e-130"];
        texts.extend([
            "0", "1e-130", "1e-129", "0.05", "0.5", "1", "1.01", "9", "10", "12", "99", "100",
            "101",
        ]);
        texts.extend([
            "123",
            "123.5",
            "1234567890",
            "1e38",
            "99999999999999999999999999999999999999e87",
        ]);
        for pair in texts.windows(2) {
            assert!(number(pair[0]) < number(pair[1]), "{pair:?}");
        }
        for text in texts {
            assert_eq!(Number::decode(&encoded(number(text))), Some(number(text)), "{text}");
        }
    }

    #[test]
    fn random_numbers_keep_value_and_order() {
        let mut random = crate::tests::random();
        let mut last = Number::ZERO;
        for _ in 0..20_000 {
            let digits = random.u128(..) % 10u128.pow(random.u32(0..38) + 1);
            let sign = if random.bool() { "-" } else { "" };
            let text = format!("{sign}{digits}e{}", random.i32(-20..20));
            let next = number(&text);
            assert_eq!(number(&next.to_text()), next, "{text}");
            assert_eq!(Number::decode(&encoded(next)), Some(next), "{text}");
            if let Ok(difference) = next.checked_sub(last) {
                assert_eq!(difference.is_negative, next < last, "{text} and {}", last.to_text());
                assert_eq!(difference.checked_add(last), Ok(next));
            }
            last = next;
            let junk: Vec<u8> = (0..random.usize(0..24)).map(|_| random.u8(..)).collect();
            if let Some(read) = Number::decode(&junk) {
                assert_eq!(encoded(read), junk);
            }
        }
    }

    #[test]
    fn fractions_are_rounded_up() {
        for (text, expected) in [
            ("0", Some(0)),
            ("7", Some(7)),
            ("12e2", Some(1200)),
            ("1797984017.775857210159301758", Some(1_797_984_018)),
            ("0.1", Some(1)),
            ("1e-130", Some(1)),
            ("18446744073709551615", Some(u64::MAX)),
            ("18446744073709551615.5", None),
            ("1e125", None),
            ("-0.5", None),
            ("-3", None),
        ] {
            assert_eq!(number(text).ceil_u64(), expected, "{text}");
        }
    }

    #[test]
    fn sizes_count_half_of_the_digits_on_each_side() {
        for (text, size) in [
            ("0", 1),
            ("1", 2),
            ("-1", 3),
            ("123456", 4),
            ("3.14159", 5),
            ("1E125", 2),
            ("1200", 2),
            ("0.00012", 2),
            ("100.5", 4),
        ] {
            assert_eq!(super::size(&encoded(number(text))), size, "{text}");
        }
    }
}
