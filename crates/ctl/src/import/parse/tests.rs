//! Files of every format, as libraries and people write them.

use std::path::Path;

use super::*;
use crate::fuzz::fuzz;
use crate::terminal::paint::readable;

/// Parses `text`, and returns the keys as `key=value` followed by the warnings and doubts, all separated by ` | `. If
/// parsing fails, returns the error.
fn outcome_of(text: &str, path: &str, format: Option<FileFormat>, prefix: &str) -> String {
    match parse(text, Path::new(path), format, prefix.as_bytes()) {
        Ok(entries) => {
            let keys = entries.keys.iter();
            let keys =
                keys.map(|(key, entry)| format!("{}={}", readable(key), readable(&entry.value)));
            let warnings = entries.warnings().map(|warning| format!("warning: {warning}"));
            let doubts = entries.doubts().map(|doubt| format!("doubt: {doubt}"));
            keys.chain(warnings).chain(doubts).collect::<Vec<_>>().join(" | ")
        }
        // Only some tests are about the hints.
        Err(problem) => problem.to_string().replace(&format!("; {UNKNOWN}"), ""),
    }
}

/// Checks the outcome of each text when it is read from standard input. Each text is tried with every style of line
/// ending.
#[track_caller]
fn check(cases: &[(&str, &str)]) {
    check_as(None, cases);
}

#[track_caller]
fn check_as(format: Option<FileFormat>, cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        for end in ["\n", "\r\n", "\r"] {
            let text = text.replace('\n', end);
            assert_eq!(outcome_of(&text, "-", format, ""), *expected, "{text:?}");
        }
    }
}

