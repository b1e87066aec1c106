//! Tables of expressions with the expected results or errors.

use serde_json::{Value as Json, json};

use super::parser::Placeholders;
use super::tree::{Condition, Path, Step, Update};
use super::{apply, condition, encoding, evaluate, key_condition, projection, update};
use crate::codec::Reader;
use crate::error::Error;
use crate::tape::Tape;
use crate::value::item::Item;
use crate::value::write::put_attributes;
use crate::value::{Value, ValueRef, read};

/// An item with the key `pk`, as it is stored.
struct Kept(Value);

impl Kept {
    fn new(json: &Json) -> Kept {
        Kept(read::read_attributes(tape(json).root()).unwrap())
    }

    fn item(&self) -> Item<'_> {
        let others = self.0.view();
        let hash = ValueRef { kind: crate::value::Kind::S, payload: b"key" };
        Item { hash: ("pk", hash), range: None, others, visible: None }
    }
}

fn tape(json: &Json) -> Tape {
    Tape::parse(json.to_string().as_bytes()).unwrap()
}

fn to_json(attributes: &[u8]) -> Json {
    let mut out = Vec::new();
    put_attributes(&mut out, ValueRef::map(attributes).entries());
    serde_json::from_slice(&out).unwrap()
}

fn names() -> Json {
    json!({"#n": "name", "#dot": "a.b", "#status": "status"})
}

fn values() -> Json {
    json!({
        ":s": {"S": "text"}, ":t": {"S": "x"}, ":n": {"N": "5"}, ":m": {"N": "7"}, ":b": {"B": "AQI="}, ":true": {"BOOL": true},
        ":null": {"NULL": true}, ":ss": {"SS": ["b", "a"]}, ":ns": {"NS": ["5", "7.0"]}, ":l": {"L": [{"N": "1"}]},
        ":map": {"M": {"x": {"N": "1"}}}, ":S": {"S": "S"}, ":SS": {"S": "SS"}, ":odd": {"S": "STRING"}
    })
}

