//! Generates `docs/reference/openapi.json`, which fleetd serves: `UPDATE=1 cargo test -p api openapi`.
//!
//! The generator is a test, so that fleetd and fleetctl need not include schemars.

pub(crate) mod parameter;
pub(super) mod signature;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::Route;

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let in_path = route.path.split(['{', '}']).skip(1).step_by(2).map(|name| {
        let kind = if name == "number" {
            "integer"
        } else {
            "string"
        };
        json!({"name": name, "in": "path", "required": true, "schema": {"type": kind}})
    });
    let mut operation = json!({
        "operationId": route.signature.name,
        "summary": without_links(route.text.trim()),
        "tags": [route.path.split(['/', '.']).nth(1)],
        "x-role": route.role,
        "parameters": Vec::from_iter(in_path.chain(route.signature.query.clone())),
    });
    for status in ["4XX", "5XX"] {
        operation["responses"][status] = json!({"$ref": "#/components/responses/Error"});
    }
    (route.signature.response)(schemas, &mut operation["responses"]);
    // the signature describes a request body in the form of a response, under the status 200
    let mut request = Value::Null;
    (route.signature.request)(schemas, &mut request);
    if let Some(body) = request.get("200") {
        operation["requestBody"] = json!({"required": true, "content": body["content"]});
    }
    operation
}

fn without_links(text: &str) -> String {
    let parts = text
        .split_once("](")
        .and_then(|(before, after)| before.rsplit_once('[').zip(after.split_once(')')));
    parts.map_or(text.to_owned(), |((before, label), (_, after))| {
        without_links(&[before, label, after].concat())
    })
}

/// Removes what only makes sense in Rust: links to items, sizes of numbers, and the values of `Default`.
fn tidy(schema: &mut Schema) {
    schema.remove("default");
    if schema
        .get("format")
        .is_some_and(|format| format.as_str().is_some_and(|name| name.contains("int")))
    {
        schema.insert("format".to_owned(), "int64".into());
    }
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = without_links(text).replace('\n', " ");
    }
}

#[test]
fn the_description_has_every_route() {
    let mut settings = SchemaSettings::draft2020_12().with_transform(RecursiveTransform(tidy));
    settings.definitions_path = "/components/schemas".into();
    let (mut schemas, mut paths) = (settings.into_generator(), Value::Null);
    for (prefix, routes) in super::all()
        .iter()
        .filter(|(prefix, _)| prefix.starts_with("/fleet/"))
    {
        for route in routes {
            paths[format!("{prefix}{}", route.path)][route.method.as_str().to_lowercase()] =
                operation(route, &mut schemas);
        }
    }
    let error = json!({"application/json": {"schema": schemas.subschema_for::<api_types::v1::ErrorBody>()}});
    let description = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Flotilla",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Later releases may add routes, fields and values. A missing field is empty, zero or \
                false. `x-role` is the least role that may use a route. `x-itemSchema` describes each line of a \
                stream; empty lines show that it is alive. The header `Fleet-Strict: 1` turns warnings into \
                refusals, except those that `Fleet-Allow` names. An answer without a field for warnings has \
                them in headers `Fleet-Warning`, percent-encoded.",
        },
        "security": [{"user": []}, {}],
        "paths": paths,
        "components": {
            "securitySchemes": {"user": {"type": "mutualTLS", "description": "From a user's file; /run/fleet.sock needs none"}},
            "responses": {"Error": {"description": "The request has failed", "content": error}},
            "schemas": schemas.take_definitions(true),
        },
    });
    testkit::scenario::check(
        "../../../docs/reference/openapi.json".as_ref(),
        &format!("{description:#}\n"),
    );
}