#[test]
fn json_keeps_strings_and_numbers() {
    check(&[
        (r#"{"/app/motd": "Sale \ud83c\udf89"}"#, "/app/motd=Sale 🎉"),
        (
            r#"{"a":"\/\\","b":"\"","c":"","d":"null","<<":"\u0000"}"#,
            r#"<<=\x00 | a=/\ | b=" | c= | d=null"#,
        ),
        (
            r#"{"a": 123456789012345678901234567890, "b": 1.10}"#,
            "a=123456789012345678901234567890 | b=1.10",
        ),
        (r#"{"a": -1E+400, "b": true, "c": NaN}"#, "a=-1E+400 | b=true | c=NaN"),
        ("{\n\t\"a\": {\n\t\t\"b\": [1, {\"c\": 2}]\n\t}\n}\n", "a/b/0=1 | a/b/1/c=2"),
        ("// top\n{\"a\": 1, /* b */ \"c\": \"//\", # d\n}", "a=1 | c=//"),
        ("{\"a\": 1}\n{\"b\": 2}\n", "a=1 | b=2"),
        ("# it's\n{\"#\": \"#\" /* # */} # \"\n{\"b\": -Infinity}#", "#=# | b=-Infinity"),
        (r#"{"a": {"base64": "/w=="}, "b": {"base64": true}}"#, r"a=\xff | b/base64=true"),
    ]);
}

#[test]
fn json_errors_name_the_line() {
    check(&[
        ("{\"a\": 1,\n\"a\": 1}", "line 2: duplicate key a, first defined on line 1"),
        ("{\"a\": 1}\n# c\n{\"a\": 1}", "line 3: duplicate key a, first defined on line 1"),
        ("{\n\"\": 1}", "line 2: the key is empty"),
    ]);
    for text in [
        "{\n\"a\": 1 \"b\": 2}",
        "{\"a\": 1}\n{\"b\": }",
        "{\"a\":\nNone}",
        "\n{\"a\": 1,",
        "{\n\"a\": \"b\n}",
        "{\n\"a\": \"C:\\dir\"}",
        "{\n\"a\": \"\\x41\"}",
        "{\n\"a\": \"\\ud83c\"}",
        "{\n\"a\": 'b'}",
        "{\n\"a\": 0x10}",
        "{\n\"a\": +1}",
        "{\n\"a\": .5}",
        "{\n\"a\": 0 07}",
        "{\na: 1, // one\n}",
        "// top\n{a: 1}",
    ] {
        let outcome = outcome_of(text, "-", None, "");
        assert!(outcome.starts_with("line 2: invalid JSON: "), "{text}: {outcome}");
    }
}

#[test]
fn yaml_is_flattened_and_scalars_keep_their_spelling() {
    check(&[
        ("app:\n  color: blue\n  db:\n    host: db1\n", "app/color=blue | app/db/host=db1"),
        ("/app/:\n  /a: 1\n  b:\n  - x\n  - [y]\n", "/app/a=1 | /app/b/0=x | /app/b/1/0=y"),
        (
            "a: 1.10\nb: 007\nc: no\nd: 2024-01-02\ne: True",
            "a=1.10 | b=007 | c=no | d=2024-01-02 | e=True",
        ),
        ("a: 'null'\nb: !!str ~\nc:\nnull: ! x\n80: !!int 1", "80=1 | a=null | b=~ | c= | null=x"),
        ("a: !!binary |\n  /w\n  ==\nb: {base64: /w==}", r"a=\xff | b=\xff"),
        ("a: {base64: true}\nb: {base64: x, c: y}", "a/base64=true | b/base64=x | b/c=y"),
        ("a: |\n  x\n  y\n", r"a=x\ny\n"),
        ("{a: 1, b: [x]}", "a=1 | b/0=x"),
        ("---\na: 1\n---\n# none\n---\nb: 2\n...\n", "a=1 | b=2"),
        ("a: 1\n\u{feff}b: 2\n", "a=1 | b=2"),
        ("a: 1\nb: []", "a=1"),
        ("//a: |\n  {\"b\": 1}", "//a={\"b\": 1}"),
        ("# nothing\n", ""),
    ]);
}

#[test]
fn block_scalar_at_the_end_of_the_file_gains_no_line_break() {
    check(&[
        ("a: |\n  secret", "a=secret"),
        ("a: >\n  x\n  é", "a=x é"),
        ("a: |+\n  x\n\n    y", r"a=x\n\n  y"),
        ("a: |-\n  x", "a=x"),
        ("é: |\n  x\nb:\n- |\n  # y", r"b/0=# y | é=x\n"),
        ("a: |\n  x\n  ", r"a=x\n"),
        ("a: |\n  x\n# c", r"a=x\n"),
        ("a:\n  b: |\n    x\n  c: \"y\\n\"", r"a/b=x\n | a/c=y\n"),
        ("a: |\n  x\n...", r"a=x\n"),
        ("a: |", "a="),
    ]);
}

#[test]
fn aliases_and_merge_keys_are_resolved() {
    check(&[
        ("a: &x 1\nb: *x\nc: &y [*x]\nd: *y", "a=1 | b=1 | c/0=1 | d/0=1"),
        ("a: &a {x: 1, y: 1}\nb:\n  y: 2\n  <<: *a", "a/x=1 | a/y=1 | b/x=1 | b/y=2"),
        (
            "a: &a {x: 1}\nb: &b {x: 2, y: 2}\nc: {<<: [*a, *b]}",
            "a/x=1 | b/x=2 | b/y=2 | c/x=1 | c/y=2",
        ),
        // A merge is shallow.
        ("<<: {a: {x: null}}\na: {y: 1}", "a/y=1"),
        ("'<<': 1", "<<=1"),
    ]);
}

#[test]
fn yaml_errors_name_the_line() {
    check(&[
        ("a: {x: 1}\na: {y: 1}", "line 2: duplicate key a, first defined on line 1"),
        ("a/b: 1\na:\n  b: 2", "line 3: duplicate key a/b, first defined on line 1"),
        ("a: 1\n---\na: 2", "line 3: duplicate key a, first defined on line 1"),
        ("a: 1\nb: !include c", "line 2: the tag !include is not supported"),
        ("a: !!set {b}", "line 1: the tag !!set is not supported"),
        ("a: 1\nb: {base64: '?'}", "line 2: the value of b is not base64"),
        ("a: &a\n  b: *a", "line 2: an alias must refer to a complete value"),
        ("a: 1\n<<: b", "line 2: << needs a mapping, or a list of mappings"),
        ("a: 1\nb: {{ c }}", "line 2: a key must be text"),
        ("- a", "line 1: expected `key: value`; a list needs --prefix"),
        ("\nwords", "line 2: expected `key: value`"),
    ]);
    assert!(outcome_of("a: 1\nb: 'c", "-", None, "").starts_with("line 2: "));
}

/// The expected keys are those of PyYAML.
#[test]
fn flow_collections_need_no_indentation() {
    check(&[
        ("hosts: [\n  \"a\",\n  \"b\"\n]\n", "hosts/0=a | hosts/1=b"),
        ("a: [\n'it''s ]',\nit's, \"\\\"]\"\n]\nb: 1", "a/0=it's ] | a/1=it's | a/2=\"] | b=1"),
        (
            "a: { # it's }\n# ]\n\"b\":\"}\", c: [\n[1],\n{d: e#f}\n]\n} # [",
            "a/b=} | a/c/0/0=1 | a/c/1/d=e#f",
        ),
        (
            "a:\n  - é: &x !!seq [\n\"b\"\n]\n    c: *x\n  - [\n  d\n  ]",
            "a/0/c/0=b | a/0/é/0=b | a/1/0=d",
        ),
        ("a:\n  [\n\"b\nc\", d\n'e\n]", "a/0=b c | a/1=d 'e"),
        ("b: {\n\"c\": 1,\n}\n---\nd: [\n'e'\n]", "b/c=1 | d/0=e"),
    ]);
    let files = [("-", "x: [\n'a'\n]\n---\nspring.config.activate.on-profile: p\nx: [\n'b'\n]")];
    assert_eq!(with_profiles(&files, "p"), "x/0=b");
}

#[test]
fn forgotten_quote_does_not_swallow_keys() {
    let refusal = "line 2: close the quote, or indent its lines more than its key";
    check(&[
        ("a: 1\nb: 'c\nd: e'", refusal),
        ("a:\n  b: \"c\n\n  d: e\"", refusal),
        ("a:\n- 'b\n- c'", refusal),
        ("a:\n  - 'b\n  - c'", refusal),
        ("a:\n- b: 'c\n  d: e'", refusal),
        ("a: 'b\n\n c'\nd:\n- 'e\n f'\n- g: 'h\n   i'", r"a=b\nc | d/0=e f | d/1/g=h i"),
    ]);
}

#[test]
fn growth_and_depth_are_bounded() {
    let doubling = |first: &str, count: usize| {
        let lines = (1..count).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1));
        format!("a0: &a0 {first}\n{}", lines.collect::<String>())
    };
    let chain: String = (1..200).map(|n| format!("a{n}: &a{n} [*a{}]\n", n - 1)).collect();
    for (text, reason) in [
        (doubling("x", 64), "aliases add more than 1000000 values"),
        (
            doubling(&"x".repeat(100_000), 14),
            "aliases and nesting add more than 256 MiB to the file",
        ),
        (format!("a0: &a0 x\n{chain}"), "nested more than 100 levels deep"),
        ("{\"a\":".repeat(100_000), "nested more than 100 levels deep"),
        (format!("a: {}", "[".repeat(100_000)), "nested more than 100 levels deep"),
        ("- ".repeat(100_000), "nested more than 100 levels deep"),
    ] {
        let outcome = outcome_of(&text, "-", None, "");
        assert!(outcome.starts_with("line ") && outcome.ends_with(reason), "{outcome:.200}");
    }
}

#[test]
fn env_files_are_read_like_dotenv() {
    check_as(
        Some(FileFormat::Env),
        &[
            (
                "# top\n\nexport A=1\n  B = two words  \nC=\nexport=x",
                "A=1 | B=two words | C= | export=x",
            ),
            ("A='#fff'\nB=x # note\nC= # note\nD=a=b: c", "A=#fff | B=x | C= | D=a=b: c"),
            ("A=`we are #1` # note\nB=``\nC=`'x'\n$y`", r"A=we are #1 | B= | C='x'\n$y"),
            ("A=5$\nB=\"$1 C:\\dir\"", r"A=5$ | B=$1 C:\dir"),
            (r#"A="a # \"b\" \\ \$c" # note"#, r#"A=a # "b" \ $c"#),
            ("A=\"x\\ny\"\nB='x\\ny ${C}'", r"A=x\ny | B=x\ny ${C}"),
            ("A=\"x\n# y\nZ=z\"\nB='1\n2'\n", r"A=x\n# y\nZ=z | B=1\n2"),
            (
                "A='it'\\''s'\nB='it'\"'\"'s'\nC='it\\'s'\nD='C:\\d\\'",
                r"A=it's | B=it's | C=it's | D=C:\d\",
            ),
            ("A={\"b\": null}\nB=null", r#"A={"b": null} | B=null"#),
            ("A=\"Note: x\"", "A=Note: x"),
            ("A='1\n2'\nB", "line 3: expected NAME=value"),
            ("A=1\nB=\"x\nC=2", "line 2: the value of B has no closing quote"),
            ("A=\"x\nB=\"y\"", "line 1: the value of A continues after its closing quote"),
            ("A=1\n\nA=2", "A=2 | warning: line 3: A overrides its value on line 1"),
        ],
    );
    let value =
        |text| parse(text, Path::new(".env"), None, b"").unwrap().keys[&b"A"[..]].value.clone();
    assert_eq!(value(r#"A="\n\t""#), "\n\t");
    assert_eq!(value(r"A='\n\t'"), r"\n\t");
}

#[test]
fn values_that_tools_read_differently_cause_a_doubt() {
    for (text, reason) in [
        ("A=${B}", "expand"),
        ("A=x$B", "expand"),
        ("A=\"$(date)\"", "expand"),
        ("export A=`date`", "shell"),
        (r#"A="C:\temp""#, "Windows"),
        (r#"A="\\host\share""#, "Windows"),
    ] {
        let outcome = outcome_of(text, ".env", None, "");
        assert!(outcome.contains("doubt: line 1: ") && outcome.contains(reason), "{outcome}");
    }
}

#[test]
fn consul_exports_are_decoded() {
    let export = r#"[
        {"key": "app/", "flags": 0, "value": ""},
        {"key": "app/color", "flags": 0, "value": "Ymx1ZQ=="},
        {"key": "app/empty", "flags": 42, "value": null},
        {"key": "app/full/", "flags": 0, "value": "/w=="}
    ]"#;
    let expected = "app/color=blue | app/empty= | app/full/=\\xff | \
                    doubt: line 4: the flags of app/empty (42) cannot be stored";
    check(&[
        (export, expected),
        (r#"[{"LockIndex":0,"Key":"a","Flags":0,"Value":"Yg==","ModifyIndex":7}]"#, "a=b"),
        ("[]", ""),
        (
            "[{\"key\": \"a\", \"flags\": 0,\n\"value\": \"b c\"}]",
            "line 2: the value of a is not base64",
        ),
        ("[{\"key\": \"a\", \"flags\": 0, \"value\": \"\"},\n{}]", "line 2: the entry has no key"),
    ]);
    let doubtful = r#"[{"key": "a", "value": "Yg=="}]"#;
    assert!(outcome_of(doubtful, "-", None, "p").contains("add --format=consul"));
    assert_eq!(outcome_of(doubtful, "-", Some(FileFormat::Consul), "p"), "p/a=b");
    assert_eq!(
        outcome_of(doubtful, "-", Some(FileFormat::Json), "p"),
        "p/0/key=a | p/0/value=Yg=="
    );
}

#[test]
fn list_whose_flags_are_not_unsigned_numbers_is_not_an_export() {
    for flags in [r#"["x"]"#, r#""1""#, "true", "-1", "1.5"] {
        let item = format!(r#"{{"key":"beta","flags":{flags},"value":"blue"}}"#);
        let second = format!(r#"[{{"key":"a","flags":0,"value":"Yg=="}},{item}]"#);
        for text in [format!("[{item}]"), second] {
            let outcome = outcome_of(&text, "-", None, "p");
            assert!(outcome.ends_with("/value=blue"), "{text}: {outcome}");
        }
    }
}

#[test]
fn guesses_that_change_a_value_are_refused() {
    for (text, path) in [
        ("db.url=x\nPASSWORD=abc #1", "-"),
        ("db.password: abc #1", "-"),
        ("db.host: a\npassword: abc #1", "-"),
        ("ui.color: #fff", "-"),
        ("db.user: null", "-"),
        ("password: abc #1", "app.conf"),
        ("db.password: \"abc\"", "app.conf"),
        ("[db]\npath=\"C:\\new\"", "-"),
        ("a=b: c", "-"),
        ("db_host=db1 # primary", "-"),
        ("hosts=[\"a\",\"b\"]", "-"),
        ("a.b = \"x\"", "a.conf"),
        ("dir=C:\\data", "-"),
        ("run=a ; b", "-"),
        ("region = \"eu\"\nsize = 3", "prod.tfvars"),
        ("a: 1", "keys.toml"),
        ("A=1", "app.yaml.local"),
        ("a: 1", "keys.json"),
        ("a: 1", "prod.env"),
        ("{\"a\": 1}", "a.properties"),
        ("<?xml version=\"1.0\"?>", "a.properties"),
        ("a.b: c,\\\n  d", "-"),
        ("A=1_000", "-"),
        ("A='x'", "-"),
        ("a=1\nurl=https\\://a", "-"),
        ("OPTS=-Da=1 \\\n  -Db=2", "-"),
        ("! top\na=b", "-"),
        ("a=b\nc: d", "-"),
        ("a = b", "a.ini"),
        ("[db]\nhost = a", "-"),
        ("[db]\nhost: a", "-"),
        ("; top\na = b", "-"),
        ("[a]\nb = 1", "PHP.INI-production"),
        ("<a>\n</a>", "-"),
        ("<a>b: c</a>", "-"),
    ] {
        let error = parse(text, Path::new(path), None, b"").expect_err(text).to_string();
        assert!(error.contains("--format"), "{text}: {error}");
    }
}

#[test]
fn yaml_with_one_meaning_needs_no_format() {
    for (text, path, expected) in [
        ("db.host: a\n# note", "keys.txt", "db.host=a"),
        ("d.b:\n  host: a # note", "keys", "d.b/host=a"),
        ("db.port: \"80\"", "-", "db.port=80"),
        ("host: a # note", "-", "host=a"),
        ("a.yml: |-\n  b: c # d", "-", "a.yml=b: c # d"),
    ] {
        assert_eq!(outcome_of(text, path, None, ""), expected);
    }
}

#[test]
fn extension_selects_the_format() {
    for (text, path, expected) in [
        ("{\"a\": 1, // b\n\"c\": 2}", "keys.yaml", "a=1 | c=2"),
        (r#"{"a": "\ud83c\udf89"}"#, "keys.yaml", "a=🎉"),
        (r#"{"a": b}"#, "keys.yaml", "a=b"),
        ("a=b: c", "keys.YML", "a=b=c"),
        ("a=b: c", ".env.local", "a=b: c"),
        ("A='x' # c", ".env.properties-api", "A=x"),
        ("A=x", ".env.tf", "A=x"),
        ("a=b: c\nd=e", "-", "a=b: c | d=e"),
    ] {
        assert_eq!(outcome_of(text, path, None, ""), expected, "{path}: {text}");
    }
    assert_eq!(outcome_of("a=b: c", "keys.yaml", Some(FileFormat::Env), ""), "a=b: c");
}

#[test]
fn null_yields_no_key() {
    check(&[
        ("{\n\"a\": {\n\"b\": null}}", ""),
        ("a: ~\nb: [1, null, 3]", "b/0=1 | b/2=3"),
        ("null", "line 1: expected `key: value`"),
    ]);
}

#[test]
fn properties_are_read_like_java() {
    let invalid = r"line 2: invalid \u escape; a .properties file needs \\ for a backslash";
    let invalid = &format!("{invalid}; {MISNAMED}")[..];
    for (text, expected) in [
        ("url=jdbc\\:h2\\:mem\r\npassword=abc #1", "password=abc #1 | url=jdbc:h2:mem"),
        ("a.b: 'x' \n\tc d\ne\nf\x0c= =", "a.b='x'  | c=d | e= | f=="),
        ("# C:\\users\\\n\t! b\na=1,\\\n  #2\\\\\nb\\\n c=3\\", r"a=1,#2\ | bc=3"),
        ("a=\\ud83c\\\n  \\udf89\\u00e9é", "a=🎉éé"),
        (r#"a\ b\==\"\d\""#, r#"a b=="d""#),
        ("a=1\n#---\na=2", "a=2 | warning: line 3: a overrides its value on line 1"),
        ("a=1\nb=C:\\users", invalid),
        ("a=1\nb=\\ud83c", invalid),
        ("=1", "line 1: the key is empty"),
    ] {
        for path in ["a.properties", "A.PROPERTIES", "a.env.properties.bak", "a.properties~"] {
            assert_eq!(outcome_of(text, path, None, ""), expected, "{path}: {text}");
        }
    }
}

#[test]
fn toml_is_flattened() {
    for (text, expected) in [
        ("a.b = ['x\\', \"\\u00e9\"] # c", r"a/b/0=x\ | a/b/1=é"),
        ("a = 1_000\nb = 0xff\nc = 1_0.10\nd = true", "a=1000 | b=255 | c=10.10 | d=true"),
        ("a = 1979-05-27 07:32:00Z # c", "a=1979-05-27 07:32:00Z"),
        ("a = {base64 = 'Yg=='}", "a/base64=Yg=="),
        ("a = 1\na = 2", &format!("line 2: invalid TOML: duplicate key; {MISNAMED}")[..]),
    ] {
        assert_eq!(outcome_of(text, "a.Toml", None, ""), expected);
    }
    check_as(
        Some(FileFormat::Toml),
        &[
            ("# top\n[db]\nhost = \"a\"", "db/host=a"),
            ("[[a]]\nb = 1\n[[a]]\nb = 2", "a/0/b=1 | a/1/b=2"),
            ("a = 1\n[b]\nc = 2", "a=1 | b/c=2"),
            ("\"a b\" = 1", "a b=1"),
        ],
    );
}

#[test]
fn assignments_without_a_doubt_need_no_format() {
    check(&[
        ("server.port=80\na.b = true", "a.b=true | server.port=80"),
        ("# top\nHOST=db\nURL=http://a/b?c=d#e\nC=", "C= | HOST=db | URL=http://a/b?c=d#e"),
    ]);
}

#[test]
fn spring_profiles_are_not_merged_without_a_flag() {
    for (text, path, expected) in [
        ("a: 1\n---\na: 2\nspring.config:\n  activate: {onProfile: x}", "-", "Spring"),
        ("a: 1\n---\nspring:\n  profiles: [x]", "a.yml", "Spring"),
        ("a=1\n#---\nspring.config.activate.on-profile=x", "a.properties", "Spring"),
        ("a=1\n#---\nspring.config.activate.on-profile=x", "-", "Spring"),
    ] {
        let error = parse(text, Path::new(path), None, b"/p").expect_err(text).to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    check(&[
        ("---\nspring.profiles: x", "spring.profiles=x"),
        ("a: 1\n---\nspring: {profiles: {active: x}}", "a=1 | spring/profiles/active=x"),
    ]);
}

#[test]
fn nested_names_with_slashes_cause_a_doubt() {
    let outcome = outcome_of("routes: {/: home, /api: a, /api/v2: b}", "-", None, "");
    assert!(outcome.starts_with("routes/=home | routes/api=a | routes/api/v2=b | doubt: "));
    assert!(outcome.contains("as one value") && outcome.contains("2 more"), "{outcome}");
}

/// The keys of `files` with the comma-separated profiles `names`, followed by the warnings and doubts.
fn with_profiles(files: &[(&str, &str)], names: &str) -> String {
    let parse = |(path, text): &(&str, &str)| {
        (path.into(), parse_documents(text, Path::new(path), None, b"").unwrap())
    };
    let names = Vec::from_iter(names.split(',').map(str::to_owned));
    match profiles::merge(
        &Vec::from_iter(files.iter().map(parse)),
        &names,
        &profiles::Arguments::Unordered,
    ) {
        Ok(merged) => {
            let pairs = merged.properties.values().flatten();
            let pairs = pairs.map(|(key, value)| format!("{}={}", readable(key), readable(value)));
            Vec::from_iter(pairs.chain(merged.warnings).chain(merged.doubts)).join(" | ")
        }
        Err(error) => error,
    }
}

#[test]
fn profiles_override_properties_and_replace_lists() {
    let yaml =
        "db: {max-size: 1}\nhosts: [a, b]\n---\nspring.profiles: [prod]\ndb.maxSize: 2\nhosts: [c]";
    let properties = "h[0]=a\nh[1]=b\n#---\nspring.config.activate.on-profile=prod\nh=c,d";
    for (file, profile, expected) in [
        (("-", yaml), "default", "db/max-size=1 | hosts/0=a | hosts/1=b"),
        (("-", yaml), "prod", "db/max-size=2 | hosts/0=c"),
        (("a.properties", properties), "prod", "h=c,d"),
        (("a.yml", "a: 1"), "typo", "a=1 | no document or file is for the profile typo"),
    ] {
        assert_eq!(with_profiles(&[file], profile), expected);
    }
    let files = [
        ("a-eu.yml", "x: eu"),
        ("a-us.yml", "x: us"),
        ("a.yml", "x: 0\nspring.profiles.group.all: us,eu"),
    ];
    assert!(with_profiles(&files, "eu,us").ends_with("x=us"));
    assert!(with_profiles(&files, "all").ends_with("x=eu"));
    assert!(with_profiles(&files, "eu").contains("x=eu | a-us.yml: left out"));
}

/// Regression: without `application.yml`, the files of all profiles were merged.
#[test]
fn file_of_another_profile_is_left_out_without_a_base_file() {
    let files = [("application-prod.yml", "x: prod"), ("application-test.yml", "x: test")];
    assert_eq!(
        with_profiles(&files, "prod"),
        "x=prod | application-test.yml: left out, because it is for the profile test"
    );
    let elsewhere = [("application.yml", "x: 0"), ("config/application-test.yml", "x: test")];
    assert!(with_profiles(&elsewhere, "default").starts_with("x=0 | config/"));
    let unrelated = [("db-pool.yml", "x: 1"), ("db-prod.yml", "y: 2")];
    assert!(with_profiles(&unrelated, "prod").starts_with("x=1 | y=2 | "));
}

#[test]
fn profile_expressions_are_evaluated() {
    for (expression, expected) in [
        ("a & b", "x=1"),
        ("a & !(b | c)", "x=0"),
        ("c, !d & (a) & b", "x=1"),
        ("a & b | c", "-: invalid profile expression"),
        ("(a", "-: invalid profile expression"),
    ] {
        let text = format!("x: 0\n---\nspring.config.activate.on-profile: '{expression}'\nx: 1");
        let outcome = with_profiles(&[("-", &text)], "a,b");
        assert!(outcome.starts_with(expected), "{expression}: {outcome}");
    }
}

#[test]
fn prefix_is_joined_with_one_separator() {
    for (prefix, text, expected) in [
        ("/app/", "a: 1", "/app/a=1"),
        ("/app", "a: 1", "/app/a=1"),
        ("/app/", "/a: 1", "/app/a=1"),
        ("app:", "A=1", "app:A=1"),
        ("/app", "[x]", "/app/0=x"),
        ("/app", "a: 1\n/a: 2", "line 2: duplicate key /app/a, first defined on line 1"),
    ] {
        assert_eq!(outcome_of(text, "-", None, prefix), expected);
    }
}

#[test]
fn fuzz_import_files() {
    let samples = [
        "a: &a {x: 1, y: [é, !!binary /w==]}\nb:\n  <<: *a\n  z: |\n    text\n---\nc: {base64: /w==}\n",
        "{\"a\": [1.5e3, true, {\"é\": \"\\ud83c\\udf89\\\\\"}], /* c */ \"b\": {}} // d\n",
        "a:\n- b: [ # c\n'd', {\"é\":\"\\\"\"},\nf\n]\n  g: >\n    [\n",
        "[{\"key\": \"a/\", \"flags\": 1, \"value\": \"Yg==\"}]",
        "export A=\"é\\n\nb\" # c\nB='it'\\''s'\nC=${A} # d\n",
        "a.b = 0x1_f\nc = [1979-05-27 07:32:00Z, {d = '''é'''}]\n[[e]]\nf = true\n",
        "a\\ b : \\ud83c\\udf89\\\n\té\n#---\nc",
    ];
    let samples = samples.map(|text| text.as_bytes().to_vec());
    fuzz("import_files", "--bin quoratectl fuzz_import_files", &samples, |input, _| {
        // It must return keys or an error, and not panic.
        if let Ok(text) = str::from_utf8(input) {
            drop(parse(text, Path::new("-"), None, b"/p"));
            drop(parse(text, Path::new("a.properties"), None, b"/p"));
        }
    });
}
