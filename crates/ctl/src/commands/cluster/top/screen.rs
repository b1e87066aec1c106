//! The state of all members as text: on a screen, as lines for a pipe, or as JSON.

use std::io::{self, Write};

use quorate_base::notices::Reported;
use quorate_proto::etcdserverpb::Member;
use rustix::termios::tcgetwinsize;
use serde_json::{Value, json};

use super::apis;
use super::reading::{Answer, Reading};
use super::writers::{self, Writer};
use crate::go;
use crate::print::aligned;
use crate::terminal::paint::{self, Paint};

/// Together, these columns fit on a terminal that is 80 characters wide. `USED` is the percentage of the
/// memory limit.
const LOAD_COLUMNS: [&str; 10] = [
    "NAME", "ROLE", "RELEASE", "CALLS/S", "LATENCY", "BEHIND", "SIZE", "WATCHERS", "MEMORY", "USED",
];

const PLACE_COLUMNS: [&str; 4] = ["NAME", "ENDPOINT", "PEER URLS", "DATA DIRECTORY"];

/// The columns in a pipe. Scripts rely on them, so they do not change.
const PIPE_COLUMNS: [&str; 10] = [
    "NAME", "ENDPOINT", "ROLE", "VERSION", "CALLS/S", "LATENCY", "BEHIND", "SIZE", "WATCHERS",
    "MEMORY",
];

/// Switches to the alternate screen and hides the cursor.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l";
/// Returns to the main screen.
const LEAVE: &[u8] = b"\x1b[?25h\x1b[?1049l";

/// The rows of a screen that have neither a notice nor a member: the heads, the empty lines, and the foot.
const FRAME_ROWS: usize = 7;

/// The size of a screen in characters.
#[derive(Clone, Copy)]
struct Size {
    columns: usize,
    rows: usize,
}

/// The state of all members at one moment.
#[derive(Default)]
pub(super) struct ClusterState {
    cluster: u64,
    revision: i64,
    revisions_per_second: Option<f64>,
    pub(super) notices: Vec<Reported>,
    /// What no member can know, and the errors of members without notices.
    pub(super) problems: Vec<String>,
    pub(super) rows: Vec<Row>,
    pub(super) writers: Vec<Writer>,
}

/// One member.
pub(super) struct Row {
    id: u64,
    pub(super) name: String,
    endpoint: String,
    peer_urls: String,
    role: &'static str,
    is_taken_out: bool,
    is_waiting: bool,
    /// The version of etcd whose API the member implements.
    version: String,
    /// Quorate's release; empty for an etcd member.
    release: String,
    data_dir: String,
    /// The APIs that the member serves; `None` if they are unknown.
    apis: Option<Vec<&'static str>>,
    calls_per_second: Option<f64>,
    latency_ms: Option<f64>,
    entries_behind: Option<u64>,
    db_bytes: Option<i64>,
    db_bytes_in_use: Option<i64>,
    watchers: Option<u64>,
    memory_bytes: Option<u64>,
    memory_limit_bytes: Option<u64>,
    feature_level: Option<u64>,
    /// Why the member does not respond; otherwise empty.
    error: String,
}

impl Row {
    /// Creates the row of one member. `newest` is the highest log index among all members.
    pub(super) fn new(
        member: &Member,
        endpoint: &str,
        reading: &Reading,
        last: Option<&Reading>,
        newest: u64,
    ) -> Row {
        let answer = reading.answer.as_ref();
        let status = answer.ok().map(|answer| &answer.status);
        let metrics = answer.ok().map(|answer| &answer.metrics);
        let latency = answer.ok().and_then(|answer| answer.latency);
        // Fall back to the name in `/metrics`: without a login there is no list of members.
        let name = Some(member.name.clone()).filter(|name| !name.is_empty());
        let name = name.or_else(|| metrics?.name.clone());
        let name = name.or_else(|| Some(reading.notices.as_ref()?.name.clone()));
        let name = name.unwrap_or_else(|| endpoint.trim_start_matches("http://").to_owned());
        let rate = last.and_then(|last| reading.rate_since(last, |it: &Answer| it.metrics.calls));
        Row {
            id: member.id,
            name: paint::readable(name.as_bytes()),
            endpoint: endpoint.to_owned(),
            peer_urls: member.peer_ur_ls.join(","),
            role: match status {
                None => "down",
                Some(status) if status.leader == member.id => "leader",
                Some(_) if metrics.is_some_and(|metrics| metrics.is_replica) => "replica",
                Some(status) if status.is_learner => "learner",
                Some(_) => "follower",
            },
            is_taken_out: reading.has("diverged"),
            is_waiting: status.is_none() && reading.has("waiting"),
            version: status.map(|status| status.version.clone()).unwrap_or_default(),
            release: metrics.and_then(|metrics| metrics.release.clone()).unwrap_or_default(),
            data_dir: metrics.and_then(|metrics| metrics.data_dir.clone()).unwrap_or_default(),
            apis: metrics.and_then(|metrics| metrics.apis.clone()),
            calls_per_second: rate,
            latency_ms: latency.map(|latency| latency.as_secs_f64() * 1000.0),
            entries_behind: status.map(|status| newest.saturating_sub(status.raft_applied_index)),
            db_bytes: status.map(|status| status.db_size),
            db_bytes_in_use: status.map(|status| status.db_size_in_use),
            watchers: metrics.and_then(|metrics| metrics.watchers),
            memory_bytes: metrics.and_then(|metrics| metrics.memory_bytes),
            memory_limit_bytes: metrics.and_then(|metrics| metrics.memory_limit_bytes),
            feature_level: metrics.and_then(|metrics| metrics.feature_level),
            error: answer.err().cloned().unwrap_or_default(),
        }
    }

