//! PostObject: an upload whose parameters all come from an HTML form.

use super::object::PutObjectInput;

/// The response to a successful form upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SuccessAction {
    /// A 303 redirect to this URL, with the bucket, key and ETag appended.
    Redirect(String),
    /// 200 without a body.
    Ok,
    /// 201 with an XML document.
    Created,
    /// 204 without a body.
    NoContent,
}

/// PostObject. The file is passed separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostObjectInput {
    /// The equivalent PutObject.
    pub put: PutObjectInput,
    /// The response to send on success.
    pub success: SuccessAction,
}
