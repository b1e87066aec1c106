//! Parses and formats numbers as Redis does.

use rustc_apfloat::Float;
use rustc_apfloat::ieee::X87DoubleExtended;

use crate::Rules;
use crate::meter;
use crate::reply::Error;

/// Parses an integer without blanks, `+` or leading zeros.
pub fn integer(text: &[u8]) -> Result<i64, Error> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let is_plain = match digits {
        [b'0'] => text.len() == 1,
        [first, ..] => first.is_ascii_digit() && *first != b'0' && digits.len() < 20,
        [] => false,
    };
    // Check for valid UTF-8 last. That check reads the whole text, and a stored value may be megabytes long.
    let text = is_plain.then(|| std::str::from_utf8(text).ok()).flatten();
    text.and_then(|text| text.parse().ok()).ok_or(Error::NOT_AN_INTEGER)
}

/// Parses a 64-bit floating-point number. Infinity is accepted, NaN is not.
pub fn float(text: &[u8]) -> Result<f64, Error> {
    let parsed = std::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    // Accept infinity only if it is spelled out: Redis refuses numbers that overflow to infinity in `strtod`.
    let is_written_out =
        |number: &f64| number.is_finite() || text.iter().any(|byte| matches!(byte, b'i' | b'I'));
    parsed.filter(|number| !number.is_nan()).filter(is_written_out).ok_or(Error::NOT_A_FLOAT)
}

/// Parses a 64-bit floating-point number, which may be hexadecimal from feature level 2 on.
pub(crate) fn float_by(rules: Rules, text: &[u8]) -> Result<f64, Error> {
    float(text).or_else(|error| match c_number(text) {
        Some((number, len))
            if rules >= Rules::Level2 && len == text.len() && number.is_finite() =>
        {
            Ok(number)
        }
        _ => Err(error),
    })
}

/// Parses a score that limits a range. From feature level 2 on, it is parsed like `strtod` in C: an empty string is 0,
/// and a number that is out of range is infinite.
pub(crate) fn bound(rules: Rules, text: &[u8]) -> Option<f64> {
    if rules < Rules::Level2 {
        return float(text).ok();
    }
    if text.is_empty() {
        return Some(0.0);
    }
    let text = without_leading_space(text);
    let (number, len) = c_number(text)?;
    (len == text.len() && !number.is_nan()).then_some(number)
}

/// Parses one half of a stream id, from feature level 2 on. Text that is not a plain integer is parsed like `strtoull`
/// in C, which accepts leading whitespace, a sign and leading zeros.
pub(crate) fn c_unsigned(text: &[u8]) -> Option<u64> {
    if let Ok(number) = integer(text) {
        return u64::try_from(number).ok();
    }
    let text = without_leading_space(text);
    let digits = text.strip_prefix(b"+").or(text.strip_prefix(b"-")).unwrap_or(text);
    let is_number = digits.iter().all(u8::is_ascii_digit);
    let number: u64 = std::str::from_utf8(digits).ok().filter(|_| is_number)?.parse().ok()?;
    Some(if text.starts_with(b"-") { number.wrapping_neg() } else { number })
}

/// Removes leading whitespace, as defined by C's `isspace`.
pub(crate) fn without_leading_space(text: &[u8]) -> &[u8] {
    let begin = text.iter().position(|byte| !is_space(*byte)).unwrap_or(text.len());
    &text[begin..]
}

/// Whether C's `isspace` is true.
pub(crate) fn is_space(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == 0x0b
}

