//! Browser uploads (PostObject): a `multipart/form-data` form that carries a signed policy in place
//! of a request signature.
//!
//! The fields come first and have a size limit. The policy's signature, expiry and conditions are
//! all checked before any byte of the file is passed on. The file is then streamed to the store in
//! bounded memory. The bucket always comes from the URL, not from the form. A form without a policy
//! and signature is an anonymous request.
//!
//! A form does not declare the file's length, which is known only at its end. The store therefore
//! gets a stream of the maximum possible length, in which the file is followed by zero padding (a
//! few hundred bytes). `BodyDigests::object_len` gives the file's real length.

mod answer;
mod file;
mod form;
mod policy;
mod reader;

pub use answer::post_object;
pub use file::file_body;
pub use form::{Form, PostObject};
pub use policy::{Policy, SizeRange};
pub use reader::{FilePart, FormReader};

use super::error::{ErrorCode, S3Error};

/// Returns the error for a body that is not a well-formed form.
fn malformed() -> S3Error {
    S3Error::new(ErrorCode::MalformedPOSTRequest).closing()
}
