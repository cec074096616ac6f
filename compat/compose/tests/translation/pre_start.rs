//! The key `pre_start`.

use std::io;

use swarmlet_compose::{Source, stack};
use swarmlet_core::model::OneOffCommand;

fn steps(text: &str) -> Result<Vec<OneOffCommand>, String> {
    let file = format!("services: {{web: {{image: shop, pre_start: {text}}}}}");
    let source = Source {
        directory: "/s".into(),
        ..Source::default()
    };
    let stack = stack(&source, &|path| match path.to_str() {
        Some("/s/compose.yaml") => Ok(file.clone().into_bytes().into()),
        _ => Err(io::ErrorKind::NotFound.into()),
    });
    let stack = stack.map_err(|errors| errors.to_string())?;
    Ok(stack.services[0].spec.pre_start.clone())
}

#[test]
fn steps_keep_their_order_and_all_their_keys() {
    let text = "[{command: migrate 'a b', image: shop, per_replica: false}, {image: busybox, entrypoint: [sh], \
                command: [-c, id], user: root, working_dir: /data, privileged: true, environment: [A=1]}]";
    let words = |words: &[&str]| Vec::from_iter(words.iter().map(|&word| word.to_owned()));
    let expected = [
        OneOffCommand {
            args: words(&["migrate", "a b"]),
            ..OneOffCommand::default()
        },
        OneOffCommand {
            image: Some("busybox".to_owned()),
            entrypoint: words(&["sh"]),
            args: words(&["-c", "id"]),
            env: words(&["A=1"]),
            user: Some("root".to_owned()),
            workdir: Some("/data".to_owned()),
            privileged: Some(true),
        },
    ];
    assert_eq!(steps(text).unwrap(), expected);
    assert!(steps("null").unwrap().is_empty());
}

#[test]
fn mistakes_are_reported_at_their_key() {
    for (text, expected) in [
        ("migrate", "expected a list"),
        ("[migrate]", "expected a step"),
        ("[{comand: migrate}]", "did you mean command?"),
        ("[{command: a, per_replica: true}]", "is not supported"),
        ("[{command: a}, {user: root}]", "step 2: it has no command"),
        ("[{command: a, working_dir: b}]", "an absolute path"),
    ] {
        let error = steps(text).unwrap_err();
        let is_placed = error.contains("services.web.pre_start");
        assert!(is_placed && error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_step_may_run_the_default_command_of_the_image_of_its_service() {
    assert_eq!(
        steps("[{image: shop}]").unwrap()[0].image.as_deref(),
        Some("shop")
    );
}
