//! The Redis sample: a game with a leaderboard, sessions that expire, and a stream of events.

use std::io::{self, BufRead, BufReader, Write};

use super::super::http;
use super::super::ports::Ports;
use super::sample::{Sample, USERS, random_user};

/// Has no state: Redis holds it all.
pub(super) struct Game;

impl Sample for Game {
    fn create(&mut self, ports: Ports) -> io::Result<()> {
        let mut commands = vec![
            "SET demo:greeting 'Hello from Quorate'".to_owned(),
            "HSET demo:settings title 'Dice' rounds 10".to_owned(),
        ];
        for user in USERS {
            commands.push(format!("SADD demo:players {user}"));
            commands.push(format!("ZADD demo:scores 0 {user}"));
        }
        execute(ports.redis, &commands)
    }

    fn step(&mut self, ports: Ports, number: u64) -> io::Result<()> {
        let user = random_user();
        let points = fastrand::u8(1..=6);
        let commands = [
            "INCR demo:rolls".to_owned(),
            format!("ZINCRBY demo:scores {points} {user}"),
            format!("SET demo:session:{number} {user} EX 10"),
            format!("LPUSH demo:recent '{user} rolled {points}'"),
            "LTRIM demo:recent 0 9".to_owned(),
            format!("XADD demo:events MAXLEN 100 * player {user} points {points}"),
        ];
        execute(ports.redis, &commands)
    }
}

/// Sends inline commands as one pipeline. Fails if any reply is an error. The replies must not contain arrays.
fn execute(port: u16, commands: &[String]) -> io::Result<()> {
    let mut socket = http::connect(port)?;
    socket.write_all(format!("{}\r\nQUIT\r\n", commands.join("\r\n")).as_bytes())?;
    let mut replies = 0;
    for line in BufReader::new(socket).lines() {
        let line = line?;
        if let Some(error) = line.strip_prefix('-') {
            return Err(io::Error::other(error.to_owned()));
        }
        replies += usize::from(line.starts_with(['+', ':', '$']));
    }
    if replies > commands.len() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
