//! Generates the random commands of `differential.rs` from templates.

use bytes::Bytes;

/// Templates of commands. Letters stand for random words:
///
/// - Keys: `K` any key; `L`, `H`, `S`, `Z` and `T` keys that usually hold a list, a hash, a set, a sorted set or a
///   string; `Y` a sorted set with equal scores; `G` a key with positions, `I` one with search results; `J` a
///   HyperLogLog; `D` a stream.
/// - Values: `M` a member, `V` a value, `N` an integer, `X` a number, `R` and `E` times to live, `O` an offset, `P` a
///   pattern, `A` and `AA` ids.
/// - Ranges and positions: `B` and `C` ends of ranges by score and by name, `Q` and `W` degrees, `F` and `U` a length
///   with its unit.
///
/// Words in brackets are optional, and `a|b` is either `a` or `b`.
const SHAPES: &str = include_str!("shapes.txt");
const SHAPES_OF_REDIS_8: &str = include_str!("shapes_8.txt");

pub(crate) struct Shapes {
    pub(crate) random: fastrand::Rng,
    rows: Vec<&'static str>,
}

/// Commands that create a value of each type, large enough to be stored in several records.
pub(crate) fn growth() -> Vec<Vec<Bytes>> {
    let many = |head: &str, one: &dyn Fn(usize) -> String| {
        let all: String = (0..600).map(|number| format!(" {}", one(number))).collect();
        format!("{head}{all}")
    };
    let lines = [
        many("sadd s0", &|number| number.to_string()),
        many("sadd s1", &|number| format!("member:{number}")),
        many("hset h0", &|number| format!("{number} value:{number}")),
        many("zadd z0", &|number| format!("{number} {number}")),
        many("rpush l0", &|number| format!("element:{number}")),
        "setrange t0 50000 end".to_owned(),
        "setbit t1 700000 1".to_owned(),
        "xgroup create d0 g1 0 mkstream".to_owned(),
    ];
    let entries = (1000..1300).map(|id| format!("xadd d0 {id}-0 field {}", "x".repeat(40)));
    let words = |line: String| line.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
    let read = "xreadgroup group g1 c1 streams d0 >".to_owned();
    lines.into_iter().chain(entries).chain([read]).map(words).collect()
}

impl Shapes {
    /// The commands of Redis 7.4.
    pub(crate) fn new(seed: u64) -> Shapes {
        Shapes::of(seed, SHAPES.lines())
    }

    /// The commands for hashes, including those of Redis 8.
    pub(crate) fn of_hashes(seed: u64) -> Shapes {
        let hashes = SHAPES.lines().filter(|line| line.starts_with('h'));
        Shapes::of(seed, hashes.chain(SHAPES_OF_REDIS_8.lines()))
    }

    fn of(seed: u64, lines: impl Iterator<Item = &'static str>) -> Shapes {
        let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        Shapes { random: fastrand::Rng::with_seed(seed), rows }
    }

    fn pick(&mut self, from: &[&str]) -> String {
        from[self.random.usize(..from.len())].to_owned()
    }

    fn key(&mut self, kind: &str) -> String {
        let is_of_its_own = ["Y", "G", "J", "I", "D"].contains(&kind);
        let kind = if self.random.u8(..12) == 0 && !is_of_its_own {
            self.pick(&["L", "H", "S", "Z", "T"])
        } else {
            kind.to_owned()
        };
        format!("{}{}", kind.to_lowercase(), self.random.u8(..4))
    }

    fn word(&mut self, word: &str) -> String {
        let random = self.random.u32(..);
        match word {
            "K" => {
                let kind = self.pick(&["L", "H", "S", "Z", "T"]);
                self.key(&kind)
            }
            "L" | "H" | "S" | "Z" | "T" | "Y" => self.key(word),
            "M" => self.pick(&["a", "b", "c", "d", "e", "1", "2", "10", "a long member", ""]),
            "V" => self.pick(&[
                "",
                "x",
                "hello",
                "7",
                "-3",
                "3.25",
                "0",
                "10",
                "9223372036854775807",
                "foo bar",
                "\u{7}\n",
            ]),
            "N" => self.pick(&[
                "0",
                "1",
                "2",
                "3",
                "-1",
                "-2",
                "5",
                "100",
                "-100",
                "7",
                "abc",
                "1.5",
                "9223372036854775807",
            ]),
            "X" => self.pick(&[
                "0", "1", "2", "1.5", "-2.25", "3", "0.1", "100", "inf", "-inf", "nan", "x", "100",
                "1e16",
            ]),
            // These times to live outlast the test, even if a command interprets them as milliseconds.
            "R" => self.pick(&[
                "4000000",
                "5000000",
                "100000000",
                "0",
                "-1",
                "abc",
                "9223372036854775807",
            ]),
            "B" => {
                self.pick(&["0", "1", "(1", "2", "(3", "-inf", "+inf", "inf", "100", "x", "(-2.25"])
            }
            "C" => self.pick(&["-", "+", "[a", "(a", "[c", "(d", "[", "x", "[1"]),
            "O" => self.pick(&["0", "1", "2"]),
            "G" | "J" | "I" | "D" => self.key(word),
            "A" => self
                .pick(&["*", "1-1", "5", "9-*", "100-3", "0-1", "200-*", "7-0", "x", "0-0", "300"]),
            "AA" => self.pick(&[
                "-", "+", "0", "5", "(5-1", "9-1", "100", "(100-3", "1-1", "x", "(0-0", "(0",
            ]),
            "Q" => format!("{:.4}", self.random.f64() * 362.0 - 181.0),
            "W" => format!("{:.4}", self.random.f64() * 172.0 - 86.0),
            "F" => self.pick(&["0", "1", "50", "700.5", "5000", "12000", "30000", "-1", "x"]),
            "U" => self.pick(&["m", "km", "KM", "ft", "mi", "km", "km", "miles"]),
            "E" => self.random.u32(1000..100_000_000).to_string(),
            "P" => self.pick(&["*", "?1", "l*", "[hs]*", "*2", "a*", "nothing", "[^l]?"]),
            _ if word.contains('|') => {
                let all: Vec<&str> = word.split('|').collect();
                let chosen = all[random as usize % all.len()].to_owned();
                self.word(&chosen)
            }
            _ => word.to_owned(),
        }
    }

    pub(crate) fn next(&mut self) -> Vec<Bytes> {
        let row = self.rows[self.random.usize(..self.rows.len())];
        let mut command: Vec<String> = Vec::new();
        let mut skipping = false;
        for word in row.split_whitespace() {
            match word {
                "[" => skipping = self.random.bool(),
                "]" => skipping = false,
                _ if skipping => {}
                _ => command.push(self.word(word)),
            }
        }
        // Occasionally drop the last argument, but not for commands that pop or pick random elements. Their last
        // argument is a count that covers all members, and without it the reply would be random.
        let is_left_to_chance = command[0].contains("pop") || command[0].contains("rand");
        if self.random.u8(..50) == 0 && command.len() > 1 && !is_left_to_chance {
            command.pop();
        }
        command.into_iter().map(|word| Bytes::from(word.into_bytes())).collect()
    }
}
