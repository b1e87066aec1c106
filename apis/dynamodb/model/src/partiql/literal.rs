//! Parses the values in a statement.
//!
//! ```text
//! value = "?" | string | ["+" | "-"] number | TRUE | FALSE | NULL
//!       | "[" [value {"," value}] "]" | "<<" value {"," value} ">>" | "{" [entry {"," entry}] "}"
//! entry = string ":" value
//! ```

use super::lexer::{Token, malformed};
use super::parser::Parser;
use crate::codec::put_bytes;
use crate::error::Error;
use crate::number::Number;
use crate::value::{DEPTH_MAX, Kind, Value, put_attribute};

impl Parser<'_> {
    /// Consumes a value that can be stored as an attribute.
    pub(super) fn value(&mut self) -> Result<Value, Error> {
        self.value_within(DEPTH_MAX)
    }

    /// Consumes a value that has at most `levels_max` levels. Members could not decode a command with a deeper value.
    pub(super) fn value_within(&mut self, levels_max: usize) -> Result<Value, Error> {
        let value = self.literal()?;
        if value.view().levels() > levels_max { Err(Error::nested_too_deeply()) } else { Ok(value) }
    }

    fn literal(&mut self) -> Result<Value, Error> {
        let expected = || malformed("Expected a value");
        for (keyword, kind, payload) in
            [("TRUE", Kind::Bool, &[1][..]), ("FALSE", Kind::Bool, &[0]), ("NULL", Kind::Null, &[])]
        {
            if self.takes(keyword) {
                return Ok(Value::new(kind, payload.to_vec()));
            }
        }
        match self.take().ok_or_else(expected)? {
            Token::Sign("?") => self.parameters.next().ok_or_else(expected),
            Token::Text(text) => Ok(Value::new(Kind::S, text.into_bytes())),
            Token::Number(digits) => number(digits),
            Token::Sign(sign @ ("+" | "-")) => match self.take() {
                Some(Token::Number(digits)) => number(&format!("{sign}{digits}")),
                _ => Err(expected()),
            },
            Token::Sign("[") => {
                let mut payload = Vec::new();
                for element in self.members("]", Parser::literal)? {
                    element.view().put(&mut payload);
                }
                Ok(Value::new(Kind::L, payload))
            }
            Token::Sign("<<") => set(self.members(">>", Parser::literal)?),
            Token::Sign("{") => map(self.members("}", Parser::entry)?),
            _ => Err(expected()),
        }
    }

    /// Parses the members of a collection, and consumes the bracket `end`.
    fn members<T>(
        &mut self,
        end: &str,
        member: fn(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let members = if self.is_at(end) { Vec::new() } else { self.nested(|it| it.list(member))? };
        self.expect(end)?;
        Ok(members)
    }

    fn entry(&mut self) -> Result<(String, Value), Error> {
        let Some(Token::Text(name)) = self.take() else {
            return Err(malformed("Expected an attribute name in single quotes"));
        };
        if name.is_empty() {
            return Err(Error::validation("Empty attribute name"));
        }
        self.expect(":")?;
        Ok((name, self.literal()?))
    }
}

fn number(text: &str) -> Result<Value, Error> {
    Number::parse(text).map(Value::from).map_err(|error| Error::number(error, text))
}

fn set(mut members: Vec<Value>) -> Result<Value, Error> {
    let Some(first) = members.first().map(|member| member.view().kind) else {
        return Err(Error::validation("Empty bags are not supported"));
    };
    let kind = Kind::ALL.into_iter().find(|kind| kind.member() == Some(first));
    let Some(kind) = kind.filter(|_| members.iter().all(|member| member.view().kind == first))
    else {
        return Err(Error::validation(
            "A bag must contain only strings, only numbers or only binary values",
        ));
    };
    members.sort_unstable_by(|a, b| a.view().payload.cmp(b.view().payload));
    if members.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(Error::invalid("Input collection contains duplicates"));
    }
    let mut payload = Vec::new();
    members.iter().for_each(|member| put_bytes(&mut payload, member.view().payload));
    Ok(Value::new(kind, payload))
}

fn map(mut entries: Vec<(String, Value)>) -> Result<Value, Error> {
    entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    if let Some(pair) = entries.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(Error::invalid(format_args!("Duplicate attribute name: {}", pair[0].0)));
    }
    let mut payload = Vec::new();
    entries.iter().for_each(|(name, value)| put_attribute(&mut payload, name, value.view()));
    Ok(Value::new(Kind::M, payload))
}
