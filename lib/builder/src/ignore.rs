//! The patterns of `.dockerignore`, with the rules of github.com/moby/patternmatcher.

/// The patterns of a file. The last one that matches a path, or a directory above it, decides.
#[derive(Debug, Default)]
pub(crate) struct Ignored(Vec<Pattern>);

#[derive(Debug)]
struct Pattern {
    text: Vec<char>,
    is_exception: bool,
}

impl Ignored {
    pub(crate) fn parse(text: &str) -> Self {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let lines = lines.filter(|line| !line.starts_with('#')).map(str::trim);
        let patterns = lines.filter(|line| !line.is_empty()).map(|line| {
            let exception = line.strip_prefix('!');
            Pattern {
                text: cleaned(exception.unwrap_or(line).trim()).chars().collect(),
                is_exception: exception.is_some(),
            }
        });
        Self(patterns.collect())
    }

    /// Leaves out exactly this path, regardless of the patterns.
    pub(crate) fn add_path(&mut self, path: &str) {
        self.0.push(Pattern {
            text: path.chars().flat_map(|letter| ['\\', letter]).collect(),
            is_exception: false,
        });
    }

    /// Whether a path, relative to the context, is left out.
    pub(crate) fn has(&self, path: &str) -> bool {
        let path: Vec<char> = path.chars().collect();
        let ends = || (1..=path.len()).filter(|end| path.get(*end).is_none_or(|c| *c == '/'));
        let mut patterns = self.0.iter();
        let last = patterns.rfind(|one| ends().any(|end| matches(&one.text, &path[..end])));
        last.is_some_and(|one| !one.is_exception)
    }

    /// Whether an exception may apply to something in a directory that is left out.
    pub(crate) fn may_except_in(&self, directory: &str) -> bool {
        self.0.iter().filter(|one| one.is_exception).any(|one| {
            let plain = one.text.iter().take_while(|c| !"*?[\\".contains(**c));
            let mut pairs = plain.zip(directory.chars().chain(['/']));
            pairs.all(|(one, other)| *one == other)
        })
    }
}

fn cleaned(pattern: &str) -> String {
    let mut parts = Vec::new();
    for part in pattern.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}

fn matches(pattern: &[char], path: &[char]) -> bool {
    match (pattern, path) {
        ([], _) => path.is_empty(),
        (['*', '*'], _) => true,
        (['*', '*', rest @ ..], _) => {
            let rest = rest.strip_prefix(&['/']).unwrap_or(rest);
            // Docker takes `**.log` for a suffix, but `**/` only for whole directories.
            let is_suffix = pattern[2] != '/';
            let mut starts =
                (0..=path.len()).filter(|at| is_suffix || *at == 0 || path[at - 1] == '/');
            starts.any(|at| matches(rest, &path[at..]))
        }
        (['*', rest @ ..], _) => {
            let most = path.iter().take_while(|c| **c != '/').count();
            (0..=most).any(|length| matches(rest, &path[length..]))
        }
        (_, []) => false,
        (['?', rest @ ..], [found, path @ ..]) => *found != '/' && matches(rest, path),
        (['[', rest @ ..], [found, path @ ..]) if rest.contains(&']') => {
            let end = rest.iter().take_while(|c| **c != ']').count();
            is_in(&rest[..end], *found) && matches(&rest[end + 1..], path)
        }
        (['\\', wanted, rest @ ..] | [wanted, rest @ ..], [found, path @ ..]) => {
            wanted == found && matches(rest, path)
        }
    }
}

/// Whether a character is in a class such as `a-z_` or `^0-9`.
fn is_in(class: &[char], found: char) -> bool {
    let negated = class.strip_prefix(&['^']);
    let (mut rest, mut is_listed) = (negated.unwrap_or(class), false);
    loop {
        let (first, last, after) = match rest {
            [first, '-', last, after @ ..] => (first, last, after),
            [one, after @ ..] => (one, one, after),
            [] => return is_listed != negated.is_some(),
        };
        is_listed |= (*first..=*last).contains(&found);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(patterns: &str, ignored: &str, kept: &str) {
        let patterns = Ignored::parse(patterns);
        for path in ignored.split_whitespace() {
            assert!(patterns.has(path), "{path} is kept");
        }
        for path in kept.split_whitespace() {
            assert!(!patterns.has(path), "{path} is ignored");
        }
    }

    #[test]
    fn patterns_start_at_the_top_of_the_context() {
        check("# a\n\n /b/ \r\n./c", "b b/x c", "a #a x/b bb");
        check(
            "*.log\n*/temp?",
            "a.log .log a/temp1 a/temp1/x",
            "a/b.log temp1 a/temp",
        );
        check("**/*.go\na/**/z", "m.go a/b/m.go a/z a/b/c/z", "m.gox a/bz");
        check(
            "**/.env\n**.key\nd/**",
            ".env a/.env a/b.key d/x",
            "a.env d",
        );
        check("[a-c]x\n[^a-c]y\n\\*", "bx dy *", "dx by a");
    }

    #[test]
    fn the_last_pattern_decides() {
        check(
            "*.md\n!README*.md\nREADME-secret.md",
            "a.md README-secret.md",
            "README.md",
        );
        check(
            "*\n!src\nsrc/keys",
            "target .git/x src/keys/a",
            "src src/main.rs",
        );
        let patterns = Ignored::parse("*\n!target/release/app*");
        assert!(patterns.may_except_in("target") && patterns.may_except_in("target/release"));
        assert!(!patterns.may_except_in("tar") && !patterns.may_except_in("target/debug"));
    }
}
