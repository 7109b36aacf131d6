//! Parses requests for atomic groups, an extension of S3 whose writes become visible together. The
//! group's id is the value of the query parameter that selects the operation.

use super::{FromRequest, Request};
use crate::error::S3Error;
use crate::header;
use crate::op::{CreateGroupInput, GroupId, GroupInput};

const GROUP_PARAMETER: &str = "x-holdfast-group";

impl FromRequest for CreateGroupInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        // A request with an id was probably meant to commit that group. Reject it, because the
        // client would mistake the 200 of a new group for a successful commit.
        if let Some(id) = request.parameter(GROUP_PARAMETER)? {
            let message = "To commit a group, POST ?x-holdfast-group-commit=ID.";
            return Err(S3Error::invalid_argument(message, GROUP_PARAMETER, id));
        }
        if request.headers.get(&header::COMMIT)?.is_some() {
            let message = "Send x-holdfast-commit with the group's writes or with its commit.";
            return Err(S3Error::invalid_request(message));
        }
        Ok(Self {
            bucket: request.bucket()?,
        })
    }
}

impl FromRequest for GroupInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let group_parameter = request
            .query
            .iter()
            .find(|(name, _)| name.starts_with(GROUP_PARAMETER));
        let id = request
            .query
            .get(group_parameter.map_or(GROUP_PARAMETER, |(name, _)| name))?;
        Ok(Self {
            bucket: request.bucket()?,
            id: GroupId::parse(id.unwrap_or_default())?,
        })
    }
}
