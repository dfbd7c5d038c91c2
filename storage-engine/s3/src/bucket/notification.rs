//! The bucket notification operations, which configure the events that go to each notification target. `event` delivers them.
//!
//! Source: Amazon S3 API Reference, PutBucketNotificationConfiguration; User Guide, "Configuring event notifications using
//! object key name filtering".
use crate::handler::S3Handler;
use crate::text::printable_document;
use s3s::dto::{
    FilterRule, FilterRuleName, GetBucketNotificationConfigurationInput, GetBucketNotificationConfigurationOutput,
    LambdaFunctionConfiguration, NotificationConfiguration, NotificationConfigurationFilter,
    PutBucketNotificationConfigurationInput, QueueConfiguration, S3KeyFilter, TopicConfiguration,
};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use storage_drive::entropy;
use storage_services::event::{Destination, Notifications, SendRule};

/// The maximum number of notification rules of a bucket, as in S3.
pub(super) const RULES_MAX: usize = 100;
/// The maximum length of a notification rule's ID, in characters.
const ID_CHARS_MAX: usize = 255;

pub async fn get(
    handler: &S3Handler,
    input: GetBucketNotificationConfigurationInput,
) -> S3Result<GetBucketNotificationConfigurationOutput> {
    let held = handler.events.rules(&handler.objects, &input.bucket).await.map_err(|e| handler.unread(e))?;
    let mut output = GetBucketNotificationConfigurationOutput::default();
    for rule in held.rules {
        let SendRule { id, destination, arn, events, prefix, suffix } = rule;
        let (id, filter) = (Some(id), filter(prefix, suffix));
        let events = events.into_iter().map(Into::into).collect();
        match destination {
            Destination::Queue => {
                let queue = QueueConfiguration { events, filter, id, queue_arn: arn };
                output.queue_configurations.get_or_insert_default().push(queue);
            }
            Destination::Topic => {
                let topic = TopicConfiguration { events, filter, id, topic_arn: arn };
                output.topic_configurations.get_or_insert_default().push(topic);
            }
            Destination::Function => {
                let function = LambdaFunctionConfiguration { events, filter, id, lambda_function_arn: arn };
                output.lambda_function_configurations.get_or_insert_default().push(function);
            }
        }
    }
    printable_document(output)
}

pub async fn set(handler: &S3Handler, input: PutBucketNotificationConfigurationInput) -> S3Result<()> {
    let mut rules = rules(input.notification_configuration)?;
    let invalid = |why: String| S3Error::with_message(S3ErrorCode::InvalidArgument, why);
    if rules.rules.len() > RULES_MAX {
        return Err(invalid(format!("A bucket can have at most {RULES_MAX} notification configurations.")));
    }
    if rules.rules.iter().any(|rule| rule.id.chars().count() > ID_CHARS_MAX) {
        return Err(invalid(format!("A notification ID can have at most {ID_CHARS_MAX} characters.")));
    }
    rules.check(&handler.events.targets_of(&input.bucket)).map_err(|why| invalid(why.to_string()))?;
    for rule in rules.rules.iter_mut().filter(|rule| rule.id.is_empty()) {
        rule.id = entropy::id().as_simple().to_string();
    }
    handler.events.set_rules(&handler.objects, &input.bucket, &rules).await.map_err(|e| handler.fail(e))?;
    Ok(())
}

/// Converts the queue, topic and function configurations of a request into one list of notification rules.
pub(super) fn rules(asked: NotificationConfiguration) -> S3Result<Notifications> {
    if asked.event_bridge_configuration.is_some() {
        let why = "EventBridge is not supported. Use a notification target of this store.";
        return Err(s3_error!(NotImplemented, "{why}"));
    }
    let queues = asked.queue_configurations.into_iter().flatten();
    let queues = queues.map(|q| (Destination::Queue, q.id, q.queue_arn, q.events, q.filter));
    let topics = asked.topic_configurations.into_iter().flatten();
    let topics = topics.map(|t| (Destination::Topic, t.id, t.topic_arn, t.events, t.filter));
    let functions = asked.lambda_function_configurations.into_iter().flatten();
    let functions = functions.map(|f| (Destination::Function, f.id, f.lambda_function_arn, f.events, f.filter));
    let rule = |(destination, id, arn, events, filter): (_, Option<String>, _, Vec<s3s::dto::Event>, _)| {
        let (prefix, suffix) = prefix_and_suffix(filter)?;
        let events = events.into_iter().map(|event| event.as_ref().to_owned()).collect();
        Ok(SendRule { id: id.unwrap_or_default(), destination, arn, events, prefix, suffix })
    };
    Ok(Notifications { rules: queues.chain(topics).chain(functions).map(rule).collect::<S3Result<_>>()? })
}

/// Returns the key prefix and suffix of a notification filter. The names of its rules are case-insensitive.
fn prefix_and_suffix(filter: Option<NotificationConfigurationFilter>) -> S3Result<(String, String)> {
    let (mut prefix, mut suffix) = (None, None);
    for rule in filter.and_then(|filter| filter.key).and_then(|key| key.filter_rules).into_iter().flatten() {
        let name = rule.name.as_ref().map_or("", |name| name.as_str()).to_ascii_lowercase();
        let end = match name.as_str() {
            "prefix" => &mut prefix,
            "suffix" => &mut suffix,
            _ => return Err(s3_error!(InvalidArgument, "filter rule name must be either prefix or suffix")),
        };
        if end.replace(rule.value.unwrap_or_default()).is_some() {
            return Err(s3_error!(InvalidArgument, "Cannot specify more than one {name} rule in a filter."));
        }
    }
    Ok((prefix.unwrap_or_default(), suffix.unwrap_or_default()))
}

fn filter(prefix: String, suffix: String) -> Option<NotificationConfigurationFilter> {
    let ends = [(FilterRuleName::PREFIX, prefix), (FilterRuleName::SUFFIX, suffix)];
    let rule = |(name, value): (&'static str, String)| FilterRule {
        name: Some(FilterRuleName::from_static(name)),
        value: Some(value),
    };
    let rules: Vec<FilterRule> = ends.into_iter().filter(|(_, value)| !value.is_empty()).map(rule).collect();
    let key = (!rules.is_empty()).then_some(S3KeyFilter { filter_rules: Some(rules) })?;
    Some(NotificationConfigurationFilter { key: Some(key) })
}
