//! Reads responses leniently: unknown elements and namespaces are ignored.

use roxmltree::{Document, Node};

use crate::Error;

/// Parses a document whose root element has this name.
pub(crate) fn parse<'t>(text: &'t str, root: &str) -> Result<Document<'t>, Error> {
    let document = Document::parse(text.trim_start()).ok();
    let document = document.filter(|it| it.root_element().tag_name().name() == root);
    document.ok_or_else(|| {
        Error::Invalid(format!(
            "the response is not S3's {root}: check that the address is that of the S3 API"
        ))
    })
}

/// The text of the first child of this name.
pub(crate) fn child<'d>(node: Node<'d, '_>, name: &str) -> Option<&'d str> {
    node.children()
        .find(|it| it.tag_name().name() == name)?
        .text()
}

/// The texts of all elements called `name`, at any depth.
///
/// # Errors
/// `Invalid` unless the document's root element is `root`.
pub fn texts(document: &str, root: &str, name: &str) -> Result<Vec<String>, Error> {
    let document = parse(document, root)?;
    let named = document
        .descendants()
        .filter(|it| it.tag_name().name() == name);
    Ok(named
        .map(|it| it.text().unwrap_or_default().to_owned())
        .collect())
}

/// Returns the keys and values of a `Tagging` document.
///
/// # Errors
/// `Invalid` unless the text is a `Tagging` document.
pub fn tags(document: &str) -> Result<Vec<(String, String)>, Error> {
    let document = parse(document, "Tagging")?;
    let tags = document
        .descendants()
        .filter(|it| it.tag_name().name() == "Tag");
    let text = |tag, name| child(tag, name).unwrap_or_default().to_owned();
    Ok(tags
        .map(|tag| (text(tag, "Key"), text(tag, "Value")))
        .collect())
}
