//! Converts the parts of a large value in an RDB file to the commands that add them to a key.

use quorate_redis::rdb::{Group, Part};

use super::resp::{Command, command};
use super::streams::{self, Claim};

/// A command is complete once it has about this many bytes, or this many words.
const BYTES_MAX: usize = 1 << 20;
const WORDS_MAX: usize = 2000;

/// The commands for one key. The methods return `None` once `send` has failed.
pub(super) struct Pieces<'a> {
    key: &'a [u8],
    send: &'a mut dyn FnMut(Command) -> Option<()>,
    /// The command that collects elements, and their size.
    open: Command,
    open_bytes: usize,
}

impl<'a> Pieces<'a> {
    pub(super) fn new(key: &'a [u8], send: &'a mut dyn FnMut(Command) -> Option<()>) -> Self {
        Pieces { key, send, open: Command::new(), open_bytes: 0 }
    }

    /// Adds any part but a consumer group.
    pub(super) fn add(&mut self, part: Part<'_>) -> Option<()> {
        let key = self.key;
        match part {
            Part::Text(text) => text
                .chunks(BYTES_MAX)
                .try_for_each(|piece| (self.send)(command(&[b"APPEND", key, piece]))),
            Part::Item(item) => self.collect(b"RPUSH", &[item]),
            Part::Member(member) => self.collect(b"SADD", &[member]),
            Part::Scored(member, score) => {
                self.collect(b"ZADD", &[format!("{score:e}").as_bytes(), member])
            }
            Part::Field(field, value, 0) => self.collect(b"HSET", &[field, value]),
            Part::Field(field, value, expiry_ms) => {
                /// The latest expiry that HSETEX accepts. Valkey allows later ones.
                const EXPIRY_MS_MAX: u64 = (1 << 46) - 1;
                let at = expiry_ms.min(EXPIRY_MS_MAX).to_string();
                (self.send)(command(&[
                    b"HSETEX",
                    key,
                    b"PXAT",
                    at.as_bytes(),
                    b"FIELDS",
                    b"1",
                    field,
                    value,
                ]))
            }
            Part::Entry(id, words) => {
                let mut add = command(&[b"XADD", key, id.to_string().as_bytes()]);
                add.extend(words.iter().map(|word| word.to_vec()));
                (self.send)(add)
            }
            Part::Counters(last, counters) => {
                let counters = counters.map(|(deleted, added)| (deleted.to_string(), added));
                (self.send)(streams::set_counters(key, &last.to_string(), counters))
            }
            Part::Group(_) => Some(()),
        }
    }

    /// Creates a stream with its groups, and ignores its entries, which must be added afterwards.
    pub(super) fn add_groups(&mut self, part: Part<'_>) -> Option<()> {
        let key = self.key;
        let Group { name, last, read, consumers } = match part {
            Part::Counters(..) => {
                return streams::create(key).into_iter().try_for_each(&mut *self.send);
            }
            Part::Group(group) => group,
            _ => return Some(()),
        };
        (self.send)(streams::create_group(key, &name, &last.to_string(), read))?;
        for mut consumer in consumers {
            (self.send)(command(&[b"XGROUP", b"CREATECONSUMER", key, &name, &consumer.name]))?;
            consumer.pending.sort_unstable_by_key(|pending| pending.id);
            for page in consumer.pending.chunks(WORDS_MAX) {
                let claims = page.iter().map(|pending| Claim {
                    id: pending.id.to_string(),
                    consumer: &consumer.name,
                    time: pending
                        .delivered_ms
                        .filter(|at_ms| *at_ms > 0)
                        .map(|at_ms| ("TIME", at_ms)),
                    deliveries: pending.deliveries,
                });
                streams::claim(key, &name, claims).try_for_each(&mut *self.send)?;
            }
        }
        Some(())
    }

    fn collect(&mut self, verb: &[u8], words: &[&[u8]]) -> Option<()> {
        let bytes: usize = words.iter().map(|word| word.len()).sum();
        if self.open.len() >= WORDS_MAX || self.open_bytes + bytes > BYTES_MAX {
            self.flush()?;
        }
        if self.open.is_empty() {
            self.open = command(&[verb, self.key]);
        }
        self.open.extend(words.iter().map(|word| word.to_vec()));
        self.open_bytes += bytes;
        Some(())
    }

    /// Sends the elements that have been collected.
    pub(super) fn flush(&mut self) -> Option<()> {
        self.open_bytes = 0;
        if self.open.is_empty() { Some(()) } else { (self.send)(std::mem::take(&mut self.open)) }
    }
}
