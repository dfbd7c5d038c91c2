//! Changes a rule, for `rule set` and `replicate --ordering`.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::resource::CHANGE_TIMEOUT;
use crate::shared::socket::Error;

/// Changes a rule, and returns its file.
pub(crate) async fn change_rule(request: &RequestArgs, query: &[(&str, &str)]) -> Result<String, Error> {
    call(&request.socket, api::CHANGE_RULE).query(query).within(CHANGE_TIMEOUT).send().await
}
