//! The guarantees that the in-memory network gives a simulation.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::*;

const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const TWO: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
const SOON: Duration = Duration::from_secs(1);

/// Two hosts with a connection from the first to the second.
async fn connected() -> (Network, Stream, Stream) {
    let network = Network::new(7);
    let one = network.host(ONE);
    let two = network.host(TWO);
    let listener = two.listen(9092).expect("a free port");
    let stream = one.connect("10.0.0.2:9092").await.expect("it is accepted");
    let (accepted, peer) = listener.accept().await;
    assert_eq!(peer.ip(), ONE);
    (network, stream, accepted)
}

#[tokio::test(start_paused = true)]
async fn bytes_arrive_in_order_and_the_end_behind_them() {
    let (_, mut stream, mut accepted) = connected().await;
    for n in 0..100u8 {
        stream.writer.write_all(&[n]).await.expect("sent");
    }
    drop(stream);
    let mut received = Vec::new();
    accepted.reader.read_to_end(&mut received).await.expect("read");
    assert_eq!(received, (0..100).collect::<Vec<u8>>());
}

#[tokio::test(start_paused = true)]
async fn a_cut_link_loses_nothing() {
    let (network, mut stream, mut accepted) = connected().await;
    network.set_link(ONE, TWO, Link { is_cut: true, ..Link::default() });
    stream.writer.write_all(b"late").await.expect("sent");
    let mut received = [0; 4];
    assert!(timeout(SOON, accepted.reader.read_exact(&mut received)).await.is_err());
    // Traffic in the reverse direction still arrives.
    accepted.writer.write_all(b"back").await.expect("sent");
    stream.reader.read_exact(&mut received).await.expect("read");
    network.repair();
    accepted.reader.read_exact(&mut received).await.expect("read");
    assert_eq!(&received, b"late");
}

#[tokio::test(start_paused = true)]
async fn peers_hear_of_a_killed_process_and_not_of_a_lost_machine() {
    let (network, mut stream, mut accepted) = connected().await;
    network.kill(TWO);
    assert_eq!(stream.reader.read(&mut [0]).await.expect("the end"), 0);
    assert!(
        accepted.reader.read(&mut [0]).await.is_err() && stream.writer.write(b"a").await.is_err()
    );
    let one = network.host(ONE);
    let refused = one.connect("10.0.0.2:9092").await.expect_err("nobody listens");
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);

    let (network, mut stream, _accepted) = connected().await;
    network.switch_off(TWO);
    assert!(timeout(SOON, stream.reader.read(&mut [0])).await.is_err());
    stream.writer.write_all(b"a").await.expect("nobody says that it is gone");
    network.host(TWO);
    assert!(stream.reader.read(&mut [0]).await.is_err(), "the next life knows no connection");
}

#[tokio::test(start_paused = true)]
async fn a_full_window_makes_the_writer_wait() {
    let (_, mut stream, mut accepted) = connected().await;
    let bytes = vec![1; 1 << 20];
    assert!(timeout(SOON, stream.writer.write_all(&bytes)).await.is_err());
    let sent = accepted.reader.read(&mut vec![0; 1 << 20]).await.expect("read");
    assert!(sent > 0 && stream.writer.write(b"more").await.expect("there is room") > 0);
}