/// The shortest text that parses as `number`; integers have no decimal point.
pub fn shortest(number: f64) -> String {
    if number.is_infinite() {
        return if number > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    if number == 0.0 {
        return if number.is_sign_negative() { "-0" } else { "0" }.to_owned();
    }
    const WHOLE_MAX: f64 = (i64::MAX / 2) as f64;
    if number.trunc() == number && number.abs() <= WHOLE_MAX {
        return (number as i64).to_string();
    }
    // `d.ddde±x`, with the fewest digits that identify the number.
    let text = format!("{:e}", number.abs());
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let sign = if number < 0.0 { "-" } else { "" };
    format!("{sign}{}", laid_out(&digits, exponent))
}

/// Formats `digits` as Redis does. The first digit has the decimal exponent `exponent`.
fn laid_out(digits: &str, exponent: i32) -> String {
    let count = i32::try_from(digits.len()).unwrap_or(i32::MAX);
    // The decimal exponent of the last digit.
    let last = exponent - (count - 1);
    if last >= 0 && exponent.abs() < count + 7 {
        return format!("{digits}{}", "0".repeat(last as usize));
    }
    if last < 0 && (last > -7 || exponent.abs() < 4) {
        if exponent < 0 {
            return format!("0.{}{digits}", "0".repeat((-exponent - 1) as usize));
        }
        let (whole, rest) = digits.split_at((exponent + 1) as usize);
        return format!("{whole}.{rest}");
    }
    let (first, rest) = digits.split_at(1);
    let point = if rest.is_empty() { "" } else { "." };
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{first}{point}{rest}e{sign}{}", exponent.abs())
}

/// Formats a finite number with up to `digits` significant digits, as `%g` does in C.
pub(crate) fn general(number: f64, digits: usize) -> String {
    const WHOLE_DIGITS_MAX: u32 = 14;
    let whole = number as i64;
    let is_short = whole.unsigned_abs() < 10_u64.pow(WHOLE_DIGITS_MAX.min(digits as u32));
    if whole != 0 && whole as f64 == number && is_short {
        return whole.to_string();
    }
    let text = format!("{:.*e}", digits.saturating_sub(1), number);
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let without_zeros = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let places = digits as i32 - 1 - exponent;
    if exponent < -4 || places < 0 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", without_zeros(mantissa), exponent.abs());
    }
    without_zeros(&format!("{number:.*}", places as usize))
}

/// Parses the number at the start of `text` as `strtod` does in C, and returns it with its length.
pub(crate) fn c_number(text: &[u8]) -> Option<(f64, usize)> {
    let sign_len = usize::from(matches!(text, [b'+' | b'-', ..]));
    let sign = if text[..sign_len] == *b"-" { -1.0 } else { 1.0 };
    let rest = &text[sign_len..];
    let starts_with =
        |word: &[u8]| rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
    let named = [("infinity", f64::INFINITY), ("inf", f64::INFINITY), ("nan", f64::NAN)];
    if let Some((name, number)) = named.iter().find(|(name, _)| starts_with(name.as_bytes())) {
        return Some((number.copysign(sign), sign_len + name.len()));
    }
    let (number, len) =
        if starts_with(b"0x") { hexadecimal(rest) } else { None }.or_else(|| decimal(rest))?;
    Some((number * sign, sign_len + len))
}

/// The length of the exponent at the start of `text`, including its marker `letter`; 0 if there is none.
fn exponent_len(text: &[u8], letter: u8) -> usize {
    let Some((first, rest)) = text.split_first() else { return 0 };
    let sign_len = usize::from(matches!(rest, [b'+' | b'-', ..]));
    let digits = rest[sign_len..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let is_exponent = first.eq_ignore_ascii_case(&letter) && digits > 0;
    if is_exponent { 1 + sign_len + digits } else { 0 }
}

fn decimal(text: &[u8]) -> Option<(f64, usize)> {
    let count = |text: &[u8]| text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let whole = count(text);
    let places = text.get(whole).filter(|byte| **byte == b'.').map(|_| count(&text[whole + 1..]));
    if whole + places.unwrap_or(0) == 0 {
        return None;
    }
    let len = whole + places.map_or(0, |places| places + 1);
    let len = len + exponent_len(&text[len..], b'e');
    Some((std::str::from_utf8(&text[..len]).ok()?.parse().ok()?, len))
}

/// Parses a number that starts with `0x`.
fn hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    /// Once the mantissa has reached this value, further digits only affect its rounding.
    const MANTISSA_MAX: u64 = 1 << 59;
    let mut mantissa = 0_u64;
    let mut exponent = 0_i32;
    let mut len = 2;
    let mut point = false;
    let mut has_digits = false;
    for &byte in &text[2..] {
        match char::from(byte).to_digit(16) {
            Some(digit) => {
                has_digits = true;
                if mantissa < MANTISSA_MAX {
                    mantissa = mantissa * 16 + u64::from(digit);
                    exponent = exponent.saturating_sub(if point { 4 } else { 0 });
                } else {
                    mantissa |= u64::from(digit > 0);
                    exponent = exponent.saturating_add(if point { 0 } else { 4 });
                }
            }
            None if byte == b'.' && !point => point = true,
            None => break,
        }
        len += 1;
    }
    if !has_digits {
        return None;
    }
    let more = exponent_len(&text[len..], b'p');
    if more > 0 {
        let text = std::str::from_utf8(&text[len + 1..len + more]).ok()?;
        let limit = if text.starts_with('-') { i32::MIN } else { i32::MAX };
        exponent = exponent.saturating_add(text.parse().unwrap_or(limit));
    }
    Some((libm::scalbn(mantissa as f64, exponent), len + more))
}

