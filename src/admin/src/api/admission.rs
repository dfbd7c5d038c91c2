//! Decides from the caller's actions how much of a request body is read and parsed.
use super::route::{Handler, Route};
use super::{ApiError, ErrorCode, accounts, self_service};
use bytes::Bytes;
use storage_s3::admin::{AdminBody, AdminCall, Caller, IMPORT_BYTES_MAX, JsonLimit};

/// The largest request body, except for an import of accounts.
const BODY_BYTES_MAX: usize = 2 << 20;
/// How much is read from a caller without the necessary action, only to record what was attempted.
const DENIED_BODY_BYTES_MAX: usize = 4 << 10;
/// How much of an account request is searched for its kind.
const KIND_BYTES_MAX: usize = 256;

/// What is known about a request before its body is read. The parsed request is authorized again.
pub struct Admission {
    operation: &'static str,
    /// The admin actions of which the caller needs at least one.
    actions: Vec<&'static str>,
    limit: JsonLimit,
    bytes_max: usize,
    /// Whether the caller lacks the action, but may use the route for its own keys.
    is_self_service: bool,
}

impl Admission {
    pub fn of(call: &AdminCall, route: &Route) -> Admission {
        let limit = if matches!(route.handler, Handler::Migrate) { JsonLimit::Import } else { JsonLimit::Document };
        let is_self_service =
            matches!(route.handler, Handler::ListKeys | Handler::AddKey | Handler::AddViewKey | Handler::ChangeKey)
                && route
                    .actions
                    .iter()
                    .all(|action| !call.caller.may(action) && self_service::admit(call, action).is_ok());
        let bytes_max = match route.request {
            Some(_) if is_self_service => self_service::BODY_BYTES_MAX,
            Some(_) => BODY_BYTES_MAX,
            None => DENIED_BODY_BYTES_MAX,
        };
        Admission { operation: route.operation, actions: route.actions.to_vec(), limit, bytes_max, is_self_service }
    }

    /// Reads the body, and checks that parsing it stays within the memory that was reserved.
    pub async fn read(&mut self, caller: &Caller, route: &Route, mut body: AdminBody) -> Result<Bytes, ApiError> {
        if matches!(route.handler, Handler::ChangeAccounts) && self.admits(caller) {
            self.narrow(body.peek(KIND_BYTES_MAX).await?);
        }
        let bytes_max = if self.admits(caller) { self.bytes_max } else { DENIED_BODY_BYTES_MAX };
        let body = body.read_as(self.limit, bytes_max).await?;
        self.limit.check(&body).map_err(|error| ApiError::new(ErrorCode::RequestTooLarge, error))?;
        Ok(body)
    }

    /// Returns the error for a request that could not be read or parsed. A denial takes precedence.
    pub fn refuse(&self, caller: &Caller, error: ApiError) -> ApiError {
        caller.name_operation(self.operation);
        if self.admits(caller) {
            error
        } else {
            caller.require(&self.actions).map_or_else(ApiError::denied, |()| error)
        }
    }

    fn admits(&self, caller: &Caller) -> bool {
        self.is_self_service || self.actions.iter().any(|action| caller.may(action))
    }

    /// Applies the kind of an account request, which is the first string of its body.
    fn narrow(&mut self, start: &[u8]) {
        match start.split(|byte| *byte == b'"').nth(1).unwrap_or_default() {
            b"add_policy" => (self.operation, self.actions) = ("AddPolicy", vec!["admin:CreatePolicy"]),
            b"replace" | b"follow" => {
                (self.operation, self.actions) = ("ImportAccounts", vec!["admin:ImportIAM"]);
                (self.limit, self.bytes_max) = (JsonLimit::Import, IMPORT_BYTES_MAX);
            }
            _ => self.actions.retain(|action| !accounts::LIST.contains(action)),
        }
    }
}
