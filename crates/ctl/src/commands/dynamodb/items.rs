//! Reads the items in a file, which is a sequence of JSON values. Each value begins on a new line, and is an item, an
//! item wrapped in `{"Item": …}`, a list of items, the output of `aws dynamodb scan` or `batch-get-item`, or the input
//! of `batch-write-item`.

use std::collections::VecDeque;
use std::io::BufRead;

use quorate_etcd_files::text::Lines;
use serde_json::Value;

/// The types of attribute values.
const TYPES: [&str; 10] = ["S", "N", "B", "BOOL", "NULL", "SS", "NS", "BS", "L", "M"];
const FORMAT: &str = r#"the format has to be DynamoDB JSON, such as {"id": {"S": "a"}}"#;

/// Reads items one by one. Only one JSON value is in memory at a time.
pub(super) struct ItemReader<R> {
    lines: Lines<R>,
    /// The table into which the items are imported.
    table: String,
    lines_read: usize,
    /// The line on which the current JSON value begins.
    pub(super) line: usize,
    /// The items of the current JSON value that have not been returned yet.
    pending: VecDeque<Value>,
    /// Whether more pages follow the last page of a scan so far; `None` if there was no such page.
    pub(super) has_more_pages: Option<bool>,
    /// Describes the first items that a batch names, but that are not returned.
    pub(super) left_out: Option<String>,
}

impl<R: BufRead> ItemReader<R> {
    pub(super) fn new(input: R, table: &str) -> Self {
        ItemReader {
            lines: Lines::new(input),
            table: table.to_owned(),
            lines_read: 0,
            line: 0,
            pending: VecDeque::new(),
            has_more_pages: None,
            left_out: None,
        }
    }

    /// The next item; `None` after the last one.
    pub(super) fn next_item(&mut self) -> Result<Option<Value>, String> {
        while self.pending.is_empty() {
            let text = self.next_text()?;
            if text.is_empty() {
                return Ok(None);
            }
            let json: Value = serde_json::from_str(&text)
                .map_err(|error| format!("this is not an item: {error}; {FORMAT}"))?;
            if json["Items"].is_array() {
                self.has_more_pages =
                    Some(!(json["NextToken"].is_null() && json["LastEvaluatedKey"].is_null()));
            }
            self.pending = items(json, &self.table, &mut self.left_out)?.into();
        }
        Ok(self.pending.pop_front())
    }

    /// Reads lines until all brackets are closed. Returns an empty text at the end of the input.
    fn next_text(&mut self) -> Result<String, String> {
        let mut text = String::new();
        let mut depth = 0;
        while text.is_empty() || depth > 0 {
            self.lines_read += 1;
            if text.is_empty() {
                self.line = self.lines_read;
            }
            let Some(line) = self.lines.next_line().map_err(|error| error.to_string())? else {
                break;
            };
            if !line.trim().is_empty() {
                depth += opened_brackets(&line);
                text.push_str(&line);
            }
        }
        Ok(text)
    }
}

/// The number of brackets that `line` opens, minus the number that it closes. A JSON string cannot span lines.
fn opened_brackets(line: &str) -> isize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = line.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => {
                bytes.next();
            }
            b'{' | b'[' if !is_in_string => count += 1,
            b'}' | b']' if !is_in_string => count -= 1,
            _ => {}
        }
    }
    count
}

/// The items of `table` in a JSON value. Describes in `left_out` what else a batch names.
fn items(
    mut json: Value,
    table: &str,
    left_out: &mut Option<String>,
) -> Result<Vec<Value>, String> {
    // The value of an attribute is always an object, so an array named `Items` cannot be part of an item.
    if json["Items"].is_array() {
        json = json["Items"].take();
    }
    if let Some(name) = ["RequestItems", "Responses"].into_iter().find(|name| is_batch(&json[name]))
        && !is_item(&json)
    {
        if json["UnprocessedKeys"].as_object().is_some_and(|keys| !keys.is_empty()) {
            left_out.get_or_insert_with(|| "it lacks the items of its UnprocessedKeys".to_owned());
        }
        json = json[name].take();
    }
    if is_batch(&json) {
        let names: Vec<String> =
            json.as_object().into_iter().flat_map(|it| it.keys().cloned()).collect();
        // As with other files, the items of a single table can be imported under any name.
        let name = names.iter().find(|name| *name == table || names.len() == 1);
        let name = name
            .ok_or_else(|| format!("this batch is for the tables {names:?}, not for {table:?}"))?;
        if let Some(other) = names.iter().find(|other| *other != name) {
            left_out.get_or_insert_with(|| format!("it also has items of the table {other:?}"));
        }
        json = json[name].take();
    }
    match json {
        Value::Array(list) => list.into_iter().map(item).collect(),
        single => Ok(vec![item(single)?]),
    }
}

