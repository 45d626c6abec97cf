//! Problems in the status of a gRPC call.

use crate::Problem;
use prost::Message as _;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// The metadata key of the problem for which a call has failed.
const PROBLEM_KEY: &str = "codis-problem-bin";

/// Adds the problem for which a call has failed to its status.
#[must_use]
pub fn attach(mut status: Status, problem: &Problem) -> Status {
    let value = MetadataValue::from_bytes(&problem.encode_to_vec());
    status.metadata_mut().insert_bin(PROBLEM_KEY, value);
    status
}

/// The problem that [`attach`] has added.
#[must_use]
pub fn attached(status: &Status) -> Option<Problem> {
    Problem::decode(status.metadata().get_bin(PROBLEM_KEY)?.to_bytes().ok()?).ok()
}

/// The status of a call that fails for now because of this problem.
#[must_use]
pub fn unavailable(problem: &Problem) -> Status {
    attach(Status::unavailable(&problem.text), problem)
}
