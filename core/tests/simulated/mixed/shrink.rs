//! Shortens a scenario for as long as it still fails: by lines, by options, and by time.

use crate::options::seconds;

pub(super) fn shrink(scenario: &str, fails: impl Fn(&str) -> bool) -> String {
    let text = |lines: &[String]| lines.join("\n") + "\n";
    let mut lines: Vec<String> = scenario.lines().map(str::to_owned).collect();
    loop {
        let before = lines.clone();
        for size in [8, 2, 1] {
            // The first line makes the cluster.
            for start in (1..lines.len()).step_by(size).rev() {
                let mut shorter = lines.clone();
                shorter.drain(start..lines.len().min(start + size));
                if fails(&text(&shorter)) {
                    lines = shorter;
                }
            }
        }
        for position in (0..lines.len()).rev() {
            // The attempts before a success have failed, and would fail again.
            let mut attempt = 0;
            while let Some(other) = simpler(&lines, position).into_iter().nth(attempt) {
                match fails(&text(&other)) {
                    true => lines = other,
                    false => attempt += 1,
                }
            }
        }
        if lines == before {
            return text(&lines);
        }
    }
}

/// The scenario with one line made simpler, in each possible way.
fn simpler(lines: &[String], position: usize) -> Vec<Vec<String>> {
    let replace = |count: usize, line: String| {
        [&lines[..position], &[line], &lines[position + count..]].concat()
    };
    let time = |at: usize| Some(seconds(lines.get(at)?.strip_prefix("run ")?).as_secs());
    if let Some(own) = time(position) {
        let joined = time(position + 1).map(|next| replace(2, format!("run {}s", own + next)));
        let halved = (own > 1).then(|| replace(1, format!("run {}s", own / 2)));
        return joined.into_iter().chain(halved).collect();
    }
    let words: Vec<&str> = lines[position].split(' ').collect();
    if !matches!(words[0], "cluster" | "file" | "deploy") {
        return Vec::new();
    }
    let without = |at: usize| replace(1, [&words[..at], &words[at + 1..]].concat().join(" "));
    (2..words.len()).map(without).collect()
}

#[test]
fn only_what_a_failure_needs_is_left() {
    let scenario = "cluster 3 seed=7\nfile db\nfile web replicas=2 step=exit=1s canary=25%\nrun 9s\nlose n2\nrun 7s\n";
    let fails = |text: &str| {
        let times = text.lines().filter_map(|line| line.strip_prefix("run "));
        text.contains("step") && times.map(|time| seconds(time).as_secs()).sum::<u64>() >= 10
    };
    assert_eq!(
        shrink(scenario, fails),
        "cluster 3\nfile web step=exit=1s\nrun 10s\n"
    );
}
