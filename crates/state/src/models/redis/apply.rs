//! Redis commands in the state machine: execution, views for reads, and the removal of outdated records.

use bytes::Bytes;
use quorate_redis::reply::{Error, Replies, Reply};
use quorate_redis::{ABORTED, Candidate, Garbage, Notice, Policy, Rules, Tracker, View};

use crate::State;
use crate::auth::{AuthError, Caller};
use crate::response::Response;
use quorate_data_model::Stored;
use quorate_proto::quorate::command::{Command, Limits, RedisCommand, RedisCommands};
use quorate_storage::StorageError;

/// The reply of EXEC to a transaction that was refused because of `error`.
fn aborted(error: &Error) -> Reply {
    Reply::Error(Error(format!("{ABORTED}{}", error.0).into()))
}

/// Translates a refusal into Redis's errors.
fn refusal(error: AuthError, arguments: &[Bytes]) -> Error {
    match error {
        AuthError::UserEmpty | AuthError::InvalidToken | AuthError::OldRevision => {
            Error::new("NOAUTH Authentication required.")
        }
        _ => {
            let name =
                arguments.first().map_or(String::new(), |name| name.escape_ascii().to_string());
            let text = format!(
                "NOPERM this user has no permissions to run the '{}' command with these keys or channels",
                name.to_lowercase()
            );
            Error(text.into())
        }
    }
}

/// The part of `limits` that concerns Redis.
fn redis_limits(limits: Limits) -> quorate_redis::KeyspaceLimits {
    let Limits {
        steps, scratch_bytes, disk_bytes, redis_bytes: share_bytes, reserve_bytes, ..
    } = limits;
    quorate_redis::KeyspaceLimits { steps, scratch_bytes, disk_bytes, share_bytes, reserve_bytes }
}

