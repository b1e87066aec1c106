//! Three candidates of `quoratectl elect -- PROGRAM`, and `elect --listen`.

use std::slice;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use super::{Access, Goal, Restore, Service, TTL, ensure};
use crate::lifecycle::process::{Kind, Process};
use crate::lifecycle::store::Store;

const NAME: &str = "/elections/job";

/// The kernel releases the file lock only when the program and its child have exited. The file `token` is a resource
/// with fencing. After SIGUSR1, the program exits with the code that gets its candidate restarted.
const PROGRAM: &str = r#"
    trap 'exit 75' USR1
    exec 9>>running
    flock -n 9 || { echo "another program is running"; flock 9; }
    largest=$(tail -n 1 token 2>/dev/null)
    [ "$QUORATE_FENCING_TOKEN" -gt "${largest:-0}" ] || echo "the token has not grown since $largest"
    echo "$QUORATE_FENCING_TOKEN" >>token
    sleep infinity &
    echo "leading $$ $QUORATE_LOCK_KEY $QUORATE_FENCING_TOKEN"
    wait
"#;

/// The keys of the candidates, beginning with the leader's.
fn queue(store: &Store) -> Result<Vec<String>, String> {
    let kvs = store.list(&format!("{NAME}/"))?;
    let keys = kvs.iter().map(|kv| kv.key_str().unwrap().to_owned());
    Ok(keys.filter(|key| !key.ends_with("/term")).collect())
}

#[derive(Debug)]
struct Term {
    program: Pid,
    key: String,
}

pub(super) struct Election {
    candidates: [Process; 3],
    /// The programs that run, and have not been told to exit.
    terms: Vec<Term>,
    /// Set from a hasty restore until the election has recovered.
    may_overlap: bool,
    /// Set from a restore that lowers the revision until the next term.
    may_token_fall: bool,
}

impl Election {
    pub(super) fn start(routes: &[Access; 2]) -> Election {
        let candidates = std::array::from_fn(|at| {
            let access = &routes[at % 2];
            let ttl = TTL.as_secs();
            let mut command = access.ctl(&format!("elect {NAME} {at} --ttl={ttl} -- sh -c"));
            // A candidate gives up if it cannot join in this time, and the test restarts it during faults.
            command.arg(PROGRAM).env("QUORATECTL_COMMAND_TIMEOUT", "60s");
            access.start(&format!("elect {at}"), Kind::Candidate, command)
        });
        Election { candidates, terms: Vec::new(), may_overlap: false, may_token_fall: false }
    }
}

impl Service for Election {
    fn processes(&mut self) -> &mut [Process] {
        &mut self.candidates
    }

    fn check_line(&mut self, _process: usize, line: &str) -> Result<(), String> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["another", "program", ..] => return ensure(self.may_overlap, "there are two leaders"),
            ["the", "token", ..] => return ensure(self.may_token_fall, line),
            ["leading", pid, key, _] => {
                let program = Pid::from_raw(pid.parse().unwrap()).unwrap();
                self.terms.push(Term { program, key: key.to_owned() });
                self.may_token_fall = false;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_progress(&mut self, goal: &Goal) -> Result<(), String> {
        let queue = queue(&goal.store)?;
        self.terms.retain(|term| test_kill_process(term.program).is_ok());
        let state = format!("programs: {:?}, queue: {queue:?}", self.terms);
        let leads = matches!(&self.terms[..], [term] if queue.first() == Some(&term.key));
        ensure(leads, format!("the election has no leader; {state}"))?;
        let all_run = self.candidates.iter_mut().all(|it| it.exit_status().is_none());
        let all_wait = all_run && queue.len() == self.candidates.len();
        ensure(all_wait, format!("not every candidate is queued once; {state}"))?;
        self.may_overlap = false;
        Ok(())
    }

    fn hand_over(&mut self, _store: &Store) -> Result<(), String> {
        for term in self.terms.drain(..) {
            kill_process(term.program, Signal::USR1).ok();
        }
        Ok(())
    }

    fn expect_restore(&mut self, kind: Restore) {
        self.may_overlap = kind != Restore::ByRunbook;
        self.may_token_fall |= kind == Restore::Unraised;
    }
}

pub(super) struct Observer {
    process: Process,
    leader: Option<String>,
}

impl Observer {
    pub(super) fn start(access: &Access) -> Observer {
        let command = access.ctl(&format!("elect --listen {NAME}"));
        Observer { process: access.start("elect --listen", Kind::Daemon, command), leader: None }
    }
}

impl Service for Observer {
    fn processes(&mut self) -> &mut [Process] {
        slice::from_mut(&mut self.process)
    }

    fn check_line(&mut self, _process: usize, line: &str) -> Result<(), String> {
        if line.starts_with(NAME) {
            self.leader = Some(line.to_owned());
        }
        Ok(())
    }

    fn check_progress(&mut self, goal: &Goal) -> Result<(), String> {
        let leader = queue(&goal.store)?.into_iter().next();
        ensure(self.leader == leader, format!("it reports {:?} instead of {leader:?}", self.leader))
    }
}
