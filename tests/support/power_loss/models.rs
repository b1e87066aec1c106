//! A write load through the ZooKeeper and DynamoDB APIs. A member stores the records of these APIs in separate files.
//!
//! Both clients overwrite a few large values in turn, so that these files are constantly created, merged and deleted.

use std::cell::Cell;

use futures_util::future::join;
use quorate_zookeeper::{Code, Response};
use serde_json::json;

use crate::dynamodb::{self, DynamoDb};
use crate::server::Server;
use crate::zookeeper::{self, ZooKeeper, create, get_data, new_session, set_data};

/// The flags that a member needs for this load.
pub const FLAGS: [&str; 2] = [
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
];

const KEYS: usize = 8;
const VALUE_BYTES: usize = 30_000;

/// The ports of a member since its last start.
pub struct Addresses {
    zookeeper: String,
    dynamodb: String,
}

impl Addresses {
    /// The addresses of `member`, which must be ready.
    pub async fn of(member: &Server) -> Addresses {
        let zookeeper = zookeeper::address(member).await;
        Addresses { zookeeper, dynamodb: dynamodb::address(member).await }
    }
}

/// The numbered writes of one client. Write `n` goes to key `n % KEYS`.
#[derive(Default)]
struct Writes {
    tried: Cell<usize>,
    /// For each key, the last write that was acknowledged, or 0.
    acknowledged: [Cell<usize>; KEYS],
}

impl Writes {
    fn next(&self) -> usize {
        self.tried.set(self.tried.get() + 1);
        self.tried.get()
    }

    /// The keys that have an acknowledged write.
    fn keys(&self) -> impl Iterator<Item = usize> {
        (0..KEYS).filter(|key| self.acknowledged[*key].get() > 0)
    }

    fn check(&self, key: usize, found: &str) {
        let number: usize = found.split(' ').next().unwrap().parse().unwrap();
        let possible = self.acknowledged[key].get()..=self.tried.get();
        assert!(possible.contains(&number), "key {key} has write {number}, not {possible:?}");
        assert!(number % KEYS == key && found == value(number), "write {number} is damaged");
    }
}

fn value(number: usize) -> String {
    format!("{number} ").repeat(VALUE_BYTES / 4)
}

/// The writes of both clients.
#[derive(Default)]
pub struct ModelChurn {
    znodes: Writes,
    items: Writes,
}

impl ModelChurn {
    /// Writes through one member. Each client stops at its first failure, at the latest when the member is killed.
    pub async fn run(&self, at: &Addresses) {
        join(self.write_znodes(&at.zookeeper), self.write_items(&at.dynamodb)).await;
    }

    async fn write_znodes(&self, address: &str) -> Option<()> {
        let mut client = ZooKeeper::connect(address, &new_session(10_000)).await.ok()?;
        for key in 0..KEYS {
            let created = client.try_call(create(&format!("/{key}"), 0)).await.ok()?;
            matches!(created, Ok(_) | Err(Code::NodeExists)).then_some(())?;
        }
        loop {
            let number = self.znodes.next();
            let (path, value) = (format!("/{}", number % KEYS), value(number));
            client.try_call(set_data(&path, value.as_bytes())).await.ok()?.ok()?;
            self.znodes.acknowledged[number % KEYS].set(number);
        }
    }

    async fn write_items(&self, address: &str) -> Option<()> {
        let mut client = DynamoDb::at(address);
        // Ignore the response: the request is refused if the table exists.
        client
            .send("CreateTable", dynamodb::table("items").to_string().as_bytes(), "")
            .await
            .ok()?;
        loop {
            let number = self.items.next();
            let item =
                json!({"id": {"S": (number % KEYS).to_string()}, "text": {"S": value(number)}});
            let request = json!({"TableName": "items", "Item": item}).to_string();
            client.send("PutItem", request.as_bytes(), "").await.ok()?.result().ok()?;
            self.items.acknowledged[number % KEYS].set(number);
        }
    }

    /// Panics unless the member has, for each key, the last acknowledged write or a later write. The member's state
    /// must be up to date.
    pub async fn check(&self, at: &Addresses) {
        if self.znodes.keys().next().is_some() {
            let mut client = ZooKeeper::open(&at.zookeeper).await;
            for key in self.znodes.keys() {
                let read = client.call(get_data(&format!("/{key}"), false)).await;
                let Ok(Response::Data { data: Some(data), .. }) = read else { panic!("{read:?}") };
                self.znodes.check(key, std::str::from_utf8(&data).unwrap());
            }
        }
        for key in self.items.keys() {
            let request = json!({"TableName": "items", "Key": {"id": {"S": key.to_string()}}});
            let read =
                dynamodb::call_any(|_| at.dynamodb.clone(), "GetItem", &request).await.unwrap();
            self.items.check(key, read["Item"]["text"]["S"].as_str().expect("the item is lost"));
        }
    }

    /// The numbers of writes that were sent through ZooKeeper and DynamoDB.
    pub fn tried(&self) -> [usize; 2] {
        [self.znodes.tried.get(), self.items.tried.get()]
    }
}
