//! Tests of the simulated world itself: small programs that run on it before any seed does.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_chaos::random::Random;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, sleep};

use super::net::HostId;
use super::stream::Nic;
use super::{Death, Ended, World};

const SERVER: HostId = 1;
const CLIENT: HostId = 2;
const PORT: u16 = 80;

/// What the programs saw, each with its own clock's milliseconds.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<(String, u64)>>>);

impl Seen {
    fn note(&self, what: impl Into<String>, since: Instant) {
        let at_ms = since.elapsed().as_millis() as u64;
        self.0.lock().push((what.into(), at_ms));
    }

    fn take(&self) -> Vec<(String, u64)> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// Runs all these tests, with several seeds.
pub(crate) fn all() {
    for seed in 1..=10 {
        for proof in [frozen, cut, refused, deaths, clocks] {
            assert!(std::panic::catch_unwind(|| proof(seed)).is_ok(), "with seed {seed}");
        }
    }
}

/// Lets this many milliseconds pass. Returns what was noted since the last look.
fn run(world: &mut World, ms: u64, seen: &Seen) -> Vec<(String, u64)> {
    for _ in 0..ms {
        assert_eq!(world.step(), [], "programs have ended");
    }
    seen.take()
}

/// Notes each line that it reads, and how the connection ended. It writes each line back.
async fn note_lines(mut stream: impl AsyncRead + AsyncWrite + Unpin, seen: Seen, began: Instant) {
    let mut line = [0; 4];
    loop {
        match stream.read_exact(&mut line).await {
            Ok(_) => seen.note(String::from_utf8_lossy(&line), began),
            Err(error) => return seen.note(error.kind().to_string(), began),
        }
        if stream.write_all(&line).await.is_err() {
            return;
        }
    }
}

async fn serve(nic: Nic, seen: Seen) -> Ended {
    let (began, listener) = (Instant::now(), nic.bind(PORT));
    loop {
        let (stream, _) = listener.accept().await.map_err(|error| error.to_string())?;
        tokio::spawn(note_lines(stream, seen.clone(), began));
    }
}

/// Sends a number every ten milliseconds, and notes what comes back.
async fn ask(nic: Nic, seen: Seen) -> Ended {
    let began = Instant::now();
    let stream = nic.dial("server:80").await.map_err(|error| error.to_string())?;
    let (reader, mut writer) = tokio::io::split(stream);
    tokio::spawn(note_lines(tokio::io::join(reader, tokio::io::sink()), seen.clone(), began));
    for number in 0.. {
        if let Err(error) = writer.write_all(format!("{number:04}").as_bytes()).await {
            seen.note(error.kind().to_string(), began);
            break;
        }
        sleep(Duration::from_millis(10)).await;
    }
    std::future::pending().await
}

fn pair(seed: u64) -> (World, Seen, Seen) {
    let mut world = World::new(Random::fork(seed, 0), Duration::from_millis(1), (1_000, 5_000));
    let (served, heard) = (Seen::default(), Seen::default());
    world.boot(SERVER, "server", |nic| serve(nic, served.clone()));
    world.boot(CLIENT, "client", |nic| ask(nic, heard.clone()));
    (world, served, heard)
}

fn numbers_are_in_order(seen: &[(String, u64)], from: usize) -> bool {
    seen.iter().zip(from..).all(|((number, _), expected)| *number == format!("{expected:04}"))
}

/// A frozen host's clock jumps before anything else happens to it.
fn frozen(seed: u64) {
    let (mut world, served, _) = pair(seed);
    let ticks = Seen::default();
    let noted = ticks.clone();
    world.spawn(SERVER, async move {
        let began = Instant::now();
        loop {
            sleep(Duration::from_millis(7)).await;
            noted.note("tick", began);
        }
    });
    let before = run(&mut world, 100, &served);
    assert!(before.len() > 5 && numbers_are_in_order(&before, 0), "{before:?}");
    ticks.take();
    world.freeze(SERVER);
    assert!(run(&mut world, 500, &served).is_empty() && ticks.take().is_empty(), "it went on");
    world.thaw(SERVER);
    let (after, ticked) = (run(&mut world, 2, &served), ticks.take());
    assert!(after.len() > 40 && numbers_are_in_order(&after, before.len()), "{after:?}");
    let jumped = after.iter().chain(&ticked).all(|(_, at_ms)| *at_ms >= 600);
    assert!(jumped && !ticked.is_empty(), "{after:?} {ticked:?}");
}

/// A cut holds back one direction, and loses and reorders nothing.
fn cut(seed: u64) {
    let (mut world, served, heard) = pair(seed);
    run(&mut world, 100, &heard);
    world.net.set_link(SERVER, CLIENT, |link| link.cut = true);
    run(&mut world, 20, &heard);
    // Less than the shortest time after which a stalled connection is given up.
    let (there, back) = (run(&mut world, 100, &served), heard.take());
    assert!(there.len() > 15 && numbers_are_in_order(&there, 0), "{there:?}");
    assert!(back.is_empty(), "{back:?}");
    world.net.repair();
    let back = run(&mut world, 250, &heard);
    assert!(back.len() > 30 && back.windows(2).all(|pair| pair[0].0 < pair[1].0), "{back:?}");
}

/// A firewall rule closes and refuses connections until it is gone.
fn refused(seed: u64) {
    let (mut world, _, heard) = pair(seed);
    run(&mut world, 50, &heard);
    world.net.refuse(SERVER, CLIENT);
    let told = run(&mut world, 20, &heard);
    assert!(told.iter().any(|(what, _)| what.contains("connection reset")), "{told:?}");
    let dial_again = |world: &mut World| {
        world.kill(CLIENT, Death::Killed);
        world.boot(CLIENT, "client", |nic| ask(nic, heard.clone()));
        (0..100).flat_map(|_| world.step()).collect::<Vec<_>>()
    };
    assert_eq!(dial_again(&mut world), [(CLIENT, Err("connection refused".to_owned()))]);
    world.net.repair();
    assert!(dial_again(&mut world).is_empty() && !heard.take().is_empty(), "it is not served");
}

/// Peers notice a killed process, but not a lost machine.
fn deaths(seed: u64) {
    let (mut world, _, heard) = pair(seed);
    run(&mut world, 50, &heard);
    world.kill(SERVER, Death::Killed);
    let told = run(&mut world, 20, &heard);
    assert!(told.iter().any(|(what, _)| what.parse::<u64>().is_err()), "{told:?}");

    let (mut world, served, heard) = pair(seed);
    run(&mut world, 50, &heard);
    world.kill(SERVER, Death::PowerCut);
    run(&mut world, 20, &heard);
    let told = run(&mut world, 500, &heard);
    assert!(told.is_empty(), "{told:?}");
    // After its restart the server knows nothing of the connection.
    world.boot(SERVER, "server", |nic| serve(nic, served));
    let told = run(&mut world, 300, &heard);
    assert!(told.iter().any(|(what, _)| what.contains("connection reset")), "{told:?}");
}

/// A clock runs at the rate that is set, and a jump is seen at once.
fn clocks(seed: u64) {
    let (mut world, served, _) = pair(seed);
    world.set_rate(SERVER, 1_100);
    let (_, at_ms) = run(&mut world, 1_000, &served).pop().expect("something was served");
    assert!((1_080..=1_100).contains(&at_ms), "{at_ms:?}");
    world.jump(SERVER, Duration::from_secs(30));
    let later = run(&mut world, 20, &served);
    assert!((1..=3).contains(&later.len()), "{later:?}");
    assert!(later.iter().all(|(_, at_ms)| *at_ms > 31_000), "{later:?}");
}
