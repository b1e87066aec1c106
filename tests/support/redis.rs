//! A small Redis client for tests.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::server::Server;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A client of one member.
pub struct Redis(BufReader<TcpStream>);

impl Redis {
    /// Connects to the Redis port of a member.
    pub async fn to(member: &Server) -> Redis {
        Redis::at(&address(member).await).await.expect("a member that serves takes connections")
    }

    /// Connects to the Redis server at `address`.
    pub async fn at(address: &str) -> std::io::Result<Redis> {
        Ok(Redis(BufReader::new(TcpStream::connect(address).await?)))
    }

    /// The response to a command, with its lines joined; an error if the connection has ended.
    pub async fn try_call(&mut self, command: &str) -> std::io::Result<String> {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes()).await?;
        self.read().await
    }

    /// The response to a command of arbitrary bytes.
    pub async fn call_bytes(&mut self, words: &[&[u8]]) -> std::io::Result<String> {
        let mut command = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            command.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            command.extend_from_slice(word);
            command.extend_from_slice(b"\r\n");
        }
        self.0.get_mut().write_all(&command).await?;
        self.read().await
    }

    /// The bulk string with which a command is answered.
    pub async fn call_for_bytes(&mut self, command: &str) -> Vec<u8> {
        self.send(&format!("{command}\r\n")).await;
        let mut line = String::new();
        self.0.read_line(&mut line).await.expect("the connection lives");
        let len: usize = line[1..].trim_end().parse().unwrap_or_else(|_| panic!("{line}"));
        let mut bytes = vec![0; len + 2];
        self.0.read_exact(&mut bytes).await.expect("the connection lives");
        bytes.truncate(len);
        bytes
    }

    /// Sends commands whose responses are read later.
    pub async fn send(&mut self, lines: &str) {
        self.0.get_mut().write_all(lines.as_bytes()).await.expect("the connection lives");
    }

    /// The next response.
    pub async fn read(&mut self) -> std::io::Result<String> {
        let mut left = 1;
        let mut all = Vec::new();
        while left > 0 {
            left -= 1;
            let mut line = String::new();
            if self.0.read_line(&mut line).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
            let line = line.trim_end().to_owned();
            let count = line[1..].parse::<i64>().unwrap_or(0);
            match line.as_bytes()[0] {
                b'*' | b'>' | b'~' => left += count.max(0),
                b'%' => left += 2 * count,
                b'$' if count >= 0 => {
                    let mut bytes = vec![0; count as usize + 2];
                    self.0.read_exact(&mut bytes).await?;
                    all.push(String::from_utf8(bytes).unwrap().trim_end().to_owned());
                }
                _ => all.push(line),
            }
        }
        Ok(all.join(" "))
    }

    /// The next response or push message; panics without one.
    pub async fn next(&mut self) -> String {
        let answer = tokio::time::timeout(TIMEOUT, self.read());
        answer.await.expect("a message comes in time").expect("the connection lives")
    }

    /// The response to a command; panics without one.
    pub async fn call(&mut self, command: &str) -> String {
        let answer = tokio::time::timeout(TIMEOUT, self.try_call(command));
        answer.await.expect("an answer comes in time").expect("the connection lives")
    }
}

/// The address of a member's Redis port since its last start.
pub async fn address(member: &Server) -> String {
    logged_address(member, "serving Redis's clients").await
}

/// The address of a member's Sentinel port since its last start.
pub async fn sentinel_address(member: &Server) -> String {
    logged_address(member, "serving Sentinel clients").await
}

async fn logged_address(member: &Server, message: &str) -> String {
    let line = member.until_line(message, TIMEOUT).await;
    let (_, rest) = line.split_once("\"address\":\"").expect("the line has the address");
    rest.split('"').next().unwrap().to_owned()
}
