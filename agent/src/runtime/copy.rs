//! The files of a task's container, as tar archives.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use swarmlet_proto::v1::{CopyPath, CopyUpload};

use super::RuntimeError;

/// An archive, which is not read ahead.
pub type Download = BoxStream<'static, Result<Bytes, RuntimeError>>;

/// The file system of one container, with its mounts. A transfer has no deadline: the caller limits its pauses.
pub trait ContainerFiles: Send + Sync {
    /// Says what a path is, without following a link at its end.
    fn inspect(&self, path: String) -> BoxFuture<'_, Result<CopyPath, RuntimeError>>;

    /// Packs a file or a directory under its last name, or only the content of `DIRECTORY/.`.
    fn download(&self, path: String) -> BoxFuture<'_, Result<Download, RuntimeError>>;

    /// Unpacks an archive. A file never replaces a directory, nor a directory a file.
    fn upload(
        &self,
        to: CopyUpload,
        archive: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'_, Result<(), RuntimeError>>;
}
