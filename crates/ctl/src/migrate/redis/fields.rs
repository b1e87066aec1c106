//! Reads the times to live of the fields of Redis hashes. Redis has them since 7.4, and Valkey since 9.

use super::resp::{Command, Connection, Reply, command};
use crate::error::Error;

/// The remaining times to live of the fields in one reply to `HSCAN`, as `HPTTL` returns them. Empty if the source has
/// no expiry of fields.
#[derive(Default)]
pub(super) struct FieldTtls(Vec<i64>);

impl FieldTtls {
    /// Reads the times to live for `pieces`, each of which is a key and its reply to `HSCAN`. Clears `is_supported` if
    /// the source does not know `HPTTL`, and sends no requests once the flag is cleared.
    pub(super) async fn read(
        source: &mut Connection,
        pieces: &[(&[u8], &Reply)],
        is_supported: &mut bool,
    ) -> Result<Vec<FieldTtls>, Error> {
        let mut all: Vec<FieldTtls> = pieces.iter().map(|_| FieldTtls::default()).collect();
        if !*is_supported {
            return Ok(all);
        }
        let questions = pieces.iter().enumerate().filter_map(|(at, it)| Some((at, question(*it)?)));
        let (positions, questions): (Vec<usize>, Vec<Command>) = questions.unzip();
        for (at, reply) in positions.into_iter().zip(source.pipeline(&questions).await?) {
            match reply {
                Reply::Error(text) if text.starts_with("ERR") => *is_supported = false,
                // Do not go on without the times to live, or the fields would become permanent.
                Reply::Error(text) => {
                    return Err(Error::General(format!("the source refuses HPTTL: {text}")));
                }
                reply => all[at] = FieldTtls(reply.array().iter().map(Reply::integer).collect()),
            }
        }
        Ok(all)
    }

    /// Splits `pairs`, the fields and values of the reply to `HSCAN`. Returns the pairs that do not expire, and the
    /// commands that write the others to `key`. Fields that have expired in the meantime are left out.
    pub(super) fn split(self, key: &[u8], pairs: Vec<Vec<u8>>) -> (Vec<Vec<u8>>, Vec<Command>) {
        const NO_EXPIRY: i64 = -1;
        let mut permanent = Vec::new();
        let mut commands = Vec::new();
        let mut ttls = self.0.into_iter();
        let mut pairs = pairs.into_iter();
        while let (Some(field), Some(value)) = (pairs.next(), pairs.next()) {
            match ttls.next().unwrap_or(NO_EXPIRY) {
                NO_EXPIRY => permanent.extend([field, value]),
                ..=0 => {}
                ttl_ms => {
                    // One command sets the value and the expiry, so that a failure cannot leave a permanent field.
                    let ttl_ms = ttl_ms.to_string();
                    let mut set =
                        command(&[b"HSETEX", key, b"PX", ttl_ms.as_bytes(), b"FIELDS", b"1"]);
                    set.extend([field, value]);
                    commands.push(set);
                }
            }
        }
        (permanent, commands)
    }
}

/// The `HPTTL` for the fields in a reply to `HSCAN`; `None` if it has none.
fn question((key, piece): (&[u8], &Reply)) -> Option<Command> {
    let Reply::Array(parts) = piece else { return None };
    let Some(Reply::Array(pairs)) = parts.get(1) else { return None };
    let fields = pairs.iter().step_by(2).map(|field| field.clone().bytes());
    let mut question = command(&[b"HPTTL", key, b"FIELDS", fields.len().to_string().as_bytes()]);
    question.extend(fields);
    (!pairs.is_empty()).then_some(question)
}
