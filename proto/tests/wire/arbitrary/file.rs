//! Random secrets and configs.

use super::*;

pub(super) fn file_id() -> impl Strategy<Value = FileId> {
    any::<u128>().prop_map(FileId::from_random)
}

fn kind() -> impl Strategy<Value = FileKind> {
    one_of(&FileKind::ALL)
}

fn spec() -> impl Strategy<Value = FileSpec> {
    let content = vec(any::<u8>(), 0..9).prop_map(Content);
    (text(), labels(), content, any::<bool>()).prop_map(|(name, labels, content, is_template)| {
        FileSpec {
            is_template,
            name,
            labels,
            content,
        }
    })
}

pub(super) fn file() -> impl Strategy<Value = StoredFile> {
    let times = (version(), timestamp());
    (file_id(), kind(), times, any::<bool>(), spec()).prop_map(
        |(id, kind, (version, created_at), replaced, spec)| StoredFile {
            id,
            kind,
            version,
            created_at,
            replaced,
            spec,
        },
    )
}

pub(super) fn references() -> impl Strategy<Value = Vec<FileReference>> {
    let id = option::of(file_id());
    let reference =
        (text(), id, text(), any::<[u32; 3]>()).prop_map(|(name, id, target, [uid, gid, mode])| {
            FileReference {
                name,
                id,
                target,
                uid,
                gid,
                mode,
            }
        });
    vec(reference, 0..3)
}