/// Whether `json` has a list for each of one or more tables.
fn is_batch(json: &Value) -> bool {
    json.as_object()
        .is_some_and(|tables| !tables.is_empty() && tables.values().all(Value::is_array))
}

/// The item in `json`, with or without `{"Item": …}` and `{"PutRequest": …}` around it.
fn item(mut json: Value) -> Result<Value, String> {
    if json["DeleteRequest"]["Key"].is_object() {
        return Err(
            "a DeleteRequest cannot be imported; use `aws dynamodb batch-write-item`".to_owned()
        );
    }
    if json["PutRequest"]["Item"].is_object() {
        json = json["PutRequest"].take();
    }
    if json["NewImage"].is_object() && json["Keys"].is_object() {
        return Err("incremental exports cannot be imported, only full ones".to_owned());
    }
    // A bare item whose only attribute is named `Item` looks like `{"Item": {"S": "a"}}`, because that attribute must
    // be its key. Such an item is not unwrapped, since the inner object is not an item.
    if json.as_object().is_some_and(|object| object.len() == 1) && is_item(&json["Item"]) {
        return Ok(json["Item"].take());
    }
    if is_item(&json) { Ok(json) } else { Err(format!("this is not an item; {FORMAT}")) }
}

/// Whether `json` is an object in which each value has a type.
fn is_item(json: &Value) -> bool {
    let has_type = |value: &Value| TYPES.iter().any(|name| value.get(*name).is_some());
    json.as_object().is_some_and(|attributes| attributes.values().all(has_type))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Result<Vec<Value>, String> {
        let mut reader = ItemReader::new(text.as_bytes(), "orders");
        std::iter::from_fn(|| reader.next_item().transpose()).collect()
    }

    #[test]
    fn items_are_read_from_exports_and_scans() {
        let item = json!({"id": {"S": "a\"{\\"}, "Item": {"M": {}}, "Items": {"L": []}});
        let wrapped = json!({ "Item": item });
        let scan = json!({"Items": [item, item], "Count": 2, "ConsumedCapacity": null});
        let list = json!([item]);
        assert_eq!(read(&format!("{item}\n\n{wrapped}\n{scan:#}\n{list:#}")), Ok(vec![item; 5]));
        let key_only = json!({"Item": {"S": "a"}});
        assert_eq!(read(&key_only.to_string()), Ok(vec![key_only]));
        assert_eq!(read(r#"{"Items": [], "Count": 0}"#), Ok(Vec::new()));
    }

    #[test]
    fn items_are_read_from_batches() {
        let item = json!({"id": {"S": "a"}, "Responses": {"L": []}});
        let puts = json!([{"PutRequest": {"Item": item}}]);
        for batch in [
            json!({"renamed": puts}),
            json!({"customers": [1], "orders": puts}),
            json!({"RequestItems": {"orders": puts}, "ReturnConsumedCapacity": "NONE"}),
            json!({"Responses": {"orders": [item]}, "UnprocessedKeys": {}}),
            item.clone(),
        ] {
            assert_eq!(read(&format!("{batch:#}")), Ok(vec![item.clone()]), "{batch}");
        }
        assert!(read(r#"{"a": [], "b": []}"#).unwrap_err().contains("not for"));
        assert!(
            read(r#"{"a": [{"DeleteRequest": {"Key": {}}}]}"#)
                .unwrap_err()
                .contains("DeleteRequest")
        );
    }

    #[test]
    fn other_formats_are_refused_with_the_expected_format() {
        for bad in ["{", "1", "id,name\n1,a", r#"{"id": "a"}"#] {
            assert!(read(bad).unwrap_err().contains("DynamoDB JSON"), "{bad}");
        }
        assert!(read(r#"{"Keys": {}, "NewImage": {}}"#).unwrap_err().contains("incremental"));
    }

    #[test]
    fn a_scan_that_has_more_pages_is_noticed() {
        let mut reader =
            ItemReader::new(&b"\n{\"Items\": [],\n\"NextToken\": \"a\"}"[..], "orders");
        assert_eq!(reader.next_item(), Ok(None));
        assert_eq!(reader.has_more_pages, Some(true));
    }
}
