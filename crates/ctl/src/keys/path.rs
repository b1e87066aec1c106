//! Keys as paths: the keys below `/app`, and the siblings that the same prefix matches, such as `/app-staging/db`.

use bytes::Bytes;
use clap::Args;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};

use crate::client::Client;
use crate::client::range::{prefix_end, range};
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// The prefix of the keys below `path`: `/app` becomes `/app/`, so that it does not match `/apple`. A path that ends
/// with any kind of separator, such as `app:` or `APP_`, is returned unchanged.
pub(crate) fn directory_prefix(path: &[u8]) -> Vec<u8> {
    let ends_with_name = path.last().is_some_and(|last| !last.is_ascii_punctuation());
    [path, if ends_with_name { b"/" } else { b"" }].concat()
}

/// The longest prefix of all `keys`.
pub(crate) fn common_prefix(keys: &[Bytes]) -> &[u8] {
    let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else { return &[] };
    shared_prefix(first, last)
}

/// The longest prefix of both keys.
pub(crate) fn shared_prefix<'k>(first: &'k [u8], last: &[u8]) -> &'k [u8] {
    &first[..first.iter().zip(last).take_while(|(one, other)| one == other).count()]
}

/// Quotes `bytes` as one word for a POSIX shell, without control characters.
pub(crate) fn shell_word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/_-.:".contains(byte);
    match str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && bytes.iter().all(is_plain) => text.to_owned(),
        Ok(text) if !text.contains(char::is_control) => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}

/// The flag of the commands that refuse to change siblings.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct SiblingArgs {
    /// Let a prefix such as /app also change keys such as /app-staging/db
    #[arg(long, hide_short_help = true)]
    pub(crate) include_siblings: bool,
}

impl SiblingArgs {
    /// Fails if there are `siblings`, unless the flag accepts them. `advice` is appended to the hint.
    pub(crate) fn check(self, siblings: &Siblings<'_>, advice: &str) -> Result<(), Error> {
        let Some(text) = siblings.describe().filter(|_| !self.include_siblings) else {
            return Ok(());
        };
        Err(Error::Hinted {
            text: format!("{text}; nothing was changed"),
            hint: format!(
                "End it with / to leave such keys out, or add --include-siblings.{advice}"
            ),
        })
    }
}

/// Counts the keys that begin with a prefix, but are neither that key nor below it.
pub(crate) struct Siblings<'a> {
    prefix: &'a [u8],
    directory: Vec<u8>,
    first: Option<Vec<u8>>,
    total: u64,
}

impl<'a> Siblings<'a> {
    pub(crate) fn of(prefix: &'a [u8]) -> Self {
        Self { prefix, directory: directory_prefix(prefix), first: None, total: 0 }
    }

    /// Counts the siblings among `keys`, which all begin with the prefix.
    pub(crate) fn count<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> &Self {
        for key in keys.filter(|key| *key != self.prefix && !key.starts_with(&self.directory)) {
            self.first.get_or_insert_with(|| key.to_vec());
            self.total += 1;
        }
        self
    }

    /// Counts the siblings in the store at `revision`. If no key is below the prefix, it is not meant as a path, and
    /// has no siblings.
    pub(crate) async fn count_stored(
        &mut self,
        client: &Client,
        revision: i64,
    ) -> Result<(), Error> {
        let request = |key: &[u8], end: &[u8]| RangeRequest {
            key: key.to_vec().into(),
            range_end: end.to_vec().into(),
            revision,
            limit: 1,
            keys_only: true,
            ..RangeRequest::default()
        };
        if self.prefix == self.directory {
            return Ok(());
        }
        let directory_end = prefix_end(&self.directory);
        if range(client, &request(&self.directory, &directory_end), false).await?.count == 0 {
            return Ok(());
        }
        let before = request(&[self.prefix, b"\0"].concat(), &self.directory);
        let after = request(&directory_end, &prefix_end(self.prefix));
        for request in [before, after] {
            let response = range(client, &request, false).await?;
            if let Some(kv) = response.kvs.first() {
                self.first.get_or_insert_with(|| kv.key.to_vec());
                self.total += response.count.unsigned_abs();
            }
        }
        Ok(())
    }

    /// Prints a warning if there are siblings.
    pub(crate) fn warn(&self) {
        if let Some(text) = self.describe() {
            eprintln!("Warning: {text}. End it with / to leave such keys out.");
        }
    }

    /// Describes the siblings, if there are any.
    pub(crate) fn describe(&self) -> Option<String> {
        Some(format!(
            "the prefix {} also matches {} outside {}, such as {}",
            readable(self.prefix),
            counted(self.total, "key"),
            readable(&self.directory),
            readable(self.first.as_ref()?)
        ))
    }
}

/// Warns if `request`, which has deleted keys in `revision`, is for a prefix that matched siblings. As in etcdctl,
/// nothing is read before a deletion, and it needs no permission to read. So a failure of this check is ignored.
pub(crate) async fn warn_of_deleted_siblings(
    client: &Client,
    request: &DeleteRangeRequest,
    revision: i64,
) {
    let mut siblings = Siblings::of(&request.key);
    // The empty prefix is sent as the key `\0`, with another end.
    if request.range_end != prefix_end(&request.key) {
        return;
    }
    let previous = revision - 1;
    if siblings.count_stored(client, previous).await.is_ok() && siblings.total > 0 {
        siblings.warn();
        eprintln!("To restore deleted keys: quoratectl rollback PREFIX --to={previous}");
    }
}
