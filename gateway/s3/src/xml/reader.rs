//! A strict, bounded parser for XML request documents.
//!
//! A document is parsed into a small tree, from which the caller takes the elements that it knows.
//! Anything left over causes `MalformedXML`, as at AWS. The depth and the number of elements are
//! limited here. The size in bytes is limited when the body is read. DTDs and entities other than
//! XML's five predefined ones are rejected, which prevents entity expansion attacks.
//!
//! Namespaces are ignored, because AWS accepts documents with and without them. S3 has no settings
//! in attributes, so an attribute that may be meant as a setting is rejected. Otherwise
//! `<Filter Prefix="a"/>` would select all objects.
//!
//! Every error names its element by a path such as `LifecycleConfiguration/Rule[2]/Status`.

use quick_xml::Reader;
use quick_xml::escape::{EscapeError, ParseCharRefError};
use quick_xml::events::{BytesRef, BytesStart, Event};

use super::writer::XmlWriter;
use crate::error::S3Error;

/// Maximum nesting depth. S3's own documents reach 4.
const MAX_DEPTH: usize = 20;
/// Maximum number of elements: 10,000 parts of 9 elements each, plus a margin.
const MAX_ELEMENTS: usize = 100_000;
/// Maximum number of characters of a client's text that an error quotes.
const MAX_QUOTED_CHARS: usize = 120;

/// An element with its content.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Element {
    name: String,
    /// The element's path from the root. Set when it is taken from its parent.
    path: String,
    text: String,
    children: Vec<Element>,
}

impl Element {
    /// Parses a document whose root element must be named `root`.
    ///
    /// # Errors
    /// `MalformedXML`.
    pub fn parse(document: &[u8], root: &str) -> Result<Self, S3Error> {
        let document = document.strip_prefix(BYTE_ORDER_MARK).unwrap_or(document);
        let text = std::str::from_utf8(document)
            .map_err(|_| S3Error::malformed_element(root, "is not encoded in UTF-8"))?;
        let mut element = build(text, root)?;
        if element.name != root {
            let problem = format!("must be the root element, not {}", truncated(&element.name));
            return Err(S3Error::malformed_element(root, &problem));
        }
        element.path = root.to_owned();
        Ok(element)
    }

    /// Removes and returns all children with this name, in order.
    pub fn take_all(&mut self, name: &str) -> Vec<Self> {
        let named = self.children.extract_if(.., |child| child.name == name);
        let mut taken: Vec<Self> = named.collect();
        let count = taken.len();
        for (index, child) in taken.iter_mut().enumerate() {
            child.path = match count {
                1 => format!("{}/{name}", self.path),
                _ => format!("{}/{name}[{}]", self.path, index + 1),
            };
        }
        taken
    }

    /// Removes and returns the child with this name, if there is one.
    ///
    /// # Errors
    /// `MalformedXML` if there are several.
    pub fn take(&mut self, name: &str) -> Result<Option<Self>, S3Error> {
        let mut found = self.take_all(name).into_iter();
        match (found.next(), found.next()) {
            (first, None) => Ok(first),
            _ => Err(self.invalid_child(name, "must be given only once")),
        }
    }

    /// Removes and returns the child with this name.
    ///
    /// # Errors
    /// `MalformedXML` unless there is exactly one.
    pub fn require(&mut self, name: &str) -> Result<Self, S3Error> {
        self.take(name)?.ok_or_else(|| self.missing(name))
    }

    /// Removes the child with this name, if there is one, and returns its text.
    ///
    /// # Errors
    /// `MalformedXML` if there are several, or if it contains elements.
    pub fn take_text(&mut self, name: &str) -> Result<Option<String>, S3Error> {
        self.take(name)?.map(Self::into_text).transpose()
    }

    /// Removes all children with this name and returns their texts, in order.
    ///
    /// # Errors
    /// `MalformedXML` if a child contains elements.
    pub fn take_texts(&mut self, name: &str) -> Result<Vec<String>, S3Error> {
        self.take_all(name)
            .into_iter()
            .map(Self::into_text)
            .collect()
    }

    /// Removes the child with this name and returns its text.
    ///
    /// # Errors
    /// `MalformedXML` as [`Self::take_text`], and if the child is missing.
    pub fn require_text(&mut self, name: &str) -> Result<String, S3Error> {
        self.require(name)?.into_text()
    }

