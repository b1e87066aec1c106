//! `/livez` and `/readyz`: named checks for orchestrators and load balancers.
//!
//! Paths, names, query parameters and responses are etcd's (since 3.5.11): `/livez/NAME` runs a single check,
//! `?verbose` lists the results, `?exclude=NAME` skips a check.

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use quorate_grpc::Body;
use quorate_proto::etcdserverpb::AlarmType;
use quorate_raft::Problem;
use quorate_state::CopyError;

use super::{Pages, TEXT, forbid_sniffing, with};

/// A single health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// There is no alarm about corrupt data, and this member has neither found damage nor diverged.
    DataCorruption,
    /// The local state can be read.
    SerializableRead,
    /// A read quorum is reachable.
    LinearizableRead,
    /// The member is a voter whose vote counts, or a read replica.
    NonLearner,
}

const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }

    /// Runs the check. While the member starts, `pages` is the reason why there are none. In that case only the
    /// linearizable read fails, as it does on an etcd member without a leader.
    async fn run(self, pages: Result<&Pages, &str>) -> Result<(), String> {
        let Pages { member, worker, .. } = match pages {
            Ok(pages) => pages,
            Err(reason) if self == Check::LinearizableRead => return Err(reason.to_owned()),
            Err(_) => return Ok(()),
        };
        let absent = |problem: Problem| {
            if member.node().health.status().has(problem) {
                Err(problem.to_string())
            } else {
                Ok(())
            }
        };
        match self {
            Check::DataCorruption => {
                let corrupt = i32::from(AlarmType::Corrupt);
                let is_raised = member.reads.alarms().iter().any(|alarm| alarm.alarm == corrupt);
                if is_raised {
                    Err("alarm activated: CORRUPT".to_owned())
                } else {
                    absent(Problem::Diverged).and(absent(Problem::Damaged))
                }
            }
            Check::SerializableRead => {
                member.reads.revision();
                Ok(())
            }
            Check::LinearizableRead => {
                // Pods exclude `data_corruption`, because an alarm concerns all members. These concern only this one.
                absent(Problem::Diverged)?;
                absent(Problem::Damaged)?;
                absent(Problem::Stalled)?;
                absent(Problem::CutOff)?;
                // The reads of a copy may lag behind its source.
                if member.reads.is_copy() {
                    return Err(CopyError::ReadOnly.to_string());
                }
                member.reads.barrier(worker).await.map_err(|error| error.to_string())
            }
            Check::NonLearner if member.node().leadership().is_restricted_learner() => {
                Err("not supported for learner".to_owned())
            }
            Check::NonLearner => absent(Problem::Joining),
        }
    }
}

/// The checks for `path`; `None` if it is not a probe.
pub(super) fn checks_for(path: &str) -> Option<&'static [Check]> {
    let (checks, rest) = match path.strip_prefix("/livez") {
        Some(rest) => (LIVEZ, rest),
        None => (READYZ, path.strip_prefix("/readyz")?),
    };
    if rest.is_empty() {
        return Some(checks);
    }
    let name = rest.strip_prefix('/')?;
    let at = checks.iter().position(|check| check.name() == name)?;
    checks.get(at..=at)
}

/// Runs `checks`, as modified by the query of `request`.
pub(super) async fn handle(
    pages: Result<&Pages, &str>,
    request: &Request<Incoming>,
    checks: &[Check],
) -> Response<Body> {
    let query = request.uri().query().unwrap_or_default();
    let pairs = || query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let is_verbose = pairs().any(|(name, _)| name == "verbose");
    // As in etcd, a check that is named in the path cannot be excluded, and unknown names are ignored.
    let names_check = request.uri().path().rfind('/') != Some(0);
    let is_excluded =
        |check: Check| !names_check && pairs().any(|pair| pair == ("exclude", check.name()));
    let mut text = String::new();
    let mut has_failed = false;
    for check in checks.iter().copied().filter(|&check| !is_excluded(check)) {
        let name = check.name();
        match check.run(pages).await {
            Ok(()) => text += &format!("[+]{name} ok\n"),
            Err(error) => {
                has_failed = true;
                text += &format!("[-]{name} failed: {error}\n");
            }
        }
    }
    let mut response = if has_failed {
        with(StatusCode::SERVICE_UNAVAILABLE, TEXT, text + "\n")
    } else if is_verbose {
        with(StatusCode::OK, TEXT, text + "ok\n")
    } else {
        with(StatusCode::OK, TEXT, "ok\n")
    };
    forbid_sniffing(&mut response);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_selects_one_check_or_all() {
        let count = |path| checks_for(path).map(<[Check]>::len);
        assert_eq!(count("/livez"), Some(1));
        assert_eq!(count("/readyz"), Some(4));
        assert_eq!(checks_for("/readyz/non_learner"), Some(&[Check::NonLearner][..]));
        for unknown in ["/livez/", "/livez/non_learner", "/readyzz", "/readyz/x", "/health"] {
            assert_eq!(count(unknown), None, "{unknown}");
        }
    }
}