/// Parses with the placeholders above, whether they are used or not.
fn parsed<T>(parse: impl FnOnce(&mut Placeholders<'_>) -> Result<T, Error>) -> Result<T, String> {
    let names = tape(&names());
    let values = tape(&values());
    let mut placeholders = Placeholders::new(Some(names.root()), Some(values.root())).unwrap();
    parse(&mut placeholders).map_err(|error| error.message)
}

fn parse_condition(expression: &str) -> Result<Condition, String> {
    let leaked: &'static str = String::leak(expression.to_owned());
    let condition = parsed(|them| condition::parse(("ConditionExpression", leaked), them))?;
    let mut out = Vec::new();
    encoding::put_condition(&mut out, &condition);
    let mut reader = Reader::new(&out);
    assert_eq!(encoding::read_condition(&mut reader).as_ref(), Some(&condition), "{expression}");
    assert!(reader.is_empty());
    Ok(condition)
}

fn parse_update(expression: &str) -> Result<Update, String> {
    let leaked: &'static str = String::leak(expression.to_owned());
    let update = parsed(|them| update::parse(leaked, them))?;
    let mut out = Vec::new();
    encoding::put_update(&mut out, &update);
    let mut reader = Reader::new(&out);
    assert_eq!(encoding::read_update(&mut reader).as_ref(), Some(&update), "{expression}");
    assert!(reader.is_empty());
    Ok(update)
}

fn sample() -> Json {
    json!({
        "name": {"S": "text"}, "n": {"N": "5.0"}, "b": {"B": "AQID"}, "t": {"BOOL": true}, "e": {"S": ""},
        "tags": {"SS": ["a", "b"]}, "counts": {"NS": ["7", "5"]}, "a.b": {"S": "dotted"}, "emoji": {"S": "😀é"},
        "l": {"L": [{"N": "1"}, {"S": "text"}, {"M": {"deep": {"N": "9"}}}]},
        "m": {"M": {"x": {"N": "1"}, "y": {"L": [{"S": "z"}]}}}
    })
}

#[test]
fn conditions_that_hold() {
    let kept = Kept::new(&sample());
    for expression in [
        "#n = :s",
        "#n = :s AND n = :n",
        "pk <> :s and attribute_exists(pk)",
        "n < :m",
        "n <= :n AND n >= :n",
        ":m > n",
        "n BETWEEN :n AND :m",
        ":n between n and :m",
        "n IN (:s, :m, :n)",
        "NOT n = :m",
        "NOT (n = :m OR n = :s)",
        "NOT NOT n = :n",
        "not NOT not n = :m",
        "(n = :m) OR (n = :n)",
        "(n) = (:n)",
        "(n = :n)",
        "n = :m AND n = :m OR n = :n",
        "n = :n OR n = :m AND n = :m",
        "attribute_exists(m.x) AND attribute_not_exists(m.z)",
        "attribute_exists(l[2].deep) AND attribute_not_exists(l[3])",
        "attribute_not_exists(m[0]) AND attribute_not_exists(n.x)",
        "attribute_type(#n, :S) AND attribute_type(tags, :SS)",
        "begins_with(#n, :s) AND NOT begins_with(n, :s)",
        "begins_with(b, :b)",
        "contains(#n, :t) AND contains(l, :s)",
        "contains(counts, :n) AND NOT contains(tags, :n)",
        "tags = :ss AND counts = :ns",
        "size(#n) < :n AND size(l) < :n AND size(emoji) < :n",
        "size(#n) = size(#n) OR size(m) < :n",
        "t = :true",
        "#dot = :s OR attribute_exists(#dot)",
        "b > :b",
        // Comparisons with an absent attribute, or with a value of another type.
        "absent <> :s AND n <> :s AND absent <> x",
        "NOT absent = :s",
        "NOT absent < :s",
        "NOT #n < :n",
        "NOT absent = x",
        "NOT size(n) < :m",
        "NOT size(absent) < :m",
    ] {
        let condition = parse_condition(expression).unwrap_or_else(|e| panic!("{expression}: {e}"));
        assert!(evaluate::holds(&condition, Some(&kept.item())), "{expression}");
    }
    let absent = parse_condition("attribute_not_exists(pk) AND pk <> :s AND NOT n = :n").unwrap();
    assert!(evaluate::holds(&absent, None));
}

#[test]
fn conditions_with_faults() {
    let operand = |operator, kind| {
        format!(
            "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {kind}"
        )
    };
    let bounds = |requirement, low, high| {
        format!(
            "The BETWEEN operator requires {requirement}; lower bound operand: AttributeValue: {{{low}}}, upper bound operand: AttributeValue: {{{high}}}"
        )
    };
    let misused = "The function is not allowed to be used this way in an expression; function: ";
    for (expression, message) in [
        ("", "The expression can not be empty;"),
        (" ", r#"Syntax error; token: "<EOF>", near: """#),
        ("a = = b", r#"Syntax error; token: "=", near: "= = b""#),
        ("n", r#"Syntax error; token: "<EOF>", near: "n""#),
        ("(n)", r#"Syntax error; token: "<EOF>", near: ")""#),
        ("n AND n = :n", r#"Syntax error; token: "AND", near: "n AND n""#),
        ("n = :n n", r#"Syntax error; token: "n", near: ":n n""#),
        ("NOT NOT n", r#"Syntax error; token: "<EOF>", near: "n""#),
        ("n > between", r#"Syntax error; token: "between", near: "> between""#),
        ("n = :n = :m", r#"Syntax error; token: "=", near: ":n = :m""#),
        ("n IN ()", r#"Syntax error; token: ")", near: "()""#),
        ("l[x] = :n", r#"Syntax error; token: "x", near: "[x]""#),
        ("attribute_exists(_x)", r#"Syntax error; token: "_", near: "(_x""#),
        ("((n = :n))", "The expression has redundant parentheses;"),
        ("((n)) = :n", "The expression has redundant parentheses;"),
        ("SIZE(n) = :n", "Invalid function name; function: SIZE"),
        ("attribute_exists(n) = :n", &format!("{misused}attribute_exists")),
        ("size(n)", &format!("{misused}size")),
        ("contains(n, contains(n, :n))", &format!("{misused}contains")),
        ("status = :n", "Attribute name is a reserved keyword; reserved keyword: status"),
        (
            "n = :x",
            "An expression attribute value used in expression is not defined; attribute value: :x",
        ),
        (
            "#x = :n",
            "An expression attribute name used in the document path is not defined; attribute name: #x",
        ),
        (
            "attribute_exists(a, b)",
            "Incorrect number of operands for operator or function; operator or function: attribute_exists, number of operands: 2",
        ),
        (
            "attribute_exists(:n)",
            "Operator or function requires a document path; operator or function: attribute_exists",
        ),
        (
            "n = n",
            "The first operand must be distinct from the remaining operands for this operator or function; operator: =, first operand: [n]",
        ),
        (
            "contains(m.x[1], m.x[1])",
            "The first operand must be distinct from the remaining operands for this operator or function; operator: contains, first operand: [m, x, [1]]",
        ),
        ("n < :l", &operand("<", "L")),
        ("n BETWEEN :true AND :true", &operand("BETWEEN", "BOOL")),
        ("begins_with(n, :n)", &operand("begins_with", "N")),
        ("size(:n) = :n", &operand("size", "N")),
        ("attribute_type(n, :n)", &operand("attribute_type", "N")),
        ("attribute_type(n, size(n))", &operand("attribute_type", "N")),
        (
            "size(n, l) > :n",
            "Incorrect number of operands for operator or function; operator or function: size, number of operands: 2",
        ),
        (
            "attribute_type(n, :odd)",
            "Invalid attribute type name found; type: STRING, valid types: {B,NULL,SS,BOOL,L,BS,N,NS,S,M}",
        ),
        (
            "n BETWEEN :m AND :n",
            &bounds("upper bound to be greater than or equal to lower bound", "N:7", "N:5"),
        ),
        (
            "n BETWEEN :n AND :s",
            &bounds("same data type for lower and upper bounds", "N:5", "S:text"),
        ),
        // The fault in the first comparison or function is reported, unless a later fault has a higher priority.
        (
            "n = :x AND begins_with(n, :n)",
            "An expression attribute value used in expression is not defined; attribute value: :x",
        ),
        ("begins_with(n, :n) AND n = :x", &operand("begins_with", "N")),
        (
            "n = :x AND status = :n",
            "Attribute name is a reserved keyword; reserved keyword: status",
        ),
    ] {
        let expected = format!("Invalid ConditionExpression: {message}");
        assert_eq!(parse_condition(expression), Err(expected), "{expression}");
    }
}

#[test]
fn long_and_deep_expressions_end() {
    let long = "a".repeat(4097);
    let message = "Invalid ConditionExpression: Expression size has exceeded the maximum allowed size; expression size: 4097";
    assert_eq!(parse_condition(&long), Err(message.to_owned()));
    for expression in
        ["(".repeat(4096), "not ".repeat(1024), "size(".repeat(800), "a(".repeat(2048)]
    {
        assert!(parse_condition(&expression).is_err());
    }
    let many = |count: usize| vec!["n=:n"; count].join(" OR ");
    assert!(parse_condition(&many(150)).is_ok());
    let message = "Invalid ConditionExpression: The expression contains too many operators; operator count: 301";
    assert_eq!(parse_condition(&many(151)), Err(message.to_owned()));
    let list = |count: usize| format!("n IN ({})", vec![":n"; count].join(","));
    assert!(parse_condition(&list(100)).is_ok());
    let message = "Invalid ConditionExpression: The IN operator is provided with too many operands; number of operands: 101";
    assert_eq!(parse_condition(&list(101)), Err(message.to_owned()));
    // The way SDKs nest conditions when they join them.
    let nested = format!("{}n=:n{}", "(".repeat(149), " OR n=:n)".repeat(149));
    let condition = parse_condition(&nested).unwrap();
    assert!(evaluate::holds(&condition, Some(&Kept::new(&sample()).item())));
}

#[test]
fn key_conditions() {
    let parse = |expression: &'static str| parsed(|them| key_condition::parse(expression, them));
    let names = |expression| {
        let tests = parse(expression).unwrap_or_else(|e| panic!("{expression}: {e}"));
        tests.into_iter().map(|(name, _)| name).collect::<Vec<_>>()
    };
    assert_eq!(names("pk = :s AND begins_with(sk, :t)"), ["pk", "sk"]);
    assert_eq!(names("(:n >= sk) AND (pk = :s)"), ["sk", "pk"]);
    assert_eq!(names("sk BETWEEN :n AND :m and pk = :s"), ["sk", "pk"]);
    for (expression, message) in [
        ("pk = :s OR sk = :s", "Invalid operator used in KeyConditionExpression: OR"),
        ("pk <> :s", "Invalid operator used in KeyConditionExpression: <>"),
        (
            "attribute_exists(pk)",
            "Invalid operator used in KeyConditionExpression: attribute_exists",
        ),
        (
            "pk = sk",
            "Invalid condition in KeyConditionExpression: Multiple attribute names used in one condition",
        ),
        (":n = :m", "Invalid condition in KeyConditionExpression: No key attribute specified"),
        (
            ":n between pk and :m",
            "Invalid condition in KeyConditionExpression: BETWEEN operator must have the key attribute as its first operand",
        ),
        ("size(pk) = :n", "KeyConditionExpressions cannot contain nested operations"),
        (
            "pk.a = :n",
            "Invalid KeyConditionExpression: KeyConditionExpressions cannot have conditions on nested attributes",
        ),
        (
            "pk = :n AND sk > :n AND sk < :m",
            "Invalid KeyConditionExpression: KeyConditionExpressions must only contain one condition per key",
        ),
    ] {
        assert_eq!(parse(expression), Err(message.to_owned()), "{expression}");
    }
}

#[test]
fn projections() {
    let kept = Kept::new(&sample());
    let project = |expression: &'static str| {
        let (projection, _) = parsed(|them| projection::parse(expression, them))?;
        Ok(to_json(&evaluate::project(&kept.item(), &projection)))
    };
    for (expression, expected) in [
        ("pk, n", json!({"pk": {"S": "key"}, "n": {"N": "5"}})),
        ("absent", json!({})),
        ("l[2].deep, l[0]", json!({"l": {"L": [{"N": "1"}, {"M": {"deep": {"N": "9"}}}]}})),
        (
            "m.y[0], m.z, #dot",
            json!({"m": {"M": {"y": {"L": [{"S": "z"}]}}}, "a.b": {"S": "dotted"}}),
        ),
        ("m.z, l[7], n.x", json!({})),
    ] {
        assert_eq!(project(expression), Ok(expected), "{expression}");
    }
    for (expression, message) in [
        ("!!!", r#"Syntax error; token: "!", near: "!!""#),
        ("pk, status", "Attribute name is a reserved keyword; reserved keyword: status"),
        (
            "a, b, a",
            "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: [a], path two: [a]",
        ),
        (
            "a.b.c, a.b",
            "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: [a, b, c], path two: [a, b]",
        ),
        (
            "a.b, a[1]",
            "Two document paths conflict with each other; must remove or rewrite one of these paths; path one: [a, b], path two: [a, [1]]",
        ),
    ] {
        assert_eq!(project(expression), Err(format!("Invalid ProjectionExpression: {message}")));
    }
}

#[test]
fn updates() {
    let item = json!({
        "n": {"N": "5"}, "s": {"S": "old"}, "tags": {"SS": ["a", "b"]}, "m": {"M": {"x": {"N": "1"}}},
        "l": {"L": [{"N": "0"}, {"N": "1"}, {"N": "2"}, {"N": "3"}]}
    });
    let kept = Kept::new(&item);
    let list = |numbers: &[u8]| {
        let numbers: Vec<Json> = numbers.iter().map(|n| json!({"N": n.to_string()})).collect();
        json!({"L": numbers})
    };
    for (expression, attribute, expected) in [
        ("SET n = n + :n", "n", json!({"N": "10"})),
        ("set n = :n - :m", "n", json!({"N": "-2"})),
        ("SET n = (n + :n)", "n", json!({"N": "10"})),
        ("SET n = (n) + (:n)", "n", json!({"N": "10"})),
        ("SET x = if_not_exists(n, :m) + :n", "x", json!({"N": "10"})),
        ("SET x = if_not_exists(x, :m)", "x", json!({"N": "7"})),
        // The right-hand sides read the old item.
        ("SET n = :m, x = n", "x", json!({"N": "5"})),
        ("SET l = list_append(l, :l)", "l", list(&[0, 1, 2, 3, 1])),
        ("SET l[1] = :n, l[9] = :m, l[8] = :n", "l", list(&[0, 5, 2, 3, 5, 7])),
        ("REMOVE l[1], l[3]", "l", list(&[0, 2])),
        ("REMOVE l[0] SET l[2] = :n", "l", list(&[1, 5, 3])),
        ("REMOVE l[9], absent, m.absent", "l", list(&[0, 1, 2, 3])),
        // Regression: REMOVE deleted the element that SET had just appended.
        ("SET l[1000] = :n REMOVE l[4]", "l", list(&[0, 1, 2, 3, 5])),
        ("SET l[1000] = :n REMOVE l[4], l[0]", "l", list(&[1, 2, 3, 5])),
        ("SET m.y = :n REMOVE m.x", "m", json!({"M": {"y": {"N": "5"}}})),
        ("ADD n :n", "n", json!({"N": "10"})),
        ("ADD x :n", "x", json!({"N": "5"})),
        ("ADD m.x :n", "m", json!({"M": {"x": {"N": "6"}}})),
        ("ADD tags :ss", "tags", json!({"SS": ["a", "b"]})),
        ("DELETE tags :ss", "tags", Json::Null),
        ("DELETE absent :ss", "tags", json!({"SS": ["a", "b"]})),
    ] {
        let update = parse_update(expression).unwrap_or_else(|e| panic!("{expression}: {e}"));
        let updated =
            apply::apply(&update, &kept.item()).unwrap_or_else(|e| panic!("{expression}: {e}"));
        assert_eq!(to_json(&updated)[attribute], expected, "{expression}");
    }
    let missing = "The provided expression refers to an attribute that does not exist in the item";
    let wrong_type = "An operand in the update expression has an incorrect data type";
    let no_path = "The document path provided in the update expression is invalid for update";
    for (expression, message) in [
        ("SET n = absent + :n", missing),
        ("SET n = s + :n", wrong_type),
        ("SET l = list_append(s, :l)", wrong_type),
        ("ADD s :n", wrong_type),
        ("DELETE n :ss", wrong_type),
        ("SET absent.x = :n", no_path),
        ("SET n.x = :n", no_path),
        ("SET m[0] = :n", no_path),
        ("DELETE n.x :ss", no_path),
    ] {
        let update = parse_update(expression).unwrap_or_else(|e| panic!("{expression}: {e}"));
        let error = apply::apply(&update, &kept.item()).unwrap_err();
        assert_eq!(error.message, message, "{expression}");
    }
}

#[test]
fn many_paths_into_a_large_item_are_found_like_single_ones() {
    let numbers: Vec<Json> = (0..500).map(|n: u32| json!({"N": n.to_string()})).collect();
    let map =
        json!({"M": {"a": {"L": numbers}, "b": {"S": "x"}, "c": {"M": {"d": {"L": numbers}}}}});
    let kept = Kept::new(&json!({"l": {"L": numbers}, "m": map, "n": {"N": "5"}}));
    let texts = [
        "l[499], l[0], l[500], l[7], m.a[3], m.a[2], m.c.d[499], m.c.x, m.b, n, absent, pk, n.x",
        "l, m.a, m.c, m.c.d, m.c.d[0], l[3], m[0], absent.x, m",
    ];
    for text in texts {
        let steps = |path: &str| {
            let path = path.replace('[', ".[").replace(']', "");
            let steps = path.split('.').map(|step| match step.strip_prefix('[') {
                Some(index) => Step::Index(index.parse().unwrap()),
                None => Step::Name(step.to_owned()),
            });
            Path { steps: steps.collect() }
        };
        let paths: Vec<Path> = text.split(", ").map(steps).collect();
        let item = kept.item();
        let all = evaluate::Values::new(Some(&item), || paths.iter().collect());
        for path in &paths {
            let one = evaluate::Values::new(Some(&item), || vec![path]);
            assert_eq!(all.get(path), one.get(path), "{}", path.shown());
        }
    }
}

#[test]
fn updates_with_faults() {
    for (expression, message) in [
        ("INVALID SYNTAX HERE", r#"Syntax error; token: "INVALID", near: "INVALID SYNTAX""#),
        ("SET a", r#"Syntax error; token: "<EOF>", near: "a""#),
        ("SET a = :n + :n + :n", r#"Syntax error; token: "+", near: ":n + :n""#),
        ("SET a = if_not_exists(a, :n + :n)", r#"Syntax error; token: "+", near: ":n + :n""#),
        // A sum cannot be an operand, not even in parentheses.
        ("SET a = :n + (:n + :n)", r#"Syntax error; token: "+", near: ":n + :n""#),
        ("SET a = (:n - :n) + :n", r#"Syntax error; token: "+", near: ") + :n""#),
        ("SET _x = :n", r#"Syntax error; token: "_", near: "SET _x""#),
        (
            "SET a = :n SET b = :n",
            r#"The "SET" section can only be used once in an update expression;"#,
        ),
        ("SET status = :n", "Attribute name is a reserved keyword; reserved keyword: status"),
        ("SET a = f(:n)", "Invalid function name; function: f"),
        (
            "SET a = :n, a = :m",
            "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: [a], path two: [a]",
        ),
        // An overlap is reported before a conflict, and faults in function calls have the lowest priority.
        (
            "SET d[1] = a, d.b = a, c[1].a = a, c = if_not_exists(a)",
            "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: [c, [1], a], path two: [c]",
        ),
        (
            "REMOVE a.c SET a[1] = b",
            "Two document paths conflict with each other; must remove or rewrite one of these paths; path one: [a, c], path two: [a, [1]]",
        ),
        (
            "ADD a :s",
            "Incorrect operand type for operator or function; operator: ADD, operand type: STRING",
        ),
        (
            "DELETE a :n",
            "Incorrect operand type for operator or function; operator: DELETE, operand type: NUMBER",
        ),
        (
            "SET a = b + :s",
            "Incorrect operand type for operator or function; operator or function: +, operand type: S",
        ),
        (
            "SET a = list_append(a, :n)",
            "Incorrect operand type for operator or function; operator or function: list_append, operand type: N",
        ),
        (
            "SET a = if_not_exists(:n, :n)",
            "Operator or function requires a document path; operator or function: if_not_exists",
        ),
        (
            "SET a = list_append(:l)",
            "Incorrect number of operands for operator or function; operator or function: list_append, number of operands: 1",
        ),
    ] {
        let expected = format!("Invalid UpdateExpression: {message}");
        assert_eq!(parse_update(expression), Err(expected), "{expression}");
    }
}

#[test]
fn placeholders_are_checked() {
    let fault = |names: Json, values: Json| {
        let (names, values) = (tape(&names), tape(&values));
        let placeholders = Placeholders::new(Some(names.root()), Some(values.root()));
        placeholders.and_then(|them| them.check_all_used()).unwrap_err().message
    };
    let name = json!({"#a": "a"});
    let value = json!({":a": {"S": "a"}});
    assert_eq!(fault(json!({}), value.clone()), "ExpressionAttributeNames must not be empty");
    assert_eq!(
        fault(json!({"a": "a"}), value.clone()),
        r#"ExpressionAttributeNames contains invalid key: Syntax error; key: "a""#
    );
    assert_eq!(
        fault(name.clone(), json!({":a": {"N": "x"}})),
        "ExpressionAttributeValues contains invalid value: The parameter cannot be converted to a numeric value: x for key :a"
    );
    assert_eq!(
        fault(name, value),
        "Value provided in ExpressionAttributeNames unused in expressions: keys: {#a}"
    );
}

/// Parsers and decoders terminate without panicking on any input.
#[test]
#[ignore = "slow"]
fn random_input_ends_in_a_result() {
    let mut random = crate::tests::random();
    let words = [
        "a",
        "#n",
        ":n",
        ":s",
        ":l",
        "(",
        ")",
        "[",
        "0",
        "]",
        ".",
        ",",
        "=",
        "<>",
        "<",
        "AND",
        "OR",
        "NOT",
        "BETWEEN",
        "IN",
        "SET",
        "ADD",
        "REMOVE",
        "DELETE",
        "+",
        "-",
        "size",
        "contains",
        "if_not_exists",
        "list_append",
        "attribute_exists",
        "_",
        "!",
        "é",
        " ",
    ];
    let kept = Kept::new(&sample());
    for _ in 0..10_000 {
        let count = random.usize(0..12);
        let text: Vec<&str> = (0..count).map(|_| words[random.usize(..words.len())]).collect();
        let text = text.join(if random.bool() { " " } else { "" });
        if let Ok(condition) = parse_condition(&text) {
            evaluate::holds(&condition, Some(&kept.item()));
        }
        if let Ok(update) = parse_update(&text) {
            drop(apply::apply(&update, &kept.item()));
        }
    }
    // Damaged encodings.
    let condition = parse_condition("size(#n) < :n AND (contains(l, :map) OR NOT n IN (:n, :ss))");
    let update =
        parse_update("SET l[1] = if_not_exists(a.b, :map), n = n + :n ADD s :ns REMOVE m.x");
    let mut conditions = Vec::new();
    let mut updates = Vec::new();
    encoding::put_condition(&mut conditions, &condition.unwrap());
    encoding::put_update(&mut updates, &update.unwrap());
    for _ in 0..10_000 {
        for good in [&conditions, &updates] {
            let mut bad = good.clone();
            for _ in 0..random.usize(1..4) {
                let at = random.usize(..bad.len());
                bad[at] = random.u8(..);
            }
            bad.truncate(random.usize(..=bad.len()));
            if let Some(condition) = encoding::read_condition(&mut Reader::new(&bad)) {
                evaluate::holds(&condition, Some(&kept.item()));
            }
            if let Some(update) = encoding::read_update(&mut Reader::new(&bad)) {
                drop(apply::apply(&update, &kept.item()));
            }
        }
    }
}
