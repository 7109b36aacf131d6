//! A sequential writer for XML responses.

use std::fmt::Write as _;

use holdfast_model::timestamp::Timestamp;

use crate::encode::is_forbidden_in_xml;

/// The namespace of S3's documents. Error documents have none.
pub const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// An XML document under construction.
#[derive(Debug)]
pub struct XmlWriter {
    text: String,
}

impl XmlWriter {
    /// Starts a document with the XML declaration.
    pub fn new() -> Self {
        Self {
            text: "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned(),
        }
    }

    /// Builds a document whose root is in S3's namespace. `fill` writes the root's content.
    pub fn document(root: &str, fill: impl FnOnce(&mut Self)) -> String {
        let mut xml = Self::new();
        xml.put(&["<", root, " xmlns=\"", NAMESPACE, "\">"]);
        fill(&mut xml);
        xml.put(&["</", root, ">"]);
        xml.text
    }

    /// Writes a root element in S3's namespace that contains only text.
    pub fn leaf_in_namespace(&mut self, name: &str, text: &str) {
        self.put(&["<", name, " xmlns=\"", NAMESPACE, "\""]);
        if text.is_empty() {
            self.put(&["/>"]);
            return;
        }
        self.put(&[">"]);
        self.escape(text);
        self.put(&["</", name, ">"]);
    }

    /// Writes an element with child elements.
    #[inline]
    pub fn element(&mut self, name: &str, fill: impl FnOnce(&mut Self)) {
        self.put(&["<", name, ">"]);
        fill(self);
        self.put(&["</", name, ">"]);
    }

    /// Writes an element with an `xsi:type` attribute.
    pub fn typed_element(&mut self, name: &str, kind: &str, fill: impl FnOnce(&mut Self)) {
        let instance = "http://www.w3.org/2001/XMLSchema-instance";
        self.put(&[
            "<",
            name,
            " xmlns:xsi=\"",
            instance,
            "\" xsi:type=\"",
            kind,
            "\">",
        ]);
        fill(self);
        self.put(&["</", name, ">"]);
    }

    /// Writes an element with text. As at AWS, an empty element has an end tag too, because naive
    /// parsers search for it.
    #[inline]
    pub fn leaf(&mut self, name: &str, text: &str) {
        self.put(&["<", name, ">"]);
        self.escape(text);
        self.put(&["</", name, ">"]);
    }

    /// Writes an element whose text is enclosed in double quotes.
    #[inline]
    pub fn quoted_leaf(&mut self, name: &str, text: &str) {
        self.put(&["<", name, ">&quot;"]);
        self.escape(text);
        self.put(&["&quot;</", name, ">"]);
    }

    /// Writes an element with text, if `text` is present.
    pub fn leaf_if(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.leaf(name, text);
        }
    }

    /// Writes an element with a number.
    #[inline]
    pub fn number(&mut self, name: &str, number: u64) {
        self.put(&["<", name, ">"]);
        let _infallible = write!(self.text, "{number}");
        self.put(&["</", name, ">"]);
    }

    /// Writes an element with a timestamp, truncated to whole seconds.
    #[inline]
    pub fn time(&mut self, name: &str, time: Timestamp) {
        let text = Timestamp::from_ms(time.as_seconds() * 1000).iso8601_bytes();
        self.unescaped_leaf(name, str::from_utf8(&text).unwrap_or_default());
    }

    /// Writes an element without escaping. The text must not be empty or contain markup.
    #[inline(always)]
    pub(super) fn unescaped_leaf(&mut self, name: &str, text: &str) {
        self.put(&["<", name, ">", text, "</", name, ">"]);
    }

    /// Reserves memory for `bytes` more bytes.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.text.reserve(bytes);
    }

    /// Writes an element with `true` or `false`.
    pub fn boolean(&mut self, name: &str, value: bool) {
        self.leaf(name, if value { "true" } else { "false" });
    }

    /// Returns the document.
    pub fn finish(self) -> String {
        self.text
    }

    // When this is inlined, pieces of known length need no call to `memcpy`.
    #[inline(always)]
    fn put(&mut self, pieces: &[&str]) {
        for piece in pieces {
            self.text.push_str(piece);
        }
    }

    /// Appends escaped text.
    ///
    /// A carriage return is written as a character reference, because a parser would convert it to
    /// a newline. Characters that XML can't represent become U+FFFD. Otherwise the client could not
    /// parse the document, and would believe that a successful operation had failed. Listings
    /// URL-encode such names instead.
    fn escape(&mut self, text: &str) {
        if is_plain(text) {
            return self.text.push_str(text);
        }
        for character in text.chars() {
            match character {
                '&' => self.text.push_str("&amp;"),
                '<' => self.text.push_str("&lt;"),
                '>' => self.text.push_str("&gt;"),
                '"' => self.text.push_str("&quot;"),
                '\r' => self.text.push_str("&#13;"),
                forbidden if is_forbidden_in_xml(forbidden) => {
                    self.text.push(char::REPLACEMENT_CHARACTER)
                }
                plain => self.text.push(plain),
            }
        }
    }
}

/// Returns whether the text is printable ASCII without markup. There is no early exit, so that the
/// loop is vectorised.
fn is_plain(text: &str) -> bool {
    text.bytes().fold(true, |is_plain, byte| {
        is_plain
            & (b' '..=b'~').contains(&byte)
            & (byte != b'&')
            & (byte != b'<')
            & (byte != b'>')
            & (byte != b'"')
    })
}

impl Default for XmlWriter {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_so_that_it_reads_back() {
        let mut xml = XmlWriter::new();
        xml.element("A", |xml| {
            xml.leaf("B", "a<b>&\"c\"'\r\n\u{1}é🦀");
            xml.leaf("C", "");
            xml.number("D", 7);
            xml.boolean("E", true);
            xml.leaf_if("F", None);
        });
        assert_eq!(
            xml.finish(),
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<A><B>a&lt;b&gt;&amp;&quot;c&quot;'&#13;\n\
             \u{FFFD}é🦀</B><C></C><D>7</D><E>true</E></A>"
        );
    }
}
