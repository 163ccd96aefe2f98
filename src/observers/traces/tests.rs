//! Sends spans to a mock collector.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use serde_json::Value;

use super::*;

/// A mock collector that answers successive exports with `answers`. The thread returns what it has received.
fn collector(answers: &'static [&'static str]) -> (String, std::thread::JoinHandle<Vec<String>>) {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let thread = std::thread::spawn(move || {
        let serve = |answer: &&str| {
            let (mut stream, _) = socket.accept().expect("an export");
            let mut text = String::new();
            let is_whole = |text: &str| {
                let (head, body) = text.split_once("\r\n\r\n")?;
                let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "))?;
                (body.len() >= length.parse().ok()?).then_some(())
            };
            while is_whole(&text).is_none() {
                let mut piece = [0; 4096];
                let count = stream.read(&mut piece).expect("more");
                assert!(count > 0, "the export is cut: {text}");
                text.extend(piece[..count].iter().map(|byte| char::from(byte & 0x7f)));
            }
            let answer = format!("HTTP/1.1 {answer}\r\nContent-Length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).expect("it is read");
            text
        };
        answers.iter().map(serve).collect()
    });
    (address, thread)
}

fn exporter(address: &str, more: &[(&str, &str)]) -> Exporter {
    let variables =
        [("OTEL_EXPORTER_OTLP_ENDPOINT", address), ("OTEL_BSP_SCHEDULE_DELAY", "60000")];
    let variables =
        variables.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let settings = Settings::read(&variables.collect()).expect("valid").expect("asked for");
    Exporter::start(settings).expect("it starts")
}

fn span(took: RequestTimings, error: Option<ErrorCode>) -> Span {
    let asked = Asked {
        api: "Produce",
        version: 12,
        client_id: Some("orders".into()),
        principal: Principal::user("ann"),
        peer: Ipv4Addr::LOCALHOST.into(),
    };
    Span { asked: Box::new(asked), began: Instant::now(), took, error }
}

#[test]
fn a_collector_gets_requests_with_their_stages() {
    let (address, collector) = collector(&["503 Busy\r\nRetry-After: 0", "200 OK"]);
    let exporter = exporter(&address, &[("OTEL_EXPORTER_OTLP_HEADERS", "api-key=secret")]);
    let took = RequestTimings { queued_us: 10, handled_us: 500, waited_from_us: Some(100) };
    exporter.send(span(took, Some(ErrorCode::NotLeaderOrFollower)));
    exporter.send(span(RequestTimings { handled_us: 5, ..RequestTimings::default() }, None));
    exporter.flush();
    let exports = collector.join().expect("both came");
    assert_eq!(exports[0], exports[1], "it is repeated");
    let (head, body) = exports[1].split_once("\r\n\r\n").expect("a head");
    assert!(head.starts_with("POST /v1/traces HTTP/1.1\r\n"), "{head}");
    assert!(head.lines().any(|line| line == "Api-Key: secret"), "{head}");
    let body: Value = serde_json::from_str(body).expect("it is JSON");
    let spans = body["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array().expect("a list");
    let names: Vec<_> = spans.iter().map(|span| span["name"].as_str().expect("a name")).collect();
    assert_eq!(names, ["Produce", "queue", "local", "remote", "Produce"]);
    let us = |span: &Value| {
        let ns = |key: &str| span[key].as_str().expect("a text").parse::<i64>().expect("a number");
        (ns("endTimeUnixNano") - ns("startTimeUnixNano")) / 1_000
    };
    assert_eq!(spans.iter().map(us).collect::<Vec<_>>(), [510, 10, 100, 400, 5]);
    let is_below = |span: &&Value| span["parentSpanId"] == spans[0]["spanId"];
    assert_eq!(spans.iter().filter(is_below).count(), 3);
    assert_eq!(spans[0]["status"]["code"], 2);
    let attributes = spans[0]["attributes"].to_string();
    for value in ["User:ann", "orders", "127.0.0.1", "NOT_LEADER_OR_FOLLOWER"] {
        assert!(attributes.contains(value), "{value} is not in {attributes}");
    }
}

#[test]
fn a_collector_gets_the_encoding_that_it_takes() {
    for (protocol, answers) in
        [("http/protobuf", &["200 OK"][..]), ("", &["415 Unsupported", "200 OK"][..])]
    {
        let (address, collector) = collector(answers);
        let exporter = exporter(&address, &[("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)]);
        let took = RequestTimings { queued_us: 10, handled_us: 500, waited_from_us: Some(100) };
        exporter.send(span(took, Some(ErrorCode::NotLeaderOrFollower)));
        exporter.flush();
        let export = collector.join().expect("all came").pop().expect("there is one");
        assert!(export.contains("application/x-protobuf") && export.contains("\x2a\x07Produce"));
    }
}

#[test]
fn an_answer_in_json_may_count_refused_spans() {
    let answer = br#"{"partialSuccess": {"rejectedSpans": "3", "errorMessage": "old"}}"#;
    assert_eq!(exporter::refused_in_json(answer), Some((3, "old".to_owned())));
    assert_eq!(exporter::refused_in_json(br#"{"partialSuccess": {}}"#), None);
}

#[test]
fn a_share_of_the_requests_is_traced() {
    let (address, _) = collector(&[]);
    let traced = |share: &str| {
        let sampler = [("OTEL_TRACES_SAMPLER", "traceidratio"), ("OTEL_TRACES_SAMPLER_ARG", share)];
        let exporter = exporter(&address, &sampler);
        (0..1_000).filter(|_| exporter.samples()).count()
    };
    assert_eq!([traced("0"), traced("0.01"), traced("0.25"), traced("1")], [0, 10, 250, 1_000]);
}

#[test]
fn a_request_never_waits_for_the_collector() {
    // This collector accepts connections, and never responds.
    let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let bounds = [("OTEL_BSP_MAX_QUEUE_SIZE", "4"), ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1")];
    let exporter = exporter(&address, &bounds);
    let began = Instant::now();
    (0..10_000).for_each(|_| exporter.send(span(RequestTimings::default(), None)));
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "it is far below the time limit of an export"
    );
}
