//! Values that are built from files, and rebuilt when the files change.
//!
//! **Invariant:** [`Reloadable::get`] returns the latest valid value and never waits for a file. If the changed files
//! are invalid, the old value stays in use.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::files::{Files, TlsError};
use crate::metrics::Metrics;

/// Makes the value from its files.
type Make<T> = dyn Fn(&mut Files) -> Result<T, TlsError> + Send + Sync;

/// A value that is made from files.
pub struct Reloadable<T> {
    make: Box<Make<T>>,
    current: RwLock<Arc<T>>,
    files: Mutex<Files>,
    metrics: Arc<Metrics>,
}

impl<T> Reloadable<T> {
    /// Reads the files for the first time.
    pub(super) fn new(
        metrics: &Arc<Metrics>,
        make: impl Fn(&mut Files) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Reloadable<T>, TlsError> {
        let mut files = Files::default();
        let current = make(&mut files)?;
        let reloadable = Reloadable {
            make: Box::new(make),
            current: RwLock::new(Arc::new(current)),
            files: Mutex::default(),
            metrics: Arc::clone(metrics),
        };
        reloadable.use_files(files);
        Ok(reloadable)
    }

    /// The value from the last valid files.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.current.read())
    }

    /// Reads the files again if they have changed.
    pub(super) fn reload_if_changed(&self) {
        let Some(changes) = self.files.lock().changes() else { return };
        let mut files = Files::default();
        match (self.make)(&mut files) {
            Ok(made) => {
                *self.current.write() = Arc::new(made);
                self.use_files(files);
                tracing::info!("loaded new certificates");
            }
            Err(error) => {
                self.metrics.certificates.add_reload_failure();
                tracing::error!(%error, "cannot load new certificates; the old ones remain in use");
                // Do not retry until the files change again.
                self.files.lock().set_versions(changes);
            }
        }
    }

    fn use_files(&self, files: Files) {
        for (flag, path, validity) in &files.expiries {
            self.metrics.certificates.set_file(flag, path, *validity);
        }
        *self.files.lock() = files;
    }
}