impl State {
    /// A view of a database. `clock_ms` is the caller's estimate of the cluster's clock, and `random` is a random
    /// number for commands like RANDOMKEY.
    pub fn redis(&self, database: usize, clock_ms: u64, random: u64) -> View<'_> {
        self.models.redis.model.view(database, self.time_unix_ms, clock_ms, random)
    }

    /// Like [`State::redis`], for commands that together may take the steps and the scratch memory of `limits`.
    pub fn redis_within(
        &self,
        limits: Limits,
        database: usize,
        clock_ms: u64,
        random: u64,
    ) -> View<'_> {
        self.redis(database, clock_ms, random).limited(redis_limits(limits))
    }

    /// Checks whether `caller` may execute a Redis command in `database`.
    ///
    /// # Errors
    /// Returns Redis's error if the permission is missing.
    pub fn permits_redis(
        &self,
        caller: &Caller,
        database: usize,
        arguments: &[Bytes],
    ) -> Result<(), Error> {
        let permitted = self.auth.permits_redis(caller, database, arguments);
        permitted.map_err(|error| refusal(error, arguments))
    }

    /// The approximate memory usage of Redis keys, and its maximum.
    pub fn redis_bytes(&self) -> (u64, u64) {
        (self.models.redis.model.bytes() as u64, self.models.redis.model.bytes_max())
    }

    /// The number of expired keys since the state was opened.
    pub fn expired_redis_keys(&self) -> u64 {
        self.models.redis.model.expired()
    }

    /// The number of expired fields of hashes since the state was opened.
    pub fn expired_redis_fields(&self) -> u64 {
        self.models.redis.model.expired_fields()
    }

    /// The number of evicted keys since the state was opened.
    pub fn evicted_redis_keys(&self) -> u64 {
        self.models.redis.model.evicted()
    }

    /// The eviction policy; `None` if nothing is evicted, in which case commands that need more memory are refused.
    pub fn redis_policy(&self) -> Option<Policy> {
        self.models.redis.model.policy()
    }

    /// About `count` keys that `policy` may evict, selected with `random`.
    pub fn redis_candidates(&self, policy: Policy, random: u64, count: usize) -> Vec<Candidate> {
        self.models.redis.model.candidates(policy, random, count)
    }

    /// The number of keys in a database, and the number of those with an expiry time.
    pub fn redis_keys(&self, number: usize) -> (usize, usize) {
        self.models.redis.model.keys(number)
    }

    /// A setting that all members share; `None` if it was never changed.
    pub fn redis_setting(&self, name: &str) -> Option<&str> {
        self.models.redis.model.setting(name)
    }

    /// Executes Redis commands. Returns a reply for each command that is not deferred to a later entry. If a watched
    /// key has changed, executes no command and returns `None` instead of the replies.
    pub(crate) fn apply_redis(&mut self, command: &Command, redis: &RedisCommands) -> Response {
        let now_ms = self.time_unix_ms;
        self.models.redis.begin(now_ms, self.cluster.incarnation);
        for gone in &redis.evicted {
            let mut work = self.models.redis.model.work(database(gone.database));
            work.evict_unchanged(&gone.key, gone.version);
        }
        let tracker = Tracker { id: redis.tracker, tracks_reads: redis.tracks_reads };
        self.models.redis.model.set_tracker(tracker);
        self.models.redis.model.set_limits(self.limits.map(redis_limits));
        // Without any room, not even locks may use the disk's reserve.
        let is_disk_full = self.limits.is_some_and(|limits| limits.disk_reserve_bytes == 0);
        self.models.redis.model.set_room(if is_disk_full { Some(0) } else { redis.keys_bytes_max });
        self.models.redis.model.set_ahead(redis.ahead_ms);
        if redis.unix_ms != 0 {
            self.models.redis.model.count_omitted_time(redis.unix_ms, redis.omitted_ms.into());
            self.models.redis.model.set_time_of_day(redis.unix_ms, redis.outage_ms_max);
        }
        if redis.commands.is_empty() {
            self.models.redis.model.expire();
        }
        let is_changed = redis.watched.iter().any(|seen| {
            let view = self.models.redis.model.view(database(seen.database), now_ms, now_ms, 0);
            view.version(&seen.key) != seen.version
        });
        if is_changed {
            return Response::Redis(None);
        }
        let is_atomic = redis.is_transaction && self.models.redis.model.rules() >= Rules::Level2;
        let replies = if is_atomic {
            self.apply_redis_transaction(command, redis)
        } else {
            self.apply_redis_commands(command, redis, false)
        };
        Response::Redis(Some(replies))
    }

    /// Executes the commands one after the other. Two limits apply unless `is_atomic` is set. Once the replies take too
    /// much memory, further commands are refused. Once the log entry has used up its budget of work, the remaining
    /// commands are deferred to a later entry.
    fn apply_redis_commands(
        &mut self,
        command: &Command,
        redis: &RedisCommands,
        is_atomic: bool,
    ) -> Vec<Reply> {
        let mut replies = Replies::default();
        if let [first, _, ..] = &redis.commands[..] {
            // Most commands name their key first, and most pipelines use one database.
            let keys = redis.commands.iter().filter_map(|it| it.arguments.get(1));
            self.models.redis.model.prefetch(database(first.database), keys.map(|key| &key[..]));
        }
        let mut began = self.redis(0, 0, 0).stopwatch();
        for it in &redis.commands {
            if !is_atomic && self.defers_redis(std::slice::from_ref(it)) {
                break;
            }
            let call = || {
                let reply = self.call_redis(command, it);
                let database = database(it.database);
                self.redis(0, 0, 0).timed(database, &it.arguments, reply, &mut began)
            };
            if is_atomic {
                replies.add_atomic(call)
            } else {
                replies.add(call)
            }
            if self.models.redis.model.take_deferral() {
                let mut executed = replies.into_vec();
                executed.pop();
                return executed;
            }
            if self.models.redis.model.is_transaction_refused() {
                break;
            }
        }
        replies.into_vec()
    }

    /// Whether `commands`, which have to be executed together, must be deferred to a later entry.
    fn defers_redis(&self, commands: &[RedisCommand]) -> bool {
        let commands = commands.iter().map(|it| (database(it.database), &it.arguments[..]));
        self.models.redis.model.defers(commands)
    }

    /// Executes all commands of a transaction, or defers all of them. If one command lacks a permission or reaches a
    /// limit, all commands are refused.
    fn apply_redis_transaction(&mut self, command: &Command, redis: &RedisCommands) -> Vec<Reply> {
        if self.defers_redis(&redis.commands) {
            return Vec::new();
        }
        let replies = self.begin_redis_transaction(command, redis).and_then(|()| {
            let replies = self.apply_redis_commands(command, redis, true);
            self.models.redis.model.end_transaction().map(|()| replies)
        });
        if self.models.redis.model.take_deferral() {
            return Vec::new();
        }
        replies.unwrap_or_else(|error| vec![aborted(&error); redis.commands.len()])
    }

    /// Checks the permissions and the memory for a transaction.
    fn begin_redis_transaction(
        &mut self,
        command: &Command,
        redis: &RedisCommands,
    ) -> Result<(), Error> {
        if self.auth.is_enabled() && !command.is_own {
            let rules = self.models.redis.model.rules();
            for it in &redis.commands {
                let number = database(it.database);
                let arguments = &it.arguments;
                let permitted = self.auth.permits_redis_of(rules, command, number, arguments);
                permitted.map_err(|error| refusal(error, arguments))?;
            }
        }
        let commands = redis.commands.iter().map(|it| &it.arguments[..]);
        self.models.redis.model.begin_transaction(commands)
    }

    fn call_redis(&mut self, command: &Command, it: &RedisCommand) -> Reply {
        let number = database(it.database);
        if !self.auth.is_enabled() || command.is_own {
            return self.models.redis.model.work(number).call(&it.arguments);
        }
        let auth = &self.auth;
        let rules = self.models.redis.model.rules();
        // The keys of a script are known only while it runs, so check the permissions for each command that it calls.
        let guard = |number: usize, arguments: &[Bytes]| {
            let permitted = auth.permits_redis_of(rules, command, number, arguments);
            permitted.map_err(|error| refusal(error, arguments))
        };
        match guard(number, &it.arguments) {
            Ok(()) => self.models.redis.model.guarded_work(number, &guard).call(&it.arguments),
            Err(error) => Reply::Error(error),
        }
    }

    /// The events of Redis keys since the last call, in order.
    pub fn take_redis_notices(&mut self) -> Vec<Notice> {
        self.models.redis.take_notices()
    }

    /// Takes the removed values that still occupy memory, so that the caller can free them without the state's lock.
    /// See [`State::drop_redis_records`].
    pub fn take_redis_garbage(&mut self) -> Vec<Garbage> {
        self.models.redis.model.take_garbage()
    }

    /// Queues the records from [`Garbage::records`], to be removed gradually.
    pub fn drop_redis_records(&mut self, records: Vec<Stored>) {
        self.models.redis.outdate(records);
    }

    /// Removes some outdated records. Returns whether more can be removed now.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn redis_step(&mut self) -> Result<bool, StorageError> {
        self.models.redis.clean_up(&*self.backend)
    }

    /// Whether removed values take memory or disk space that can be freed now.
    pub fn has_redis_garbage(&self) -> bool {
        self.models.redis.model.has_garbage() || self.models.redis.has_outdated()
    }

    /// Whether expired keys or fields have yet to be removed at `clock_ms` on the cluster's clock.
    pub fn has_expired_redis_keys(&self, clock_ms: u64) -> bool {
        self.models.redis.model.has_expired(clock_ms)
    }
}

