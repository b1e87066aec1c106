//! Defers responses that the receiver is not waiting for, so that they can share a packet with later responses.
//!
//! This pays off because, at moderate load, most of the cost of a message between members lies in its system calls and
//! in waking its receiver.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use quorate_tasks::clock;
use tokio::time::{Sleep, sleep};

/// The maximum delay of a response. Far below the timeouts of calls between members.
const DELAY_MAX: Duration = Duration::from_millis(50);

/// The maximum number of deferred responses. Far below the number of requests that may be in flight.
const DEFERRED_MAX: usize = 8;

/// Yields the items of `responses` in order. An item for which `may_defer` is true is held back until an item arrives
/// that cannot be deferred, or until `DELAY_MAX` or `DEFERRED_MAX` is reached.
pub(crate) fn defer<S: Stream>(
    responses: S,
    may_defer: impl FnMut(&S::Item) -> bool,
) -> impl Stream<Item = S::Item> {
    let deferring = Deferring {
        responses: Box::pin(responses.fuse()),
        may_defer,
        ready: VecDeque::new(),
        timer: Box::pin(sleep(DELAY_MAX)),
    };
    stream::unfold(deferring, |mut deferring| async move {
        if deferring.ready.is_empty() {
            deferring.gather().await;
        }
        Some((deferring.ready.pop_front()?, deferring))
    })
}

struct Deferring<S: Stream, F> {
    responses: Pin<Box<stream::Fuse<S>>>,
    may_defer: F,
    ready: VecDeque<S::Item>,
    /// One timer serves all responses. Postponing it is free, whereas a new short timer costs two system calls.
    timer: Pin<Box<Sleep>>,
}

impl<S: Stream, F: FnMut(&S::Item) -> bool> Deferring<S, F> {
    /// Collects the responses that are sent together. If the stream has ended, collects nothing.
    async fn gather(&mut self) {
        let mut next = self.responses.next().await;
        while let Some(response) = next {
            let may_defer = (self.may_defer)(&response);
            self.ready.push_back(response);
            if !may_defer || self.ready.len() == DEFERRED_MAX {
                return;
            }
            if self.ready.len() == 1 {
                self.timer.as_mut().reset((clock::now() + DELAY_MAX).into());
            }
            next = tokio::select! {
                biased;
                next = self.responses.next() => next,
                () = &mut self.timer => None,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use tokio::sync::mpsc;

    use super::*;

    /// A stream in which even numbers may be deferred.
    fn numbers() -> (mpsc::UnboundedSender<usize>, impl Stream<Item = usize>) {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let numbers = stream::poll_fn(move |context| receiver.poll_recv(context));
        (sender, defer(numbers, |number| number % 2 == 0))
    }

    fn ready(mut numbers: Pin<&mut impl Stream<Item = usize>>) -> Vec<usize> {
        std::iter::from_fn(|| numbers.next().now_or_never().flatten()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn deferred_responses_leave_with_the_next_urgent_one() {
        let (sender, numbers) = numbers();
        let mut numbers = pin!(numbers);
        let mut send = |number| {
            sender.send(number).unwrap();
            ready(numbers.as_mut())
        };
        assert_eq!([1, 2, 4, 5].map(&mut send), [vec![1], vec![], vec![], vec![2, 4, 5]]);
        assert!((1..DEFERRED_MAX).all(|_| send(0).is_empty()));
        assert_eq!(send(0), [0; DEFERRED_MAX]);
    }

    #[tokio::test(start_paused = true)]
    async fn deferred_responses_leave_after_a_time_and_at_the_end() {
        let (sender, numbers) = numbers();
        let mut numbers = pin!(numbers);
        let began = clock::now();
        sender.send(2).unwrap();
        assert_eq!(numbers.next().await, Some(2));
        assert_eq!(clock::now() - began, DELAY_MAX);
        sender.send(4).unwrap();
        drop(sender);
        assert_eq!(ready(numbers), [4]);
    }
}
