//! Checks the manual, the references and the binary against the product. `bin/api-check` compares them with the last release.
mod binary;
mod fields;
mod manual;
mod routes;
mod source_code;
