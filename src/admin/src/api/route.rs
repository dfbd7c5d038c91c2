//! The description of one operation of the admin API. `routes` has the table.
use super::ApiError;
use super::redact::{self, HideKeys};
use crate::operations::Operation;
use bytes::Bytes;
use hyper::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage_api::PoolRequest;
use storage_object::pools::PoolId;

/// Returns the schema of a Rust type.
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// One method of one path.
pub struct Route {
    pub method: Method,
    pub path: &'static str,
    /// The name in the OpenAPI document, the metrics and the audit log.
    pub operation: &'static str,
    pub summary: &'static str,
    /// The actions that a caller needs. The handlers of accounts choose among them.
    pub actions: &'static [&'static str],
    pub parameters: Vec<Parameter>,
    pub request: Option<SchemaOf>,
    pub response: SchemaOf,
    pub handler: Handler,
    /// Rewrites the response for a caller who may not see object keys.
    pub hide_keys: Option<fn(&[u8]) -> Result<Bytes, ApiError>>,
}

/// A query parameter. Its value appears in the audit log, so it cannot be a secret.
pub struct Parameter {
    pub name: &'static str,
    pub description: &'static str,
    pub is_required: bool,
    pub schema: SchemaOf,
}

/// What a request needs, and how the audit log names it.
pub struct Intent {
    pub operation: &'static str,
    pub actions: Vec<&'static str>,
    pub target: String,
}

/// Selects the code that interprets a request.
#[derive(Clone, Copy)]
pub enum Handler {
    /// The request has no body, and goes to the replicator as it is.
    Relay,
    Join,
    Lifecycle,
    ReadHistory,
    Restore,
    Migrate,
    CreateRule,
    ChangePeer,
    ReplicateBucket,
    ReplicateSite,
    Store,
    Locations,
    Trace,
    RequestHistory,
    ListPools,
    ChangePool(fn(PoolId) -> PoolRequest),
    ListAccounts,
    ChangeAccounts,
    ListKeys,
    AddKey,
    AddViewKey,
    ChangeKey,
    RevokeKey,
    CheckAccess,
    GetQuota,
    SetQuota,
    ResolveBucket,
    AssignBucket,
    OpenApi,
}

impl Route {
    /// Describes a relayed route that answers with a `T`.
    pub fn new<T: JsonSchema>(
        Operation { method, path, .. }: Operation<T>,
        operation: &'static str,
        actions: &'static [&'static str],
    ) -> Route {
        Route {
            method,
            path,
            operation,
            summary: "",
            actions,
            parameters: Vec::new(),
            request: None,
            response: SchemaGenerator::subschema_for::<T>,
            handler: Handler::Relay,
            hide_keys: None,
        }
    }

    /// Documents a response to which the admin API adds fields.
    pub fn answering<T: JsonSchema>(self) -> Route {
        Route { response: SchemaGenerator::subschema_for::<T>, ..self }
    }

    pub fn about(self, summary: &'static str) -> Route {
        Route { summary, ..self }
    }

    pub fn required<T: JsonSchema>(self, name: &'static str, description: &'static str) -> Route {
        self.with(Parameter { name, description, is_required: true, schema: SchemaGenerator::subschema_for::<T> })
    }

    pub fn optional<T: JsonSchema>(self, name: &'static str, description: &'static str) -> Route {
        self.with(Parameter { name, description, is_required: false, schema: SchemaGenerator::subschema_for::<T> })
    }

    fn with(mut self, parameter: Parameter) -> Route {
        self.parameters.push(parameter);
        self
    }

    pub fn handler(self, handler: Handler) -> Route {
        Route { handler, ..self }
    }

    /// Gives the route a JSON body, and the handler that reads it.
    pub fn body<T: JsonSchema>(self, handler: Handler) -> Route {
        Route { request: Some(SchemaGenerator::subschema_for::<T>), handler, ..self }
    }

    /// Marks the response, a `T`, as one that can mention object keys.
    pub fn hiding_keys<T: HideKeys + Serialize + DeserializeOwned>(self) -> Route {
        Route { hide_keys: Some(redact::rewrite::<T>), ..self }
    }
}