    /// Removes the child with this name, if there is one, and parses its text. `expected` describes
    /// the valid values, as in "Enabled or Disabled".
    ///
    /// # Errors
    /// `MalformedXML` as [`Self::take_text`], and if `parse` returns `None`.
    pub fn take_parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, S3Error> {
        let Some(text) = self.take_text(name)? else {
            return Ok(None);
        };
        match parse(&text) {
            Some(value) => Ok(Some(value)),
            None => Err(self.invalid_value(name, &text, expected)),
        }
    }

    /// [`Self::take_parsed`] for a child that is required.
    ///
    /// # Errors
    /// `MalformedXML` as [`Self::take_parsed`], and if there is none.
    pub fn require_parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, S3Error> {
        self.take_parsed(name, expected, parse)?
            .ok_or_else(|| self.missing(name))
    }

    /// Checks that all content has been taken.
    ///
    /// # Errors
    /// `MalformedXML` if an element is left over, or text that is not white space.
    pub fn finish(&self) -> Result<(), S3Error> {
        if let Some(child) = self.children.first() {
            return Err(self.invalid_child(&truncated(&child.name), "is not allowed here"));
        }
        match self.text.trim() {
            "" => Ok(()),
            text => Err(self.invalid(&format!(
                "must contain only elements, not the text \"{}\"",
                truncated(text)
            ))),
        }
    }

    /// `MalformedXML` about this element. `problem` continues a sentence that begins with its path.
    pub fn invalid(&self, problem: &str) -> S3Error {
        S3Error::malformed_element(&self.path, problem)
    }

    /// `MalformedXML` for the text of a child.
    pub fn invalid_value(&self, name: &str, text: &str, expected: &str) -> S3Error {
        let problem = format!("is \"{}\"; expected {expected}", truncated(text));
        self.invalid_child(name, &problem)
    }

    /// `MalformedXML` for a child that is required. A misspelled name is the usual cause, so the message
    /// lists the children that are left.
    pub fn missing(&self, name: &str) -> S3Error {
        let others: Vec<&str> = self.children.iter().map(|it| it.name.as_str()).collect();
        let problem = match others.as_slice() {
            [] => "is missing".to_owned(),
            others => format!("is missing (found {})", truncated(&others.join(", "))),
        };
        self.invalid_child(name, &problem)
    }

    fn invalid_child(&self, name: &str, problem: &str) -> S3Error {
        S3Error::malformed_element(&format!("{}/{name}", self.path), problem)
    }

    /// Writes the remaining children as they were read.
    pub fn write_children(&self, xml: &mut XmlWriter) {
        for child in &self.children {
            if child.children.is_empty() {
                xml.leaf(&child.name, &child.text);
            } else {
                xml.element(&child.name, |xml| child.write_children(xml));
            }
        }
    }

    fn into_text(self) -> Result<String, S3Error> {
        match self.children.first() {
            None => Ok(self.text),
            Some(child) => Err(self.invalid(&format!(
                "must contain only text, not the element {}",
                truncated(&child.name)
            ))),
        }
    }
}

fn truncated(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// The reason why a document can't be parsed.
#[derive(Debug, thiserror::Error)]
enum SyntaxError {
    #[error("{}", with_causes(.0))]
    Xml(#[from] quick_xml::Error),
    #[error("DTDs and processing instructions are not allowed")]
    Unsupported,
    #[error("the entity &{0}; is unknown")]
    Entity(String),
    #[error("the attribute {0} is not allowed; write it as an element")]
    Attribute(String),
    #[error("there is content outside the root element")]
    OutsideRoot,
    #[error("elements are nested more than {MAX_DEPTH} deep")]
    TooDeep,
    #[error("the document has more than {MAX_ELEMENTS} elements")]
    TooMany,
    #[error("the end tag is missing")]
    Unclosed,
    #[error("the document is empty")]
    Empty,
}

/// Formats an error with its causes, because quick-xml's own message names only the kind of error.
fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |it| it.source());
    let texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.join(": ")
}