    fn is_silent(&self) -> bool {
        !self.error.is_empty() && !self.is_waiting
    }

    /// Whether all that is known is that this machine gets no response. A refused connection shows more: the member's
    /// machine has responded, and nothing listens there.
    fn is_unreachable(&self) -> bool {
        self.is_silent() && !self.error.to_lowercase().contains("connection refused")
    }

    /// The role in tables. JSON has only `role`, because scripts rely on its values.
    fn shown_role(&self) -> String {
        match self {
            _ if self.is_unreachable() => "unreachable",
            Row { is_waiting: true, .. } => "waiting",
            Row { is_taken_out: true, .. } => "diverged",
            _ => self.role,
        }
        .to_owned()
    }

    fn load_cells(&self) -> Vec<String> {
        let release = match (&self.release[..], &self.version[..]) {
            ("", "") => "-".to_owned(),
            ("", etcd) => format!("etcd {etcd}"),
            (release, _) => release.to_owned(),
        };
        let words = [self.name.clone(), self.shown_role(), release];
        let memory = self.memory_bytes.zip(self.memory_limit_bytes);
        let percent =
            memory.and_then(|(bytes, limit)| bytes.saturating_mul(100).checked_div(limit));
        let used = percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent}%"));
        words.into_iter().chain(self.figures()).chain([used]).collect()
    }

    fn pipe_cells(&self) -> Vec<String> {
        let endpoint = self.endpoint.trim_start_matches("http://").to_owned();
        let words = [self.name.clone(), endpoint, self.shown_role(), self.version.clone()];
        words.into_iter().chain(self.figures()).collect()
    }

    fn figures(&self) -> impl Iterator<Item = String> {
        let cells = [
            self.calls_per_second.map(|rate| format!("{rate:.0}")),
            self.latency_ms.map(|latency| format!("{latency:.1}ms")),
            self.entries_behind.map(|entries| entries.to_string()),
            self.db_bytes.map(|bytes| go::format_bytes(bytes.unsigned_abs())),
            self.watchers.map(|watchers| watchers.to_string()),
            self.memory_bytes.map(go::format_bytes),
        ];
        cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    }

    fn place_cells(&self) -> Vec<String> {
        let data_dir = if self.data_dir.is_empty() { "-" } else { &self.data_dir };
        vec![self.name.clone(), self.endpoint.clone(), self.peer_urls.clone(), data_dir.to_owned()]
    }

    fn to_json(&self) -> Value {
        json!({
            "id": format!("{:x}", self.id),
            "name": self.name,
            "endpoint": self.endpoint,
            "peer_urls": self.peer_urls,
            "role": self.role,
            "version": self.version,
            "release": self.release,
            "data_dir": self.data_dir,
            "apis": self.apis,
            "calls_per_second": self.calls_per_second.map(rounded),
            "latency_ms": self.latency_ms.map(rounded),
            "entries_behind": self.entries_behind,
            "db_bytes": self.db_bytes,
            "db_bytes_in_use": self.db_bytes_in_use,
            "watchers": self.watchers,
            "memory_bytes": self.memory_bytes,
            "memory_limit_bytes": self.memory_limit_bytes,
            "feature_level": self.feature_level,
            "error": self.error,
        })
    }
}

/// Rounds to three decimals.
fn rounded(number: f64) -> f64 {
    (number * 1000.0).round() / 1000.0
}

