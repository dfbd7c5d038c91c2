//! Parses the OpenTelemetry environment variables. Without an endpoint, nothing is exported. An invalid value is an
//! error at startup. A valid but unsupported value is ignored with a warning, as the specification requires.
use super::sampler::Sampler;
use hyper::Uri;
use std::path::PathBuf;

/// Default share of the requests without a trace of their own that are sampled.
const RATIO_DEFAULT: f64 = 0.01;
/// Path that is appended to an endpoint for all signals.
///
/// # Source
/// OpenTelemetry specification, "OTLP Exporter Configuration".
const TRACES_PATH: &str = "v1/traces";

/// How traces are exported.
#[derive(Clone, Debug, PartialEq)]
pub struct ExportSettings {
    /// URL that spans are posted to.
    pub endpoint: String,
    /// The CA of the collector's certificate; `None` uses the system's trust store.
    pub ca: Option<PathBuf>,
    pub sampler: Sampler,
    /// The service name, or `None` if the SDK reads it from the environment.
    pub service: Option<&'static str>,
    /// One message for each variable with an unsupported value, which says what is used instead.
    pub ignored: Vec<String>,
}

/// Samplers of the specification that need a server of their own.
const UNSUPPORTED_SAMPLERS: [&str; 3] = ["jaeger_remote", "parentbased_jaeger_remote", "xray"];

/// A variable with an invalid value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("environment variable {variable}={value}: {why}; {remedy}")]
pub struct Error {
    pub variable: &'static str,
    pub value: String,
    pub why: String,
    pub remedy: &'static str,
}

/// Parses the OpenTelemetry variables, which it reads through `get`. Returns `None` if trace export is not configured.
///
/// # Errors
/// The first variable with an invalid value.
pub fn read(get: impl Fn(&str) -> Option<String>) -> Result<Option<ExportSettings>, Error> {
    // By the specification an empty variable counts as unset.
    let get = |name: &str| get(name).map(|v| v.trim().to_owned()).filter(|v| !v.is_empty());
    // With export switched off, the other variables need not be valid.
    let exporters = get("OTEL_TRACES_EXPORTER").unwrap_or_else(|| "otlp".into());
    if get("OTEL_SDK_DISABLED").is_some_and(|v| v.eq_ignore_ascii_case("true")) || exporters == "none" {
        return Ok(None);
    }
    let Some(endpoint) = endpoint(&get)? else { return Ok(None) };
    protocol(&get)?;
    let mut ignored = Vec::new();
    if !exporters.split(',').any(|name| name.trim() == "otlp") {
        ignored.push(format!("OTEL_TRACES_EXPORTER={exporters}: only otlp is supported, and is used instead"));
    }
    let ca = get("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE").or_else(|| get("OTEL_EXPORTER_OTLP_CERTIFICATE"));
    let is_named = get("OTEL_SERVICE_NAME").is_some()
        || get("OTEL_RESOURCE_ATTRIBUTES")
            .is_some_and(|all| all.split(',').any(|a| a.trim().starts_with("service.name=")));
    let sampler = sampler(&get, &mut ignored)?;
    let service = (!is_named).then_some("isthmus");
    Ok(Some(ExportSettings { endpoint, ca: ca.map(PathBuf::from), sampler, service, ignored }))
}

fn endpoint(get: &impl Fn(&str) -> Option<String>) -> Result<Option<String>, Error> {
    let of_traces = get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").map(|url| ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", url));
    let of_all = || get("OTEL_EXPORTER_OTLP_ENDPOINT").map(|url| ("OTEL_EXPORTER_OTLP_ENDPOINT", url));
    let Some((variable, value)) = of_traces.or_else(of_all) else { return Ok(None) };
    let remedy = "set the collector's URL, such as http://HOST:4318 or https://HOST:4318";
    let refused = |why: String| Error { variable, value: storage_core::redact::redact_url(&value), why, remedy };
    let url: Uri = value.parse().map_err(|e| refused(format!("invalid URL ({e})")))?;
    match url.scheme_str() {
        Some("http" | "https") => {}
        Some(other) => return Err(refused(format!("unsupported scheme {other}"))),
        None => return Err(refused("the URL has no scheme".into())),
    }
    if url.host().is_none_or(str::is_empty) || url.query().is_some() {
        return Err(refused("the URL must have a host and no query string".into()));
    }
    Ok(Some(match variable {
        "OTEL_EXPORTER_OTLP_ENDPOINT" => format!("{}/{TRACES_PATH}", value.trim_end_matches('/')),
        _ => value,
    }))
}

fn protocol(get: &impl Fn(&str) -> Option<String>) -> Result<(), Error> {
    for variable in ["OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"] {
        let Some(value) = get(variable) else { continue };
        if value != "http/protobuf" {
            let why = "only http/protobuf is supported".into();
            let remedy = "unset it and use the collector's HTTP port, which is 4318 by default";
            return Err(Error { variable, value, why, remedy });
        }
        break;
    }
    Ok(())
}