fn build(document: &str, root: &str) -> Result<Element, S3Error> {
    let mut reader = Reader::from_str(document);
    reader.config_mut().expand_empty_elements = true;
    let mut builder = Builder::default();
    builder.read(&mut reader).map_err(|error| {
        let read = document.bytes().take(reader.buffer_position() as usize);
        let line = 1 + read.filter(|byte| *byte == b'\n').count();
        let cause = truncated(&error.to_string());
        let problem = format!("can't be parsed at line {line}: {cause}");
        let open: Vec<&str> = builder.open.iter().map(|it| it.name.as_str()).collect();
        match open.as_slice() {
            [] => S3Error::malformed_element(root, &problem),
            open => S3Error::malformed_element(&truncated(&open.join("/")), &problem),
        }
    })
}

/// Resolves a numeric character reference or one of XML's five entities.
fn resolve(reference: &BytesRef<'_>) -> Result<String, SyntaxError> {
    let character = match reference.resolve_char_ref() {
        // XML forbids U+FFFE and U+FFFF, but keys may contain them.
        Err(quick_xml::Error::Escape(EscapeError::InvalidCharRef(
            ParseCharRefError::IllegalCharacter(code @ 1..),
        ))) => char::from_u32(code),
        character => character?,
    };
    match (character, &**reference) {
        (Some(character), _) => Ok(character.to_string()),
        (None, "lt") => Ok("<".to_owned()),
        (None, "gt") => Ok(">".to_owned()),
        (None, "amp") => Ok("&".to_owned()),
        (None, "apos") => Ok("'".to_owned()),
        (None, "quot") => Ok("\"".to_owned()),
        (None, other) => Err(SyntaxError::Entity(other.to_owned())),
    }
}

/// Accepts namespace declarations, and the annotations that XML serializers add.
fn check_attributes(start: &BytesStart<'_>) -> Result<(), SyntaxError> {
    // Some serializers declare a namespace twice.
    for attribute in start.attributes().with_checks(false) {
        let attribute = attribute.map_err(quick_xml::Error::from)?;
        let name = attribute.key.into_inner();
        let is_annotation = match name.split_once(':') {
            Some(("xmlns" | "xml", _)) => true,
            // XML Schema's attributes, such as `xsi:type`. The client may use any namespace prefix.
            Some((_, local)) => {
                ["type", "nil", "schemaLocation", "noNamespaceSchemaLocation"].contains(&local)
            }
            // MinIO's SDK for Java names the class of a list.
            None if name == "class" => attribute.value.starts_with("java."),
            None => name == "xmlns" || start.local_name().as_ref() == "Grantee" && name == "type",
        };
        if !is_annotation {
            return Err(SyntaxError::Attribute(name.to_owned()));
        }
    }
    Ok(())
}

#[derive(Default)]
struct Builder {
    open: Vec<Element>,
    root: Option<Element>,
    elements: usize,
}

impl Builder {
    fn read(&mut self, reader: &mut Reader<&[u8]>) -> Result<Element, SyntaxError> {
        loop {
            match reader.read_event()? {
                Event::Start(start) => {
                    self.open(start.local_name().as_ref())?;
                    check_attributes(&start)?;
                }
                Event::End(_) => self.close()?,
                Event::Text(text) => self.text(&text.xml10_content())?,
                Event::CData(text) => self.text(&text.xml10_content())?,
                Event::GeneralRef(reference) => self.text(&resolve(&reference)?)?,
                Event::Decl(_) | Event::Comment(_) => {}
                Event::Eof if self.open.is_empty() => {
                    return self.root.take().ok_or(SyntaxError::Empty);
                }
                Event::Eof => return Err(SyntaxError::Unclosed),
                Event::Empty(_) | Event::PI(_) | Event::DocType(_) => {
                    return Err(SyntaxError::Unsupported);
                }
            }
        }
    }

    fn open(&mut self, name: &str) -> Result<(), SyntaxError> {
        self.elements += 1;
        if self.open.is_empty() && self.root.is_some() {
            return Err(SyntaxError::OutsideRoot);
        }
        if self.open.len() >= MAX_DEPTH {
            return Err(SyntaxError::TooDeep);
        }
        if self.elements > MAX_ELEMENTS {
            return Err(SyntaxError::TooMany);
        }
        self.open.push(Element {
            name: name.to_owned(),
            ..Element::default()
        });
        Ok(())
    }

