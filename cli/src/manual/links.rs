//! Links between documents, and the pages that other files name, lead to files and headings that exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use pulldown_cmark::{BrokenLink, Event, LinkType, Parser, Tag, TagEnd};

use super::repository::{self, File, MARKDOWN, markdown, root};

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut text = String::new();
    for event in markdown(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => text.clear(),
            Event::Text(part) | Event::Code(part) => text.push_str(&part),
            Event::End(TagEnd::Heading(_)) => {
                let mut first = text.to_lowercase().replace(' ', "-");
                first.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
                let mut anchor = first.clone();
                let mut repetition = 0;
                while !anchors.insert(anchor) {
                    repetition += 1;
                    anchor = format!("{first}-{repetition}");
                }
            }
            _ => {}
        }
    }
    anchors
}

/// The targets of the links and pictures that stay in the repository.
fn links(page: &str) -> Vec<String> {
    // `[text][label]` without a definition becomes a link to nowhere. A lone `[text]` is ordinary text.
    let undefined = |link: BrokenLink<'_>| {
        let target = format!("[{}]", link.reference);
        (link.link_type == LinkType::Reference).then(|| (target.into(), "".into()))
    };
    Parser::new_with_broken_link_callback(page, MARKDOWN, Some(undefined))
        .filter_map(|event| match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                Some(dest_url.into_string())
            }
            _ => None,
        })
        .filter(|target| !target.contains("://"))
        .collect()
}

/// The pages of the manual that a text names by their path, as error messages and comments do.
fn named_pages(text: &str) -> Vec<&str> {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/.#-_*:".contains(letter))
        .filter(|word| !word.contains("://") && !word.contains('*'))
        .filter_map(|word| Some(&word[word.find("docs/")?..]))
        .map(|path| path.trim_end_matches(['.', ':']))
        .filter(|path| path.ends_with(".md") || path.contains(".md#"))
        .collect()
}

/// Why a target leads nowhere. `page` is the text in which an anchor without a path is searched.
fn fault(directory: &Path, page: &str, target: &str) -> Option<&'static str> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = directory.join(path);
    if !file.exists() {
        return Some("no such file");
    }
    if anchor.is_empty() {
        return None;
    }
    let found = match path {
        "" => anchors(page),
        _ => anchors(&fs::read_to_string(file).unwrap_or_default()),
    };
    (!found.contains(anchor)).then_some("no such heading")
}

fn describe(file: &File, directory: &Path, target: &str) -> Option<String> {
    let fault = fault(directory, &file.text, target)?;
    Some(format!("{}: {target}: {fault}", file.path.display()))
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let mut faults = Vec::new();
    let mut count = 0;
    for file in repository::files().iter().filter(|file| file.is_markdown()) {
        let directory = root().join(file.path.parent().unwrap());
        for target in links(&file.text) {
            count += 1;
            faults.extend(describe(file, &directory, &target));
        }
    }
    assert!(count > 100, "only {count} links were found");
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn every_page_that_a_file_names_exists() {
    let mut faults = Vec::new();
    let mut count = 0;
    for file in &repository::files() {
        for target in named_pages(&file.text) {
            count += 1;
            faults.extend(describe(file, root(), target));
        }
    }
    assert!(count > 10, "only {count} names were found");
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

/// Messages of released programs name these addresses. Each page links to the topic's present place.
#[test]
fn the_addresses_that_releases_print_exist() {
    let addresses = [
        "aws.md#security",
        "backups.md",
        "docker.md",
        "docker-swarm.md",
        "install.md#without-systemd",
        "kernel-path.md",
    ];
    for address in addresses {
        assert_eq!(fault(&root().join("docs"), "", address), None, "{address}");
    }
}

#[test]
fn broken_links_are_found() {
    let page = "\
# What `x-tls` does …
## Again
## Again
```sh
# A comment
[code](gone.md)
```
[a](#what-x-tls-does-) [b](#again-1) [c](#again-2) [d](#a-comment) [e](https://example.com/gone.md)
[f](README.md#limits) [g](README.md#gone) ![h](gone.svg) [i][defined] [j][undefined] [text]

[defined]: LICENSE
";
    let faults: Vec<_> = links(page)
        .iter()
        .filter_map(|target| Some(format!("{target}: {}", fault(root(), page, target)?)))
        .collect();
    let expected = [
        "#again-2: no such heading",
        "#a-comment: no such heading",
        "README.md#gone: no such heading",
        "gone.svg: no such file",
        "[undefined]: no such file",
    ];
    assert_eq!(faults, expected);
}

#[test]
fn pages_are_found_in_source_code() {
    let text = r#"see docs/aws.md. ("../docs/install.md#without-systemd") docs/*.md https://example.com/docs/aws.md"#;
    assert_eq!(
        named_pages(text),
        ["docs/aws.md", "docs/install.md#without-systemd"]
    );
}
