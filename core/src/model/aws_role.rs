//! The IAM role of a task. `core/src/tasks/aws_roles.rs` has the design.

use super::container::TaskSpec;

/// The parts of `arn:PARTITION:iam::ACCOUNT:role/[PATH/]NAME` that identify a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleArn<'a> {
    /// Such as `aws`.
    pub partition: &'a str,
    /// Twelve digits.
    pub account: &'a str,
    /// It is unique in its account, regardless of path and case.
    pub name: &'a str,
}

impl<'a> RoleArn<'a> {
    /// `None` if the text is not the ARN of a role.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let ["arn", partition, "iam", "", account, resource] =
            text.split(':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let name = resource.strip_prefix("role/")?.rsplit('/').next()?;
        let is_valid = partition.starts_with("aws")
            && account.len() == 12
            && account.bytes().all(|b| b.is_ascii_digit())
            && (1..=64).contains(&name.len())
            && text
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b":/+=,.@_-".contains(&b));
        is_valid.then_some(Self {
            partition,
            account,
            name,
        })
    }
}

impl TaskSpec {
    /// The position and the role of each container that has one. A sidecar without a role has that of the main container.
    /// The loader of a dump has none: a rehearsal must not write to the buckets of the real database.
    pub fn aws_roles(&self) -> impl Iterator<Item = (usize, &str)> {
        let main = self
            .container()
            .and_then(|it| it.settings.aws_role.as_deref());
        let containers = self.containers.iter().enumerate();
        let roles = containers
            .filter_map(move |(at, it)| Some((at, it.settings.aws_role.as_deref().or(main)?)));
        roles.filter(|_| !self.is_loader())
    }
}
