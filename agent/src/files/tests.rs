use super::*;

fn id(number: u128) -> FileId {
    FileId::from_random(number)
}

fn new(numbers: &[u8]) -> Vec<(FileId, Delivered)> {
    let file = |&number: &u8| {
        (
            id(number.into()),
            Delivered {
                content: swarmlet_core::model::Content(vec![number]),
                is_template: false,
            },
        )
    };
    numbers.iter().map(file).collect()
}

#[test]
fn a_complete_set_replaces_all_others() {
    let mut files = Files::default();
    let check = |files: &mut Files, is_changed, expected: &[u8]| {
        let expected: Contents = new(expected).into_iter().collect();
        assert_eq!(files.contents, expected);
        assert_eq!(std::mem::take(&mut files.is_changed), is_changed);
    };
    files.take(true, new(&[1, 2]), &[]);
    check(&mut files, true, &[1, 2]);
    files.take(false, new(&[3]), &[id(1)]);
    check(&mut files, true, &[2, 3]);
    files.take(false, Vec::new(), &[id(1)]);
    check(&mut files, false, &[2, 3]);
    files.take(true, new(&[3, 4]), &[]);
    check(&mut files, true, &[3, 4]);
}