    fn close(&mut self) -> Result<(), SyntaxError> {
        let closed = self.open.pop().ok_or(SyntaxError::OutsideRoot)?;
        match self.open.last_mut() {
            Some(parent) => parent.children.push(closed),
            None => self.root = Some(closed),
        }
        Ok(())
    }

    fn text(&mut self, text: &str) -> Result<(), SyntaxError> {
        match self.open.last_mut() {
            Some(element) => {
                element.text.push_str(text);
                Ok(())
            }
            None if text.trim().is_empty() => Ok(()),
            None => Err(SyntaxError::OutsideRoot),
        }
    }
}

const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_character_of_a_key_can_be_a_reference() {
        let mut root = Element::parse(b"<A><B>&#1;&#xFFFE;&#65535;</B></A>", "A").unwrap();
        assert_eq!(root.require_text("B").unwrap(), "\u{1}\u{FFFE}\u{FFFF}");
    }
    use crate::error::ErrorCode;

    fn text_of(document: &str) -> Result<String, ErrorCode> {
        let mut root = Element::parse(document.as_bytes(), "A").map_err(|e| e.code())?;
        let text = root.require_text("B").map_err(|e| e.code())?;
        root.finish().map_err(|e| e.code())?;
        Ok(text)
    }

    #[test]
    fn well_formed_documents_are_parsed() {
        for (document, text) in [
            ("<A><B>x</B></A>", "x"),
            (
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<A>\n <B>x</B>\n</A>\n",
                "x",
            ),
            ("\u{FEFF}<A><B>x</B></A>", "x"),
            (
                "<A xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><B>x</B></A>",
                "x",
            ),
            ("<s:A xmlns:s=\"urn:s\"><s:B>x</s:B></s:A>", "x"),
            (
                "<A xmlns='a' xmlns='a'><B xml:space='preserve'>x</B></A>",
                "x",
            ),
            (
                "<A xmlns:i='urn:i' i:schemaLocation='a b'><B i:nil='true'/></A>",
                "",
            ),
            ("<A><!-- note --><B>x</B></A>", "x"),
            ("<A><B><![CDATA[<&>]]></B></A>", "<&>"),
            ("<A><B>&lt;&amp;&gt;&quot;&apos;</B></A>", "<&>\"'"),
            ("<A><B>a&#13;b&#x1F980;&#1;</B></A>", "a\rb🦀\u{1}"),
            ("<A><B> a  b </B></A>", " a  b "),
            ("<A><B/></A>", ""),
            ("<A><B></B></A>", ""),
        ] {
            assert_eq!(text_of(document).as_deref(), Ok(text), "{document}");
        }
    }

    #[test]
    fn malformed_documents_are_rejected() {
        let deep = format!("{}{}", "<A>".repeat(21), "</A>".repeat(21));
        let deeper = "<A>".repeat(100_000);
        let wide = format!("<A>{}<B>x</B></A>", "<C/>".repeat(MAX_ELEMENTS));
        for document in [
            "",
            "not xml",
            "<A>",
            "<A><B>x</A></B>",
            "<A><B>x</B></A><A/>",
            "<A><B>x</B></A>text",
            "<Z><B>x</B></Z>",
            "<A/>",
            "<A><B>x</B><B>y</B></A>",
            "<A><B>x</B><C/></A>",
            "<A>text<B>x</B></A>",
            "<A><B><C/></B></A>",
            "<A C='y'><B>x</B></A>",
            "<A><B s3:C='y'/></A>",
            "<A><B C/></A>",
            "<A><B>&unknown;</B></A>",
            "<A><B>&#0;</B></A>",
            "<A><B>&#xD800;</B></A>",
            "<A><B>& x</B></A>",
            "<!DOCTYPE A [<!ENTITY e \"x\">]><A><B>&e;</B></A>",
            "<!DOCTYPE A SYSTEM \"file:///etc/passwd\"><A><B>x</B></A>",
            "<?php x ?><A><B>x</B></A>",
            &deep,
            &deeper,
            &wide,
        ] {
            let shown = &document[..document.len().min(60)];
            assert_eq!(text_of(document), Err(ErrorCode::MalformedXML), "{shown}");
        }
        assert!(Element::parse(b"<A>\xFF</A>", "A").is_err());
    }
}
