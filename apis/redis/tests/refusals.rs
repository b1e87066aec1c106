//! States that have run, restarted and installed a snapshot refuse, defer and evict alike.

use std::sync::Arc;

use fastrand::Rng;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Limits, RaiseLevel, RedisCommand, RedisCommands};
use quorate_state::level::LATEST;
use quorate_state::{
    Api, ApplyOptions, CommittedEntry, Options, Position, SnapshotReader, SnapshotWriter, State,
};
use quorate_storage::memory::Memory;

const OPTIONS: Options = Options { value_cache_bytes: 0 };

/// `K` stands for the number of a key, `N` for a number, `T` for a text, and `M` for many numbers.
const SHAPES: &str = "set tN T px N0|append aK T|copy aK aK replace|sadd sK M|spop sK N|sunionstore sK sK sK|\
    zadd zK M|zpopmin zK N|hset hK M|hdel hK M|rpush lK M|lpop lK N|sort lK store lK|keys *|del aK lK|xadd xK * M|\
    xtrim xK maxlen K|xgroup create xK gK 0 mkstream|xreadgroup group gK cN streams xK >|\
    eval redis.call('rpush','lK',('x'):rep(N0),unpack(ARGV)) 0 M|\
    config set maxmemory-policy allkeys-lru|config set maxmemory-policy noeviction";

fn random_call(random: &mut Rng) -> RedisCommand {
    let shape = random.choice(SHAPES.split('|').collect::<Vec<_>>()).unwrap();
    let expand = |letter| match letter {
        'K' => random.u8(..3).to_string(),
        'N' => random.u16(1..300).to_string(),
        'T' => "x".repeat(random.usize(1..9000)),
        'M' => (0..2 * random.usize(1..100)).map(|_| format!(" {}", random.u16(..))).collect(),
        letter => String::from(letter),
    };
    let line: String = shape.chars().map(expand).collect();
    RedisCommand {
        database: 0,
        arguments: line.split_whitespace().map(|word| word.to_owned().into()).collect(),
    }
}

fn random_command(random: &mut Rng) -> Command {
    let commands = (0..random.usize(1..6)).map(|_| random_call(random)).collect();
    Body::Redis(RedisCommands { commands, is_transaction: random.bool(), ..Default::default() })
        .into()
}

fn from_snapshot(state: &State) -> State {
    let (mut reader, copy) = (SnapshotReader::new(state), Memory::new());
    let mut writer = SnapshotWriter::new(&copy);
    while let Some(chunk) = reader.next_chunk(&**state.backend(), 1 << 20).unwrap() {
        writer.write_chunk(chunk).unwrap();
    }
    writer.finish().unwrap();
    State::open(Arc::new(copy), OPTIONS).unwrap()
}

#[test]
#[ignore = "slow"]
fn limits_have_the_same_effect_after_a_restart_or_a_snapshot() {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let random = &mut Rng::with_seed(seed);
    let mut states = [0; 3].map(|_| State::open(Arc::new(Memory::new()), OPTIONS).unwrap());
    let raise = RaiseLevel { level: LATEST.0, incarnation: seed, ..RaiseLevel::default() };
    let mut commands = vec![Command::from(Body::RaiseLevel(raise))];
    let mut refused = 0;
    for index in 1..200 {
        let limits = Limits {
            steps: random.u64(..300_000),
            scratch_bytes: random.u64(..200_000),
            disk_bytes: random.u64(..50_000),
            redis_bytes: 300_000,
            reserve_bytes: 10_000,
            ..Limits::default()
        };
        let [ran, restarted, copied] = states.each_mut().map(|state| {
            let at = Position { index, term: 1, leader: 1 };
            let commands = commands.iter().map(|command| (command, true));
            let entry = CommittedEntry {
                at,
                payload: bytes::Bytes::new(),
                time_unix_ms: index * 10,
                time_of_day_ms: 0,
                limits: Some(limits),
                commands,
            };
            let applied = state.apply(entry, ApplyOptions::default()).unwrap();
            let outcomes: Vec<_> = applied.into_iter().map(|it| it.outcome).collect();
            (
                format!("{outcomes:?}"),
                state.memory_bytes(Api::Redis),
                state.model_checksums(),
                state.digest(),
            )
        });
        assert!(ran == restarted && ran == copied, "entry {index} differs");
        assert!(ran.1 <= limits.redis_bytes + 2 * limits.reserve_bytes, "{}", ran.1);
        refused += usize::from(ran.0.contains("OOM"));
        match random.u8(..8) {
            0 => states[1] = State::open(Arc::clone(states[1].backend()), OPTIONS).unwrap(),
            1 => states[2] = from_snapshot(&states[0]),
            _ => {}
        }
        commands = (0..3).map(|_| random_command(random)).collect();
    }
    assert!(refused > 10, "{refused}");
}
