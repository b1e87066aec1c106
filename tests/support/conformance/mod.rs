//! The conformance corpus: scripts of requests with the responses of a real etcd.
//!
//! A script file is one topic. Its header describes the topic, and every later block is one case:
//!
//! ```text
//! # Put: what a write does to a key
//! # More words about the topic.
//!
//! # a second put keeps the create revision
//! put key=/a value=1
//! put key=/a value=2 prev_kv
//! ---
//! put rev+1
//! put rev+2
//!   prev /a = "1" create=rev+1 mod=rev+1 version=1
//! ```
//!
//! One server runs all cases, so the cases have to be isolated from each other. A key that begins with `/` is stored
//! below a prefix that only this case uses. `L1`, `L2`… are leases that only this case uses. `rev` is the store's
//! revision when the case started. Values that may differ between two correct servers (ids, terms, sizes, hashes) are
//! checked for plausibility and printed as constants.
//!
//! # The language
//!
//! A line consists of a verb and fields of the form `name=value`; a bare `name` means `true`. The names are the field
//! names of the protobuf messages, so every field can be set. Bytes are written with `\x00` escapes, and `x*100`
//! repeats `x` 100 times. Numbers have forms such as `7`, `rev+1`, `L1`, `max` and `min`. Enums are names or raw
//! numbers.
//!
//! | verb | request |
//! |---|---|
//! | `range` `stream` `put` `delete` `compact` | one KV request (`stream` is RangeStream) |
//! | `txn` | a Txn: indented `if …`, `then <op>`, `else <op>` lines below; `then empty` is an op without a request |
//! | `grant` `revoke` `ttl` `leases` `keepalive` | one Lease request (`keepalive` is a stream of one) |
//! | `lock` `unlock` | Lock |
//! | `campaign` `proclaim` `leader` `resign` | Election; `missing` leaves out the leader's key |
//! | `status` `hashkv` `members` | Maintenance and Cluster |
//! | `raw path=… body=…` | any method with any bytes; `as=range` (or `put`, `stream`, `hash`…) decodes the response |
//! | `http path=… body=…` | one HTTP/2 request: `body` holds gRPC frames, `meta.…` sets headers, `method=GET` another method |
//! | `count NAME…` `counted` | records metrics; prints their increase since then |
//! | `web PATH {…}` | one HTTP/1.1 request with a text body, for example to the JSON gateway; see `web` |
//! | `wipe` | deletes every key of the store and prints nothing |
//! | `alarm` | Maintenance, for the refusals that an alarm causes |
//! | `addmember` `removemember` `updatemember` `promotemember` | Cluster; `M1` is the first member that the case has added, `own` the one that responds |
//! | `defragment` `moveleader` `downgrade` | the rest of Maintenance |
//! | `authenable` `authdisable` `login` `adduser` `getuser` `listusers` `deleteuser` `password` `grantrole` `revokerole` | Auth: users |
//! | `addrole` `getrole` `listroles` `deleterole` `grantpermission` `revokepermission` | Auth: roles |
//!
//! If the first line is `users`, the runner creates users, enables auth for this case, and logs the client in as root;
//! see the module `users`. `as reader` sends the following requests as that user. `by nobody,reader VERB …` repeats one
//! request for each of the users.
//!
//! `quiet` before a verb prints only errors. `times=3` repeats a line with `%` replaced by 000, 001, 002.
//! `meta.NAME=VALUE` adds request metadata.
//!
//! A header line `# needs: fresh store` marks a file that runs only at revision 1. Each header line
//! `# needs: method /SERVICE/METHOD` names a method that the file requires. The line may end in `body=…`, a harmless
//! message that the runner sends to probe the method. If the server does not implement the method, the run fails.
//!
//! If Quorate differs from etcd on purpose, the recorded response is followed by a line `--- quorate: reason`, and then
//! by Quorate's response.
//!
//! # Open calls
//!
//! A call with a capitalised name stays open while the case does other things:
//!
//! | line | meaning |
//! |---|---|
//! | `open W` `open K keepalive` | opens a watch stream, or a stream of keep-alives |
//! | `start B lock …` | sends a request whose response is read later; also `observe`, a stream of responses |
//! | `W create key=… …` | creates a watcher and waits for `created`; `async` does not wait, `quiet` does not print it |
//! | `W cancel watch_id=…` `W progress` `K renew ID=…` `W send body=…` | sends a message |
//! | `W close` | closes the client's half of the stream |
//! | `W read 3` | reads three messages; those of one watcher stay in order |
//! | `W events 3` | reads until three events have arrived, and prints only the events |
//! | `W answers 3` | the same, and prints only the number of events per response |
//! | `W end` | reads to the end and prints the status |
//! | `W none` | waits briefly for messages that must not arrive; only for cases in which no later message can prove it |
//! | `B pending` `B join` | checks that there is no response yet; waits for it |
//! | `W drop` | cancels the call |
//! | `await key=/a` `await gone=/a` | waits until a key exists or does not; `renew=L1` keeps a lease alive meanwhile |
//!
//! `L1` to `L9` are leases whose ids the case chooses. `N1`, `N2`… are leases whose ids the server chose, numbered in
//! the order in which they were seen. `{L1}` at the end of a key stands for that lease's id in hexadecimal digits.
//!
//! A case ends with a fence, which proves that no other message was in flight. For the fence, the runner creates one
//! more watcher on each watch stream, and triggers that watcher with a put. Messages that arrive before the responses
//! for this watcher are printed as `unread`. Then the case's leases are revoked.
//!
//! The runner also checks these invariants for every watcher, and prints violations in capitals:
//!
//! - `created` comes first, and nothing follows `canceled`.
//! - Revisions increase.
//! - The events of one revision are split over several responses only if the responses are marked as fragments.
//! - The header revision of a response is never lower than the revisions of its events.
//!
//! # Files
//!
//! `script` reads and writes the files. `scope` and `request` turn lines into messages. `client` sends bytes, `web`
//! sends text, and `call` holds an open call. `print` formats responses. `session` runs one case, and `run` runs all
//! cases. `table` writes tests/conformance.md.

pub mod call;
pub mod client;
pub mod print;
pub mod request;
pub mod run;
pub mod scope;
pub mod script;
pub mod session;
pub mod table;
mod users;
pub mod web;