/// Converts the number of a database, and clamps it to the valid range. The clamping is only a precaution: every member
/// validates the number before it proposes a command.
fn database(number: u32) -> usize {
    usize::try_from(number).map_or(0, |number| number.min(quorate_redis::DATABASES - 1))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::level::LATEST;
    use crate::{Options, Position, SnapshotReader, SnapshotWriter};
    use quorate_proto::quorate::command::RaiseLevel;
    use quorate_proto::quorate::command::command::Body;
    use quorate_storage::memory::Memory;

    const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };

    fn redis_command(line: &str) -> Command {
        let arguments = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes()));
        let command = RedisCommand { database: 0, arguments: arguments.collect() };
        Body::Redis(RedisCommands { commands: vec![command], ..Default::default() }).into()
    }

    fn apply(state: &mut State, now_ms: u64, line: &str) -> Reply {
        let index = state.applied().map_or(1, |at| at.index + 1);
        let at = Position { index, term: 1, leader: 1 };
        let applied = state.run_entry(at, now_ms, [&redis_command(line)]).unwrap().remove(0);
        match applied.outcome {
            Ok(Response::Redis(Some(mut replies))) => replies.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn read(state: &State, line: &str) -> Reply {
        let words: Vec<Bytes> =
            line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        state.redis(0, 0, 1).call(&words)
    }

    fn apply_all(state: &mut State, commands: &[Command]) -> Vec<Vec<Reply>> {
        let index = state.applied().map_or(1, |at| at.index + 1);
        let at = Position { index, term: 1, leader: 1 };
        let applied = state.run_entry(at, 1000 + index, commands).unwrap();
        let replies = applied.into_iter().map(|one| match one.outcome {
            Ok(Response::Redis(replies)) => replies.unwrap_or_default(),
            _ => Vec::new(),
        });
        replies.collect()
    }

    /// Regression: a script took a job from a queue and then reached its limit, and the job was lost.
    #[test]
    fn script_that_reaches_a_limit_is_undone() {
        const ENDLESS: &str =
            "eval redis.call('rpush','active',redis.call('lpop','waiting'))while(true)do\tend 0";
        let pipeline = |lines: &[&str]| {
            let commands = lines.iter().map(|line| match redis_command(line).body {
                Some(Body::Redis(mut one)) => one.commands.remove(0),
                other => panic!("{other:?}"),
            });
            Body::Redis(RedisCommands { commands: commands.collect(), ..Default::default() }).into()
        };
        let with = Arc::new(Memory::new());
        let without = Arc::new(Memory::new());
        let mut states = [&with, &without].map(|it| State::latest_in(it.clone(), OPTIONS));
        for state in &mut states {
            apply_all(state, &[redis_command("rpush waiting job other")]);
            state.models.redis.model.set_script_steps(100_000);
        }
        let entry = |script: &str| -> Vec<Command> {
            vec![
                redis_command("incr a"),
                pipeline(&["incr a", script, "incr a", "spop missing"]),
                redis_command(script),
                pipeline(&["incr a", "llen waiting", "rpush waiting third"]),
            ]
        };
        let [state, plain] = &mut states;
        for _ in 0..2 {
            let undone = apply_all(state, &entry(ENDLESS));
            let mut expected = apply_all(plain, &entry("get"));
            for (command, number) in [(1, 1), (2, 0)] {
                let reply = std::mem::replace(&mut expected[command][number], Reply::Null);
                assert_eq!(reply, Reply::Error(Error::wrong_number("get")));
                expected[command][number] = undone[command][number].clone();
                let text = format!("{:?}", undone[command][number]);
                assert!(text.contains("its changes were undone"), "{text}");
            }
            assert_eq!(undone, expected);
            assert_eq!(
                state.models.redis.model.encoded_metadata(),
                plain.models.redis.model.encoded_metadata()
            );
        }
        assert_eq!(with.pairs(), without.pairs());
        let again = State::open(with, OPTIONS).unwrap();
        assert_eq!(read(&again, "mget a"), Reply::Array(vec![Reply::text("8")]));
        assert_eq!(read(&again, "exists active"), Reply::Integer(0));
    }

    fn transaction(lines: &[&str]) -> Command {
        let commands = lines.iter().map(|line| match redis_command(line).body {
            Some(Body::Redis(mut one)) => one.commands.remove(0),
            other => panic!("{other:?}"),
        });
        let commands = commands.collect();
        Body::Redis(RedisCommands { commands, is_transaction: true, ..Default::default() }).into()
    }

    /// Regression: a transaction that moved a job while memory was full lost the job.
    #[test]
    fn transactions_are_executed_completely_or_not_at_all() {
        let mut state = State::open(Arc::new(Memory::new()), OPTIONS).unwrap();
        let fill = format!("set fill {}", "x".repeat(55_000));
        let setup = ["rpush waiting job other", "config set maxmemory 50kb", &fill];
        setup.iter().for_each(|line| drop(apply(&mut state, 5, line)));
        let moves = transaction(&["lpop waiting", "rpush active job"]);
        let refused = || aborted(&Error::OUT_OF_MEMORY);
        // Release 0.2.0 executes the first command.
        let replies = apply_all(&mut state, std::slice::from_ref(&moves)).remove(0);
        assert_eq!(replies, [Reply::text("job"), Reply::Error(Error::OUT_OF_MEMORY)]);
        let raise = RaiseLevel { level: LATEST.0, incarnation: 7, ..Default::default() };
        apply_all(&mut state, &[Body::RaiseLevel(raise).into()]);
        assert_eq!(apply_all(&mut state, &[moves]), [[refused(), refused()]]);
        assert_eq!(read(&state, "lrange waiting 0 -1"), Reply::Array(vec![Reply::text("other")]));

        // The memory limit is exceeded in the middle of the transaction.
        apply(&mut state, 6, "config set maxmemory 100kb");
        let grows = ["lpop waiting", "copy fill more", "incr n", "copy fill most", "incr n"];
        let between = || redis_command("incr between");
        let replies = apply_all(&mut state, &[between(), transaction(&grows), between()]);
        assert_eq!(replies[1], vec![refused(); grows.len()]);
        assert_eq!(replies[2], [Reply::Integer(2)]);
        assert_eq!(read(&state, "exists waiting more n"), Reply::Integer(1));
        let fits = ["copy fill more", "incr n"];
        let replies = apply_all(&mut state, &[transaction(&fits)]);
        assert_eq!(replies, [[Reply::Integer(1), Reply::Integer(1)]], "it may exceed the limit");
    }

    /// Regression: 99 endless scripts in one entry blocked every member for minutes, and again at every start.
    #[test]
    fn entry_defers_scripts_once_it_has_used_its_budget() {
        const ENDLESS: &str = "eval while(true)do\tend 0";
        let pipeline = |lines: &[&str]| {
            let Some(Body::Redis(redis)) = transaction(lines).body else { unreachable!() };
            Command::from(Body::Redis(RedisCommands { is_transaction: false, ..redis }))
        };
        let entry = [
            pipeline(&["incr a", ENDLESS, "incr a", "eval return(1) 0", "incr a"]),
            transaction(&["incr b", "eval return(1) 0"]),
            transaction(&["incr c", "append d x"]),
            pipeline(&["incr c", "script load return(2)"]),
        ];
        for (level, expected) in [(2, [5, 2, 2, 2]), (3, [3, 0, 2, 1])] {
            let mut state = State::open(Arc::new(Memory::new()), OPTIONS).unwrap();
            let raise = RaiseLevel { level, incarnation: 7, ..Default::default() };
            apply_all(&mut state, &[Body::RaiseLevel(raise).into()]);
            state.models.redis.model.set_script_steps(5_000_000);
            let replies = apply_all(&mut state, &entry);
            assert_eq!(replies.iter().map(Vec::len).collect::<Vec<_>>(), expected);
            assert_eq!(read(&state, "get a"), Reply::text(if level == 2 { "3" } else { "2" }));
            assert_eq!(read(&state, "exists b"), Reply::Integer((level == 2).into()));
            // The next entry has a new budget.
            assert_eq!(apply_all(&mut state, &entry[1..2])[0].len(), 2);
        }
    }

    #[test]
    fn keys_survive_restart_and_snapshot() {
        let memory = Arc::new(Memory::new());
        let mut state = State::latest_in(memory.clone(), OPTIONS);
        apply(&mut state, 5, "set a 1");
        let long = "x".repeat(5000);
        apply(&mut state, 6, &format!("set long {long}"));
        for number in 0..500 {
            apply(&mut state, 7, &format!("hset h f{number} {number}"));
        }
        let mut reader = SnapshotReader::new(&state);
        // The snapshot has none of the later changes.
        apply(&mut state, 8, "del a");
        apply(&mut state, 8, "del h");
        apply(&mut state, 8, "set later 1");
        let copy = Memory::new();
        let mut writer = SnapshotWriter::new(&copy);
        while let Some(chunk) = reader.next_chunk(&*memory, 1000).unwrap() {
            writer.write_chunk(chunk).unwrap();
        }
        writer.finish().unwrap();
        let copied = State::open(Arc::new(copy), OPTIONS).unwrap();
        assert_eq!(
            read(&copied, "mget a later"),
            Reply::Array(vec![Reply::text("1"), Reply::Null])
        );
        assert_eq!(read(&copied, "hget h f499"), Reply::text("499"));
        assert_eq!(read(&copied, "get long"), Reply::text(&long));

        // Outdated records stay in the storage while the snapshot is read. A restart must not restore their keys.
        let mut again = State::open(memory.clone(), OPTIONS).unwrap();
        assert_eq!(read(&again, "exists a h"), Reply::Integer(0));
        while again.redis_step().unwrap() {}
        drop(reader);
        drop(state);
        let again = State::open(memory, OPTIONS).unwrap();
        assert_eq!(
            read(&again, "keys *"),
            Reply::Array(vec![Reply::text("later"), Reply::text("long")])
        );
        assert!(again.models.redis.is_clean());
    }
}
