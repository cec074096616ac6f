//! Converts secrets and configs.

use swarmlet_core::model::{
    Content, Delivered, FileId, FileKind, FileReference, FileSpec, StoredFile,
};

use super::Malformed;
use super::field::{Field, malformed, mirrored, nested, record};
use crate::v1;

mirrored!(FileKind { Secret, Config });

record!(StoredFile { id, kind, version, replaced, spec; created_at = created_at_ms });
record!(FileSpec {
    name,
    labels,
    content,
    is_template
});
record!(FileReference {
    name,
    id,
    target,
    uid,
    gid,
    mode
});
nested!(FileSpec, FileReference);

impl v1::DeliveredFile {
    /// The message for a file that a node gets.
    #[must_use]
    pub fn new(id: &FileId, file: Delivered) -> Self {
        Self {
            id: id.to_string(),
            content: Some(v1::FileContent {
                data: file.content.0,
            }),
            is_template: file.is_template,
        }
    }

    /// The file in this message; `None` if it has no content.
    #[must_use]
    pub fn into_file(self) -> Option<Delivered> {
        Some(Delivered {
            content: Content(self.content?.data),
            is_template: self.is_template,
        })
    }
}

impl Field<Option<v1::FileContent>> for Content {
    fn encode(&self) -> Option<v1::FileContent> {
        let data = self.0.clone();
        Some(v1::FileContent { data })
    }

    fn decode(field: &str, value: Option<v1::FileContent>) -> Result<Self, Malformed> {
        let content = value.ok_or_else(|| malformed(field, "missing"))?;
        Ok(Self(content.data))
    }
}
