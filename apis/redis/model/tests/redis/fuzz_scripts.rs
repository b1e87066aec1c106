//! Random scripts call every library with extreme arguments. No script may crash the process. Each script must give the
//! same result and use the same number of steps in a new interpreter as in a reused interpreter. `tests/sanitizers.sh`
//! runs this test with ASan and UBSan.
//!
//! `QUORATE_FUZZ_SECONDS` sets the duration (default: two seconds), `QUORATE_SEED` the seed of the first script.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use quorate_redis::{Keyspace, Rules, SCRIPT_STACK_BYTES};

use crate::entry::BeginEntry as _;

const FUNCTIONS: &str = "assert error getfenv getmetatable ipairs load loadstring next pairs pcall \
    rawequal rawget rawset select setfenv setmetatable tonumber tostring type unpack xpcall \
    coroutine.create coroutine.resume coroutine.running coroutine.status coroutine.wrap coroutine.yield \
    string.byte string.char string.find string.format string.gmatch string.gsub string.len string.lower \
    string.match string.rep string.reverse string.sub string.upper \
    table.concat table.foreach table.foreachi table.getn table.insert table.maxn table.remove table.sort \
    math.floor math.fmod math.frexp math.ldexp math.max math.modf math.pow math.random math.randomseed \
    bit.band bit.lshift bit.rol bit.tobit bit.tohex struct.pack struct.size struct.unpack \
    cjson.decode cjson.encode cjson.encode_max_depth cjson.encode_sparse_array cjson.new \
    cmsgpack.pack cmsgpack.unpack cmsgpack.unpack_limit cmsgpack.unpack_one \
    redis.acl_check_cmd redis.call redis.error_reply redis.pcall redis.setresp redis.sha1hex a b c";

const NUMBERS: &str = "0 1 2 3 -1 -2 0.5 37 200 255 7990 8000 65536 2147483646 2147483647 2147483648 \
    -2147483647 -2147483648 4294967295 2^53 2^63 -2^63 1e308 1/0 -1/0 0/0";

/// Parts of patterns, formats, JSON, MessagePack, commands and Lua.
const PIECES: &str = r#"a x 1 9 99 2147483648 % %s %d %q %c %x %99.99f %0 %1 %b() %f[a] ( ) () [ ] [^ ^ $ . * + - ?
    < > ! i I c c0 s b d { } \" : , null 1e999 \\u \\ud800 \000 \027 \129 \145 \192 \203 \219 \221 \223 \255
    get set rpush # return\032 function() ... end\032 [[ ]] [=[ --[[ = \n __mode k v"#;

const METAMETHODS: &str = "__index __newindex __call __concat __eq __lt __le __add __unm __len \
    __tostring __gc __mode __metatable ok err map set double";

struct Generator(Rng);

