//! Reloads the configuration file.

use std::path::PathBuf;

use tokio::signal::unix::Signal;

use super::{
    FileError,
    file::{File, Fixed},
    page::Page,
    put_in_force,
};
use crate::balancer::Handle;

/// The current configuration, and the parts that a reload can change.
pub(super) struct Reloading {
    path: PathBuf,
    fixed: Fixed,
    /// Whether the file in force has no listeners either.
    lacks_listeners: bool,
    balancer: Handle,
    page: Page,
    /// Version of the last applied table.
    version: u64,
}

impl Reloading {
    /// Call this after the first table, which has version 1.
    pub(super) fn new(path: PathBuf, file: File, balancer: Handle, page: Page) -> Self {
        Self {
            path,
            fixed: file.fixed,
            lacks_listeners: file.lacks_listeners,
            balancer,
            page,
            version: 1,
        }
    }

    /// Reloads the file with every SIGHUP.
    pub(super) async fn forever(mut self, hangup: &mut Signal) {
        while hangup.recv().await.is_some() {
            self.version += 1;
            match self.once().await {
                Ok(()) => tracing::info!(
                    path = %self.path.display(),
                    version = self.version,
                    "configuration applied"
                ),
                Err(error) => {
                    let source = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::error!(
                        %error,
                        source,
                        "configuration refused: the previous configuration remains in use"
                    );
                }
            }
        }
        std::future::pending().await
    }

    /// Applies the complete file or nothing.
    async fn once(&mut self) -> Result<(), FileError> {
        let file = File::read(&self.path)?;
        if file.lacks_listeners && !self.lacks_listeners {
            return Err(FileError::NoListeners(self.path.clone()));
        }
        if file.fixed != self.fixed {
            return Err(FileError::Restart {
                path: self.path.clone(),
            });
        }
        if let Some(log) = &file.settings.access_log {
            log.check().map_err(|source| FileError::AccessLog {
                path: self.path.clone(),
                log: log.path.clone(),
                source,
            })?;
        }
        let page_before = self.page.address();
        let moved = self.page.move_to(file.metrics).await;
        moved.map_err(|taken| FileError::page(&self.path, taken))?;
        if let Err(error) = put_in_force(&self.balancer, &self.path, &file, self.version).await {
            let back = self.page.move_to(page_before).await;
            back.map_err(|taken| FileError::page(&self.path, taken))?;
            return Err(error);
        }
        self.lacks_listeners = file.lacks_listeners;
        // This fails only if the balancer is shutting down, and then it needs
        // no settings.
        let _ = self.balancer.configure(file.settings).await;
        Ok(())
    }
}
