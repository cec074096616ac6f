//! Reads values from the answers of the query protocol.

use roxmltree::{Document, Node};

use crate::error::{AwsError, Result};

/// The texts of a document, each with the path of its element.
#[derive(Default)]
pub(crate) struct Xml(Vec<(String, String)>);

impl Xml {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        let text = String::from_utf8_lossy(bytes);
        let document = Document::parse(text.trim()).map_err(|_| AwsError::malformed("XML"))?;
        let value = |element: Node<'_, '_>| {
            let mut path: Vec<_> = element
                .ancestors()
                .map(|one| one.tag_name().name())
                .collect();
            path.reverse();
            Some((path.join("/"), element.text()?.trim().to_owned()))
        };
        Ok(Self(
            document
                .descendants()
                .filter(Node::is_element)
                .filter_map(value)
                .collect(),
        ))
    }

    /// The texts of the elements whose paths end with `end`, such as `TargetHealth/State`.
    pub(crate) fn all(&self, end: &str) -> Vec<String> {
        let end = format!("/{end}");
        let found = self.0.iter().filter(|(path, _)| path.ends_with(&end));
        found.map(|(_, text)| text.clone()).collect()
    }

    pub(crate) fn one(&self, end: &str) -> Result<String> {
        self.all(end).pop().ok_or_else(|| AwsError::malformed(end))
    }
}
