//! Encodes replies piece by piece, for a member that has no memory for a copy of them.

use super::{Version, head};
use crate::reply::{Data, Reply};

/// Replies that are partly encoded. Each element is freed once it is written.
pub struct Pieces {
    version: Version,
    /// What is left, with the next part last.
    parts: Vec<Part>,
}

enum Part {
    Replies(std::vec::IntoIter<Reply>),
    /// Elements that are written as arrays of two.
    Pairs(std::vec::IntoIter<Reply>),
    /// The bytes of a string from an offset on.
    Data(Data, usize),
    LineEnd,
}

impl Pieces {
    /// Starts to encode `replies`.
    pub fn new(version: Version, replies: Vec<Reply>) -> Pieces {
        Pieces { version, parts: vec![Part::Replies(replies.into_iter())] }
    }

    /// Appends to `out` until it has about `bytes`. Returns whether more is left.
    pub fn write(&mut self, out: &mut Vec<u8>, bytes: usize) -> bool {
        while out.len() < bytes {
            match self.parts.last_mut() {
                None => return false,
                Some(Part::Replies(all)) => match all.next() {
                    Some(reply) => self.begin(reply, out),
                    None => drop(self.parts.pop()),
                },
                Some(Part::Pairs(all)) if all.len() > 0 => {
                    let pair = Reply::Array(all.take(2).collect());
                    self.begin(pair, out);
                }
                Some(Part::Data(data, offset)) if *offset < data.len() => {
                    let end = data.len().min(*offset + bytes - out.len());
                    out.extend_from_slice(&data[*offset..end]);
                    *offset = end;
                }
                Some(Part::Pairs(_) | Part::Data(..)) => drop(self.parts.pop()),
                Some(Part::LineEnd) => {
                    out.extend_from_slice(b"\r\n");
                    self.parts.pop();
                }
            }
        }
        true
    }

    fn begin(&mut self, reply: Reply, out: &mut Vec<u8>) {
        let is_paired = self.version.begin_elements(&reply, out);
        match reply {
            Reply::Array(all)
            | Reply::Map(all)
            | Reply::Set(all)
            | Reply::Push(all)
            | Reply::Pairs(all)
            | Reply::Named(all) => {
                let all = all.into_iter();
                self.parts.push(if is_paired { Part::Pairs(all) } else { Part::Replies(all) });
            }
            Reply::Bulk(data) => self.begin_string(&[data], out),
            Reply::Chunks(chunks) => self.begin_string(&chunks, out),
            Reply::Traced(reply, _) => self.begin(*reply, out),
            other => self.version.write(&other, out),
        }
    }

    fn begin_string(&mut self, chunks: &[Data], out: &mut Vec<u8>) {
        head(out, b'$', chunks.iter().map(|data| data.len()).sum());
        self.parts.push(Part::LineEnd);
        self.parts.extend(chunks.iter().rev().map(|data| Part::Data(Data::clone(data), 0)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_add_up_to_the_whole_encoding() {
        let chunks = [&b"one"[..], b"two"].map(Data::from);
        let long = Reply::text("x".repeat(100).as_str());
        let elements = vec![long, Reply::Chunks(chunks.into()), Reply::Null, Reply::text("")];
        let kinds = [Reply::Array, Reply::Map, Reply::Set, Reply::Push, Reply::Pairs, Reply::Named];
        let inner = kinds.map(|kind| kind(elements.clone())).to_vec();
        let replies = kinds.map(|kind| kind(inner.clone())).to_vec();
        for version in [Version::Resp2, Version::Resp3] {
            let (mut whole, mut joined, mut piece) = (Vec::new(), Vec::new(), Vec::new());
            replies.iter().for_each(|reply| version.write(reply, &mut whole));
            let mut pieces = Pieces::new(version, replies.clone());
            while pieces.write(&mut piece, 10) {
                assert!(piece.len() < 20);
                joined.append(&mut piece);
            }
            assert_eq!([joined, piece].concat(), whole);
        }
    }
}
