//! Files that would take much time or memory are refused, and so are values in other encodings.

use std::io;

use swarmlet_compose::{Found, Source, Stack, stack};

const SERVICE: &str = "services: {a: {image: i}}\n";

/// Below `/s/links`, each directory has two further ones. `/s/N.yaml` includes the next file twice.
fn translated(compose: &[u8], dotenv: &[u8]) -> Result<Stack, String> {
    let source = Source {
        directory: "/s".into(),
        ..Source::default()
    };
    let stack = stack(&source, &|path| {
        let name = path.to_str().unwrap().trim_start_matches("/s/");
        match (name, name.trim_end_matches(".yaml").parse::<u32>()) {
            ("compose.yaml", _) => Ok(compose.to_vec().into()),
            (".env" | "e", _) => Ok(dotenv.to_vec().into()),
            (_, Ok(30)) => Ok(SERVICE.as_bytes().to_vec().into()),
            (_, Ok(number)) => Ok(format!("include: [{0}.yaml, {0}.yaml]", number + 1)
                .into_bytes()
                .into()),
            _ if name.starts_with("links") && name.len() > 70 => {
                Ok(Found::from(Vec::<String>::new()))
            }
            _ if name.starts_with("links") => Ok(Found::from(vec!["a".to_owned(), "b".to_owned()])),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    });
    stack.map_err(|errors| errors.to_string())
}

#[track_caller]
fn refused(compose: &str, dotenv: &str, part: &str) {
    let error = translated(compose.as_bytes(), dotenv.as_bytes())
        .map(drop)
        .unwrap_err();
    assert!(error.len() < 20_000, "{} bytes of errors", error.len());
    assert!(error.contains(part), "{error}");
}

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|number| line(number) + "\n").collect()
}

#[test]
fn variables_cannot_grow_without_end() {
    let doubling = lines(40, |n| format!("V{}=$V{n}$V{n}", n + 1));
    refused(SERVICE, &format!("V0=x\n{doubling}"), "larger than 1 MiB");
    let large = format!("V={}\n", "x".repeat(500_000));
    let copies = lines(1000, |n| format!("x-{n}: $V"));
    refused(&format!("{SERVICE}{copies}"), &large, "32 MiB of text");
    let nested = format!("{}{}", "${U:-".repeat(30_000), "}".repeat(30_000));
    refused(
        &format!("{SERVICE}x-a: {nested}"),
        "",
        "more than 32 levels",
    );
    refused(
        SERVICE,
        &lines(200_000, |n| format!("V{n}=1")),
        "more than 5000 variables",
    );
}

#[test]
fn files_cannot_grow_without_end() {
    let long = "x".repeat(100_000);
    let aliases = lines(50, |n| format!("x-{n}: [{}]", "*a, ".repeat(1000)));
    refused(
        &format!("{SERVICE}x-a: &a {long}\n{aliases}"),
        "",
        "32 MiB of text",
    );
    refused(
        &lines(200_000, |n| format!("x-{n}: 1")),
        "",
        "more than 5000 entries",
    );
    let keys = lines(1000, |n| format!("  k{n}: 1"));
    refused(
        &lines(200, |n| format!("x-{n}:\n{keys}")),
        "",
        "300000 keys and values",
    );
    let services = |count, keys: fn(usize) -> String| {
        format!(
            "services:\n{}",
            lines(count, |n| format!("  s{n}: {{image: i, {}}}", keys(n)))
        )
    };
    refused(
        &services(1001, |_| String::new()),
        "",
        "more than 1000 services",
    );
    refused(
        &services(500, |_| "imag: i".to_owned()),
        "",
        "only the first 100 errors",
    );
    refused(
        &services(40, |n| format!("extends: s{}", n + 1)),
        "",
        "more than 32 levels",
    );
    refused(
        &services(2, |n| format!("extends: s{}", 1 - n)),
        "",
        "circular include or extends",
    );
    refused("include: [compose.yaml]", "", "circular include or extends");
    refused("include: [1.yaml]", "", "more than 200 files");
    refused(
        "services: {a: {image: i, volumes: ['./links:/l']}}",
        "",
        "too large to upload",
    );
}

#[test]
fn other_encodings_are_read_or_refused_where_they_matter() {
    let env = |compose: &[u8], dotenv: &[u8]| {
        let stack = translated(compose, dotenv)?;
        Ok::<_, String>(stack.services[0].spec.task.containers[0].env.concat())
    };
    let utf16 = |text: &str| -> Vec<u8> {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let file = "services: {a: {image: i, environment: [A=$A]}}\r\n";
    assert_eq!(env(&utf16(file), &utf16("A=é\r\n")).unwrap(), "A=é");
    let comment = [file.as_bytes(), b"# caf\xe9"].concat();
    assert_eq!(env(&comment, b"# \xe9\nA=1\nB=\xe9").unwrap(), "A=1");
    for (compose, dotenv) in [
        (file.as_bytes(), &b"A=caf\xe9"[..]),
        (
            &b"services: {a: {image: i, env_file: e}}"[..],
            &b"A=caf\xe9"[..],
        ),
        (&b"services: {a: {image: i, user: caf\xe9}}"[..], &b""[..]),
    ] {
        let error = env(compose, dotenv).unwrap_err();
        assert!(error.contains("save its file as UTF-8"), "{error}");
    }
}
