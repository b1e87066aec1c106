//! The chapters of `docs/operations.md` work as written, under the restrictions of the systemd units.
//! `tests/machines/runbook.sh` runs them on Debian machines with systemd.
//!
//! - [`chapters`]: each chapter on new machines
//! - [`sequence`]: the chapters in random order on the same machines
//! - [`mount_points`]: the procedures on machines whose data has a disk of its own
//! - [`steps`]: the procedures and mistakes of that sequence. A new one is a function and a row of `STEPS`
//! - [`operator`]: follows a chapter, and knows which members and keys there should be
//! - [`check`]: what must hold after each chapter and each mistake
//! - [`page`]: the blocks of the runbook, and its comments for tests
//! - [`lab`]: the simulated machines
//!
//! Without `ETCD_SERVER` and `ETCDUTL`, the chapters that need etcd's programs are skipped.

mod chapters;
mod check;
mod lab;
mod mount_points;
mod operator;
mod page;
mod sequence;
mod steps;