/// The maximum number of decimal places that Redis writes.
const PLACES: u32 = 17;

/// The maximum length of a summand, as in Redis. The limit is needed because parsing takes quadratic time.
const DIGITS_MAX: usize = 5 * 1024;

/// The approximate time in nanoseconds that [`sum`] takes to process `summand`.
pub(crate) fn sum_nanos(summand: &[u8]) -> usize {
    30 * summand.len().min(DIGITS_MAX)
}

/// The sum of two numbers, formatted as INCRBYFLOAT does; `None` if it is infinite.
///
/// Redis computes such sums with 80-bit floats, which give the expected decimal results. With 64-bit floats, 0.1 plus
/// 0.2 would be 0.30000000000000004.
///
/// # Errors
/// If one of the arguments is not a number.
pub(crate) fn sum(rules: Rules, one: &[u8], other: &[u8]) -> Result<Option<String>, Error> {
    let wide = |text: &[u8]| {
        if text.len() >= DIGITS_MAX {
            return Err(Error::NOT_A_FLOAT);
        }
        // The time to convert a number grows with its digits and its exponent.
        let exponent = libm::frexp(float_by(rules, text)?).1.unsigned_abs() as usize;
        meter::charge_extra(1200 + 30 * text.len() + 8 * exponent);
        let text = std::str::from_utf8(text).map_err(|_| Error::NOT_A_FLOAT)?;
        // Add an exponent to hexadecimal numbers, because the parser requires an exponent. `float_by` has already
        // accepted the text. So parsing can fail only for infinity, which this parser spells differently.
        let lacks_exponent = text.contains(['x', 'X']) && !text.contains(['p', 'P']);
        let parsed = match lacks_exponent {
            true => format!("{text}p0").parse::<X87DoubleExtended>(),
            false => text.parse(),
        };
        Ok::<_, Error>(parsed.unwrap_or(X87DoubleExtended::INFINITY))
    };
    let sum = (wide(one)? + wide(other)?).value;
    if !sum.is_finite() {
        return Ok(None);
    }
    let sign = if sum.is_negative() { "-" } else { "" };
    let text = written_out(sum.abs());
    Ok(Some(if text == "0" { text } else { format!("{sign}{text}") }))
}