fn sampler(get: &impl Fn(&str) -> Option<String>, ignored: &mut Vec<String>) -> Result<Sampler, Error> {
    let mut named = get("OTEL_TRACES_SAMPLER");
    if let Some(lacking) = named.take_if(|name| UNSUPPORTED_SAMPLERS.contains(&name.as_str())) {
        // The argument of such a sampler means something else, such as an address.
        ignored.push(format!(
            "OTEL_TRACES_SAMPLER={lacking}: not supported; using parentbased_traceidratio with ratio {RATIO_DEFAULT}"
        ));
        return Ok(Sampler::parent_based(RATIO_DEFAULT));
    }
    // With a named sampler the specification says that the default ratio is 1. Without one, the default of isthmus applies.
    let ratio = ratio(get, if named.is_some() { 1.0 } else { RATIO_DEFAULT })?;
    Ok(match named.as_deref() {
        None | Some("parentbased_traceidratio") => Sampler::parent_based(ratio),
        Some("parentbased_always_on") => Sampler::parent_based(1.0),
        Some("parentbased_always_off") => Sampler::parent_based(0.0),
        Some("traceidratio") => Sampler::of_all(ratio),
        Some("always_on") => Sampler::of_all(1.0),
        Some("always_off") => Sampler::of_all(0.0),
        Some(other) => {
            return Err(Error {
                variable: "OTEL_TRACES_SAMPLER",
                value: other.into(),
                why: "unknown sampler".into(),
                remedy: "use parentbased_traceidratio, parentbased_always_on, parentbased_always_off, traceidratio, \
                     always_on or always_off",
            });
        }
    })
}

fn ratio(get: &impl Fn(&str) -> Option<String>, default: f64) -> Result<f64, Error> {
    let variable = "OTEL_TRACES_SAMPLER_ARG";
    let Some(value) = get(variable) else { return Ok(default) };
    match value.parse::<f64>() {
        Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(ratio),
        _ => {
            let why = "invalid sampling ratio".into();
            Err(Error { variable, value, why, remedy: "use a number from 0 to 1, such as 0.01" })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(variables: &[(&str, &str)]) -> Result<Option<ExportSettings>, Error> {
        read(|name| variables.iter().find(|(n, _)| *n == name).map(|(_, v)| (*v).to_owned()))
    }

    #[test]
    fn nothing_is_exported_unless_an_endpoint_is_named() {
        assert_eq!(of(&[]), Ok(None));
        assert_eq!(of(&[("OTEL_TRACES_SAMPLER", "always_on"), ("OTEL_EXPORTER_OTLP_ENDPOINT", " ")]), Ok(None));
        for off in [("OTEL_SDK_DISABLED", "true"), ("OTEL_TRACES_EXPORTER", "none")] {
            assert_eq!(of(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318"), off]), Ok(None));
            assert_eq!(of(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4318"), off]), Ok(None), "nothing is wrong");
        }
    }

    #[test]
    fn what_the_specification_knows_and_we_lack_is_ignored_with_a_warning() {
        let with = |more: (&str, &str)| {
            let address = ("OTEL_TRACES_SAMPLER_ARG", "endpoint=http://localhost:2000");
            let all = [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318"), more, address];
            of(&all[..if more.0 == "OTEL_TRACES_SAMPLER" { 3 } else { 2 }]).expect("it is right").expect("it is on")
        };
        for more in [("OTEL_TRACES_SAMPLER", "xray"), ("OTEL_TRACES_EXPORTER", "zipkin")] {
            let settings = with(more);
            assert_eq!(settings.sampler, Sampler::parent_based(0.01));
            assert!(settings.ignored[0].starts_with(&format!("{}={}: ", more.0, more.1)), "{:?}", settings.ignored);
        }
        assert!(with(("OTEL_TRACES_EXPORTER", "console, otlp")).ignored.is_empty());
    }

    #[test]
    fn an_endpoint_alone_samples_one_request_in_a_hundred() {
        let settings =
            of(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318/")]).expect("it is right").expect("it is on");
        assert_eq!(settings.endpoint, "http://c:4318/v1/traces");
        assert_eq!(settings.sampler, Sampler::parent_based(0.01));
        assert_eq!(settings.service, Some("isthmus"));
        let whole = [("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://c/in"), ("OTEL_SERVICE_NAME", "fra")];
        let settings = of(&whole).expect("it is right").expect("it is on");
        assert_eq!((settings.endpoint.as_str(), settings.service), ("https://c/in", None));
    }

    #[test]
    fn a_sampler_is_the_one_that_is_named() {
        let sampler = |more: &[(&str, &str)]| {
            let all = [&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318")], more].concat();
            of(&all).map(|settings| settings.expect("it is on").sampler)
        };
        assert_eq!(sampler(&[("OTEL_TRACES_SAMPLER_ARG", "0.5")]), Ok(Sampler::parent_based(0.5)));
        assert_eq!(sampler(&[("OTEL_TRACES_SAMPLER", "traceidratio")]), Ok(Sampler::of_all(1.0)));
        assert_eq!(sampler(&[("OTEL_TRACES_SAMPLER", "always_off")]), Ok(Sampler::of_all(0.0)));
    }

    #[test]
    fn what_cannot_be_meant_is_refused_with_its_name_and_what_to_do() {
        let on = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318");
        let cases: [&[(&str, &str)]; 7] = [
            &[("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4318")],
            &[("OTEL_EXPORTER_OTLP_ENDPOINT", "grpc://collector:4317")],
            &[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://")],
            &[("OTEL_TRACES_SAMPLER", "sometimes"), on],
            &[("OTEL_TRACES_SAMPLER_ARG", "1.5"), on],
            &[("OTEL_TRACES_SAMPLER_ARG", "NaN"), on],
            &[("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"), on],
        ];
        for case in cases {
            let message = of(case).expect_err(case[0].1).to_string();
            assert!(message.contains(&format!("{}={}", case[0].0, case[0].1)), "{message}");
            assert!(message.contains("; "), "no remedy: {message}");
        }
    }
}
