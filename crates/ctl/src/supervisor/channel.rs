//! Messages between `quoratectl`, its watchdog and the launcher, over a pair of unix sockets.
//!
//! The socket is passed to a helper process as its standard input, because safe Rust cannot take ownership of any other
//! inherited descriptor. The program's real standard input is sent with the first message.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use rustix::time::{ClockId, clock_gettime};

/// Room for the descriptor of one message.
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(1));

/// The command for a helper process. It runs this executable, even if an upgrade has replaced the file.
pub(super) fn helper(name: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name);
    command
}

/// The time since boot, including suspensions. All processes of a machine read the same clock.
pub(super) fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the time since boot is not negative")
}

/// The times at which the program is stopped unless its lease is renewed. All times are values of [`uptime`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deadlines {
    /// When the program gets SIGTERM.
    pub(super) terminate_at: Duration,
    /// When the program gets SIGKILL.
    pub(super) kill_at: Duration,
    /// If the watchdog has not sent SIGKILL by this time, it is considered to have failed.
    pub(super) overdue_at: Duration,
}

/// How the program is stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StopPolicy {
    /// The signal for the main process; `None` sends SIGTERM to all processes.
    pub(super) signal: Option<i32>,
    /// The time from that signal until SIGKILL, unless the lease ends first.
    pub(super) timeout: Option<Duration>,
}

/// How the program ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It exited with this wait status, without being stopped by the watchdog.
    Exited(i32),
    /// `exec` failed with this error number.
    NotStarted(i32),
    /// Its deadline passed.
    Stopped,
    /// It was told to stop, and was killed after the stop timeout.
    TimedOut,
    /// It exited with 0 by itself, but left processes behind, which were stopped.
    Daemonized,
}

/// What one process tells another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// The program may run until these deadlines. The first `Run` message starts the program.
    Run(Deadlines),
    /// Send this signal to the program.
    Signal(i32),
    /// From now on, stop the program in this way.
    Policy(StopPolicy),
    /// The launcher has arranged to be killed if the watchdog dies.
    Ready,
    /// All processes of the program are gone.
    Ended(Outcome),
}

impl Message {
    fn encode(self) -> [i64; 4] {
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        match self {
            Self::Run(until) => {
                [0, micros(until.terminate_at), micros(until.kill_at), micros(until.overdue_at)]
            }
            Self::Signal(number) => [1, number.into(), 0, 0],
            Self::Ready => [2, 0, 0, 0],
            Self::Ended(Outcome::Exited(status)) => [3, status.into(), 0, 0],
            Self::Ended(Outcome::NotStarted(errno)) => [4, errno.into(), 0, 0],
            Self::Ended(Outcome::Stopped) => [5, 0, 0, 0],
            Self::Ended(Outcome::TimedOut) => [6, 0, 0, 0],
            Self::Ended(Outcome::Daemonized) => [7, 0, 0, 0],
            Self::Policy(stop) => {
                [8, stop.signal.unwrap_or(0).into(), stop.timeout.map_or(-1, micros), 0]
            }
        }
    }

    fn decode([kind, first, second, third]: [i64; 4]) -> Option<Self> {
        let time = |micros: i64| micros.try_into().ok().map(Duration::from_micros);
        let number = i32::try_from(first).ok();
        Some(match kind {
            0 => Self::Run(Deadlines {
                terminate_at: time(first)?,
                kill_at: time(second)?,
                overdue_at: time(third)?,
            }),
            1 => Self::Signal(number?),
            2 => Self::Ready,
            3 => Self::Ended(Outcome::Exited(number?)),
            4 => Self::Ended(Outcome::NotStarted(number?)),
            5 => Self::Ended(Outcome::Stopped),
            6 => Self::Ended(Outcome::TimedOut),
            7 => Self::Ended(Outcome::Daemonized),
            8 => Self::Policy(StopPolicy {
                signal: number.filter(|number| *number != 0),
                timeout: time(second),
            }),
            _ => return None,
        })
    }
}

/// One end of a connection between two processes.
pub(super) struct Channel(OwnedFd);

impl Channel {
    /// Creates a channel. Returns one end as a `Channel`, and the other end as the standard input for a helper process.
    pub(super) fn pair() -> io::Result<(Self, Stdio)> {
        let (ours, theirs) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((Self(ours), theirs.into()))
    }

    /// The channel to the parent of this helper process.
    pub(super) fn to_parent() -> io::Result<Self> {
        io::stdin().as_fd().try_clone_to_owned().map(Self)
    }

    /// Sends a message with a copy of the descriptor `input`. If the peer is not reading and the socket is full, fails
    /// instead of blocking.
    pub(super) fn send(&self, message: Message, input: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if input.is_some() {
            assert!(control.push(SendAncillaryMessage::ScmRights(input.as_slice())));
        }
        let words = message.encode().map(i64::to_ne_bytes);
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        sendmsg(&self.0, &[IoSlice::new(words.as_flattened())], &mut control, flags)?;
        Ok(())
    }

    /// Waits for a message and its descriptor. Fails if the peer has exited.
    pub(super) fn receive(&self) -> io::Result<(Message, Option<OwnedFd>)> {
        self.receive_with(RecvFlags::empty())
    }

    /// The next message. Fails with `WouldBlock` if there is none yet, and with another error if the peer has exited.
    pub(super) fn try_receive(&self) -> io::Result<Message> {
        self.receive_with(RecvFlags::DONTWAIT).map(|(message, _)| message)
    }

    fn receive_with(&self, flags: RecvFlags) -> io::Result<(Message, Option<OwnedFd>)> {
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut words = [[0; 8]; 4];
        let mut buffers = [IoSliceMut::new(words.as_flattened_mut())];
        let flags = flags | RecvFlags::CMSG_CLOEXEC;
        let mut receive = || retry_on_intr(|| recvmsg(&self.0, &mut buffers, &mut control, flags));
        let received = match receive() {
            // The peer exited without reading all messages that were sent to it. The kernel reports this error once,
            // before it delivers any messages that the peer has sent. Read again to get those messages.
            Err(Errno::CONNRESET) => receive(),
            received => received,
        };
        if received?.bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let input = match control.drain().next() {
            Some(RecvAncillaryMessage::ScmRights(mut descriptors)) => descriptors.next(),
            _ => None,
        };
        let message = Message::decode(words.map(i64::from_ne_bytes));
        Ok((message.ok_or(io::ErrorKind::InvalidData)?, input))
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