/// Formats a number in fixed-point notation, rounded to [`PLACES`] decimal places, without trailing zeros.
fn written_out(number: X87DoubleExtended) -> String {
    // The number is `mantissa` times two to the power of `exponent`.
    let mantissa = number.to_bits() & u128::from(u64::MAX);
    let exponent = ((number.to_bits() >> 64) & 0x7fff) as i32 - 16383 - 63;
    if exponent >= 0 {
        let mut digits = mantissa.to_string().into_bytes();
        let mut shifts = exponent;
        digits.reverse();
        while shifts > 0 {
            // Shift by at most 60 bits at a time, because 10 * 2^60 still fits into 64 bits.
            let shift = shifts.min(60);
            let mut carry = 0;
            for digit in &mut digits {
                carry += u64::from(*digit - b'0') << shift;
                *digit = b'0' + (carry % 10) as u8;
                carry /= 10;
            }
            while carry > 0 {
                digits.push(b'0' + (carry % 10) as u8);
                carry /= 10;
            }
            shifts -= shift;
        }
        return digits.iter().rev().map(|digit| char::from(*digit)).collect();
    }
    let scaled = mantissa * 10u128.pow(PLACES);
    let shift = exponent.unsigned_abs();
    let whole = scaled.checked_shr(shift).unwrap_or(0);
    let rest = scaled - whole.checked_shl(shift).unwrap_or(0);
    let half = 1u128.checked_shl(shift - 1).unwrap_or(u128::MAX);
    let rounds_up = rest > half || rest == half && whole % 2 == 1;
    let digits = format!("{:0width$}", whole + u128::from(rounds_up), width = PLACES as usize + 1);
    let (whole, rest) = digits.split_at(digits.len() - PLACES as usize);
    let rest = rest.trim_end_matches('0');
    let point = if rest.is_empty() { "" } else { "." };
    format!("{whole}{point}{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_sums_are_written_out_exactly() {
        for number in [1e19, 3e40, 7e150, f64::MAX] {
            let exact = format!("{number:.0}");
            assert_eq!(sum(Rules::Level3, exact.as_bytes(), b"0"), Ok(Some(exact)));
        }
    }

    #[test]
    fn integers_are_parsed_strictly() {
        for (text, number) in [
            ("0", 0),
            ("-1", -1),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(integer(text.as_bytes()), Ok(number));
        }
        for text in ["", "-", "+1", " 1", "1 ", "01", "-0", "9223372036854775808", "1.0", "0x1"] {
            assert!(integer(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn numbers_are_formatted_like_in_redis() {
        let cases = [
            (2.75, "2.75"),
            (3.0, "3"),
            (1e9, "1000000000"),
            (1e20, "1e+20"),
            (1.5e-7, "1.5e-7"),
            (0.0001, "0.0001"),
            (123456.789, "123456.789"),
            (-2.5, "-2.5"),
            (f64::INFINITY, "inf"),
            (5e-324, "5e-324"),
        ];
        for (number, text) in cases {
            assert_eq!(shortest(number), text);
        }
    }

    #[test]
    fn numbers_are_parsed_and_formatted_like_in_c() {
        for (number, digits, text) in [
            (0.0, 14, "0"),
            (-0.0, 14, "-0"),
            (1e13, 14, "10000000000000"),
            (1e14, 14, "1e+14"),
            (123456.0, 3, "1.23e+05"),
            (999.6, 3, "1e+03"),
            (0.1 + 0.2, 14, "0.3"),
            (0.0001, 14, "0.0001"),
            (0.00001, 14, "1e-05"),
            (-1.5e-300, 14, "-1.5e-300"),
            (1234567890122.5, 13, "1234567890122"),
            (6.54321, 3, "6.54"),
        ] {
            assert_eq!(general(number, digits), text);
        }
        for (text, number, len) in [
            ("1.5e3]", 1500.0, 5),
            ("1e+x", 1.0, 1),
            ("-.5", -0.5, 3),
            ("7.,", 7.0, 2),
            ("0x1F", 31.0, 4),
            ("0xg", 0.0, 1),
            ("0x.8p1", 1.0, 6),
            ("0xffffffffffffffffffp-8", 18_446_744_073_709_551_616.0, 23),
            ("-infinity", f64::NEG_INFINITY, 9),
            ("+Inf,", f64::INFINITY, 4),
            ("1e999", f64::INFINITY, 5),
        ] {
            assert_eq!(c_number(text.as_bytes()), Some((number, len)), "{text}");
        }
        assert!(c_number(b"nan").is_some_and(|(number, len)| number.is_nan() && len == 3));
        assert!([&b""[..], b"-", b".", b"x", b"-e1"].iter().all(|text| c_number(text).is_none()));
    }

    #[test]
    fn decimal_sums_are_exact() {
        let sum = |one: &[u8], other: &[u8]| sum(Rules::Level2, one, other);
        let of = |one: &str, other: &str| sum(one.as_bytes(), other.as_bytes()).unwrap().unwrap();
        assert_eq!(of("0.1", "0.2"), "0.3");
        assert_eq!(of("10.50", "0.1"), "10.6");
        assert_eq!(of("5.0e3", "2.0e2"), "5200");
        assert_eq!(of("3", "-3.5"), "-0.5");
        assert_eq!(of("0x.8", "-0X1.4P+1"), "-2");
        assert_eq!(of("0x1p-99999999999", "1"), "1");
        assert!(sum(b"1", b"x").is_err());
        assert_eq!(of("1e308", "1e308").len(), 309);
        assert_eq!(sum(b"1", b"inf"), Ok(None));
    }
}