impl ClusterState {
    /// Adds what the member `name` reports. The highest revision that any member reports is shown as the
    /// cluster's revision. That of a member that is taken out does not count.
    pub(super) fn take(
        &mut self,
        name: &str,
        reading: &Reading,
        revisions_per_second: Option<f64>,
    ) {
        let Ok(answer) = &reading.answer else { return };
        let is_newest = !reading.has("diverged") && answer.revision() >= self.revision;
        if is_newest || self.cluster == 0 {
            self.cluster = answer.status.header.map_or(0, |header| header.cluster_id);
        }
        if is_newest {
            self.revision = answer.revision();
            self.revisions_per_second = revisions_per_second;
        }
        if reading.notices.is_none() {
            self.problems.extend(answer.status.errors.iter().map(|it| format!("{name}: {it}")));
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let notices = self.notices.iter().map(Reported::to_string);
        json!({
            "cluster_id": format!("{:x}", self.cluster),
            "revision": self.revision,
            "revisions_per_second": self.revisions_per_second.map(rounded),
            "problems": Vec::from_iter(self.problems.iter().cloned().chain(notices)),
            "notices": self.notices,
            "members": self.rows.iter().map(Row::to_json).collect::<Vec<_>>(),
            "writers": self.writers.iter().map(Writer::to_json).collect::<Vec<_>>(),
        })
    }

    /// All lines as plain text, each with the colour in which it is to be printed. A pipe has no `screen`.
    fn lines(&self, screen: Option<Size>) -> Vec<(Option<Paint>, String)> {
        let is_screen = screen.is_some();
        let answering = self.rows.iter().filter(|row| !row.is_silent()).count();
        let rate = self.revisions_per_second.map(|rate| format!(" (+{rate:.0}/s)"));
        let head = format!(
            "cluster {:x}  revision {}{}  {answering} of {} members answer",
            self.cluster,
            self.revision,
            rate.unwrap_or_default(),
            self.rows.len()
        );
        let mut lines = vec![(None, head)];
        if is_screen && let Some(level) = self.rows.iter().filter_map(|row| row.feature_level).max()
        {
            lines.push((None, format!("feature level {level}")));
        }
        lines.extend(self.problem_lines(screen));
        let table = if is_screen {
            let cells: Vec<_> = self.rows.iter().map(Row::load_cells).collect();
            aligned(&LOAD_COLUMNS, &cells, &[0, 1, 2])
        } else {
            let cells: Vec<_> = self.rows.iter().map(Row::pipe_cells).collect();
            aligned(&PIPE_COLUMNS, &cells, &[0, 1, 2, 3])
        };
        self.add_table(table, &mut lines);
        for row in self.rows.iter().filter(|row| row.is_silent()) {
            let text = format!("{} does not answer: {}", row.endpoint, row.error);
            lines.push((Some(Paint::Bad), text));
        }
        lines.extend(self.explain_unreachable().into_iter().map(|line| (None, line)));
        let members =
            self.rows.iter().filter_map(|row| Some((&row.name[..], row.apis.as_deref()?)));
        add_plain_table(apis::table(&members.collect::<Vec<_>>()), &mut lines);
        if is_screen {
            let places: Vec<_> = self.rows.iter().map(Row::place_cells).collect();
            self.add_table(aligned(&PLACE_COLUMNS, &places, &[0, 1, 2, 3]), &mut lines);
        }
        if is_screen && !self.writers.is_empty() {
            add_plain_table(writers::table(&self.writers), &mut lines);
        }
        lines
    }

    /// The problems and notices. On a screen, they are wrapped, and leave room for the first table.
    fn problem_lines(&self, screen: Option<Size>) -> Vec<(Option<Paint>, String)> {
        let problems = self.problems.iter().map(|it| (Paint::Bad, format!("problem: {it}")));
        let notices = self.notices.iter().map(|it| match it.notice.is_critical {
            true => (Paint::Bad, format!("problem: {it}")),
            false => (Paint::Strong, format!("warning: {it}")),
        });
        let mut lines = Vec::new();
        for (paint, text) in problems.chain(notices) {
            let wrapped = wrap(&text, screen.map_or(usize::MAX, |size| size.columns));
            lines.extend(wrapped.into_iter().map(|line| (Some(paint), line)));
        }
        let room = |size: Size| size.rows.saturating_sub(FRAME_ROWS + self.rows.len()).max(2);
        if let Some(room) = screen.map(room).filter(|room| lines.len() > *room) {
            lines.truncate(room - 1);
            lines
                .push((Some(Paint::Faint), "`quoratectl top | cat` prints all notices".to_owned()));
        }
        lines
    }

    /// Lines that keep the reader from taking unreachable members for stopped ones. Advertised URLs often work only
    /// inside the members' network.
    fn explain_unreachable(&self) -> Vec<String> {
        let rows = self.rows.iter().filter(|row| row.is_unreachable());
        let names: Vec<_> = rows.map(|row| row.name.as_str()).collect();
        if names.is_empty() {
            return Vec::new();
        }
        vec![
            format!("This machine cannot reach {}, which may still be running.", names.join(", ")),
            "If a member has another address from here, add that to --endpoints.".to_owned(),
        ]
    }

    /// Adds an empty line, the headings and a line for each member.
    fn add_table(&self, table: Vec<String>, lines: &mut Vec<(Option<Paint>, String)>) {
        lines.push((None, String::new()));
        let is_bad = |row: &Row| !row.error.is_empty() || row.is_taken_out;
        let paints = self.rows.iter().map(|row| is_bad(row).then_some(Paint::Bad));
        lines.extend([Some(Paint::Faint)].into_iter().chain(paints).zip(table));
    }
}

/// Breaks `text` at spaces into lines of `columns` characters, and indents all but the first.
fn wrap(text: &str, columns: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < columns => {
                line.extend([" ", word]);
            }
            Some(_) => lines.push(format!("  {word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Adds an empty line and `table`, whose first line has the headings. Adds nothing if the table is empty.
fn add_plain_table(table: Vec<String>, lines: &mut Vec<(Option<Paint>, String)>) {
    if !table.is_empty() {
        lines.push((None, String::new()));
        let paints = [Some(Paint::Faint)].into_iter().chain(std::iter::repeat(None));
        lines.extend(paints.zip(table));
    }
}

/// Where the state is drawn. On a terminal, each state replaces the previous one.
pub(super) struct Canvas<'a> {
    is_screen: bool,
    out: &'a mut dyn Write,
}

impl<'a> Canvas<'a> {
    pub(super) fn new(is_screen: bool, out: &'a mut dyn Write) -> io::Result<Canvas<'a>> {
        if is_screen {
            out.write_all(ENTER)?;
        }
        Ok(Canvas { is_screen, out })
    }

    pub(super) fn line(&mut self, text: &str) -> io::Result<()> {
        writeln!(self.out, "{text}")?;
        self.out.flush()
    }

    pub(super) fn draw(&mut self, state: &ClusterState) -> io::Result<()> {
        if !self.is_screen {
            state.lines(None).iter().try_for_each(|(_, line)| writeln!(self.out, "{line}"))?;
            return self.out.flush();
        }
        let size = tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col, size.ws_row));
        self.out.write_all(b"\x1b[H")?;
        let is_painted = paint::is_wanted();
        let mut lines = state.lines(Some(Size { columns: columns.into(), rows: rows.into() }));
        // The last row stays empty, or the screen would scroll.
        lines.truncate(usize::from(rows.saturating_sub(3)));
        lines.extend([(None, String::new()), (Some(Paint::Faint), "q quits".to_owned())]);
        for (paint, line) in &lines {
            let line: String = line.chars().take(usize::from(columns)).collect();
            let line = paint.map_or_else(|| line.clone(), |paint| paint.on(&line, is_painted));
            self.out.write_all(line.as_bytes())?;
            self.out.write_all(b"\x1b[K\r\n")?;
        }
        self.out.write_all(b"\x1b[J")?;
        self.out.flush()
    }
}

impl Drop for Canvas<'_> {
    fn drop(&mut self) {
        // Without a terminal there is nothing to restore.
        if self.is_screen && self.out.write_all(LEAVE).is_ok() {
            drop(self.out.flush());
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::notices::Notice;

    use super::*;

    #[test]
    fn notice_is_whole_in_every_output() {
        let notice = Notice {
            text: "the disk is slow".to_owned(),
            remedy: "Look for competing programs".to_owned(),
            ..Notice::default()
        };
        let notices = vec![Reported { members: vec!["m1".to_owned()], notice }];
        let state = ClusterState { notices, ..ClusterState::default() };
        let line = "m1: the disk is slow. Look for competing programs";
        assert_eq!(state.to_json()["problems"], json!([line]));
        assert_eq!(state.lines(None)[1].1, format!("warning: {line}"));
        let on_screen = |columns, rows| {
            let lines = state.problem_lines(Some(Size { columns, rows }));
            Vec::from_iter(lines.into_iter().map(|(_, line)| line))
        };
        assert_eq!(
            on_screen(30, 24),
            ["warning: m1: the disk is slow.", "  Look for competing programs"]
        );
        assert_eq!(on_screen(12, 9), ["warning: m1:", "`quoratectl top | cat` prints all notices"]);
    }
}