impl Generator {
    fn word(&mut self, words: &'static str) -> &'static str {
        self.0.choice(words.split_whitespace().collect::<Vec<_>>()).expect("there are words")
    }

    fn several(&mut self, separator: &str, mut one: impl FnMut(&mut Self) -> String) -> String {
        (0..self.0.usize(1..5)).map(|_| one(self)).collect::<Vec<_>>().join(separator)
    }

    fn text(&mut self) -> String {
        format!("'{}'", self.several("", |it| it.word(PIECES).to_owned()))
    }

    fn call(&mut self, depth: u32) -> String {
        format!("{}({})", self.word(FUNCTIONS), self.several(", ", |it| it.value(depth)))
    }

    fn value(&mut self, depth: u32) -> String {
        let inner = depth.saturating_sub(1);
        match self.0.u8(..if depth == 0 { 10 } else { 20 }) {
            0..3 => self.word(NUMBERS).to_owned(),
            3..5 => self.text(),
            5..8 => self.word("a b c t t ... nil true {} cjson.null KEYS _G").to_owned(),
            8 => format!("({}):rep({})", self.text(), self.word("2 33 199 201 7990 8001")),
            9 => self.word(FUNCTIONS).to_owned(),
            10..13 => self.call(inner),
            13 => format!("{{{}}}", self.several(", ", |it| it.value(inner))),
            14 => format!("function(...) {} return {} end", self.block(inner), self.value(inner)),
            15 => {
                let name = self.word(METAMETHODS);
                format!("setmetatable({{1, 2}}, {{{name} = {}}})", self.value(inner))
            }
            16 => format!("{{{} = {}}}", self.word(METAMETHODS), self.value(inner)),
            17 => format!("unpack(strings({}))", self.word("3 250 7970 7985 7990 7995")),
            18 => format!("({})[{}]", self.value(inner), self.value(inner)),
            _ => {
                let operator = self.word(".. + % ^ < <= == and or");
                format!("({} {operator} {})", self.value(inner), self.value(inner))
            }
        }
    }

    fn statement(&mut self, depth: u32) -> String {
        let inner = depth.saturating_sub(1);
        let statement = match self.0.u8(..if depth == 0 { 6 } else { 10 }) {
            0..4 => format!("{} = {}", self.word("a b c a,b"), self.call(depth)),
            4 => format!("{} = {}", self.word("a b c"), self.value(depth)),
            5 => format!("t[{}] = {}", self.value(inner), self.value(depth)),
            6 => format!("for i = 1, {} do {} end", self.word("3 50 1e9"), self.block(inner)),
            7 => format!("coroutine.wrap(function(...) {} end)(a)", self.block(inner)),
            8 => {
                let body = if self.0.u8(..4) == 0 { "while true do end" } else { "error(a)" };
                format!("xpcall(function(...) {body} end, {})", self.word(FUNCTIONS))
            }
            _ => format!("xpcall(function(...) {} end, {})", self.block(inner), self.value(depth)),
        };
        format!("pcall(function(...) {statement} end, b, c)")
    }

    fn block(&mut self, depth: u32) -> String {
        self.several("\n", |it| it.statement(depth))
    }

    /// Generates a script. Some scripts loop until they reach their limit. Each iteration runs INCR, so the counter
    /// shows in which iteration the script was aborted.
    fn script(&mut self) -> String {
        format!(
            "local a, b, c, t = 'abc', 2, {{3, 1, 2}}, {{}}
            local function strings(n) local t = {{}} for i = 1, n do t[i] = 's' end return t end
            for i = 1, {} do redis.call('incr', 'n') {} end return {{a, b, c, t}}",
            self.word("1 1 1e9"),
            self.block(2)
        )
    }
}

/// Everything that members have to agree on after a script.
fn outcome(rules: Rules, script: &str) -> String {
    let mut space = Keyspace::default();
    space.set_rules(rules);
    space.set_script_steps(100_000);
    space.begin_entry(1000, 7, false);
    let reply = space.work(0).call(&["eval", script, "0"].map(|word| Bytes::from(word.to_owned())));
    let commands = space.view(0, 1000, 1000, 0).script_stats().commands;
    format!("{reply:?} {commands:?} {}", space.entry_steps())
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("the variable is a number"))
}

#[test]
fn fuzz_scripts() {
    let thread = std::thread::Builder::new().stack_size(SCRIPT_STACK_BYTES).spawn(fuzz);
    thread.expect("a thread can be started").join().expect("all scripts pass");
}

#[expect(clippy::disallowed_methods, reason = "the test runs for a given time")]
fn fuzz() {
    let first = variable("QUORATE_SEED").unwrap_or_else(|| fastrand::u64(..1 << 62));
    let duration = Duration::from_secs(variable("QUORATE_FUZZ_SECONDS").unwrap_or(2));
    // Bypass the test harness, whose captured output is lost if the process is killed.
    writeln!(io::stderr(), "fuzz_scripts: QUORATE_SEED={first}").expect("stderr is open");
    let began = Instant::now();
    for seed in first.. {
        // Print the seed of each script in advance, because a crash leaves no other trace.
        eprintln!("seed {seed}");
        let script = Generator(Rng::with_seed(seed)).script();
        // Do not run `table.insert` at level 1, where an insertion far before the start of a table takes a minute.
        let is_slow_at_level_1 = script.contains("table.insert");
        let rules = match seed % 3 {
            0 if !is_slow_at_level_1 => Rules::Level1,
            1 => Rules::Level2,
            _ => Rules::default(),
        };
        let in_new = outcome(rules, &script);
        assert!(!in_new.contains("Error compiling script"), "{script}\n{in_new}");
        assert_eq!(in_new, outcome(rules, &script), "{rules:?}: {script}");
        if began.elapsed() > duration {
            break;
        }
    }
}
