use std::time::Instant;

use signpost_testkit::wait::{PATIENCE, until_true};

use super::*;

/// What the log's file or reader does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Takes,
    /// Blocks the writer.
    Blocks,
    /// Takes this many bytes more, then has no room.
    Full(usize),
    /// Returns `WouldBlock`, like a non-blocking file that is full.
    NotNow,
}

#[derive(Debug, Clone)]
struct Log {
    behaviour: Arc<Mutex<Behaviour>>,
    written: Arc<Mutex<Vec<u8>>>,
}

impl Log {
    fn set(&self, behaviour: Behaviour) {
        *self.behaviour.lock() = behaviour;
    }

    fn text(&self) -> String {
        String::from_utf8(self.written.lock().clone()).expect("text")
    }

    async fn until_it_ends_with(&self, end: &str) {
        until_true(end, || self.text().ends_with(end)).await;
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        while *self.behaviour.lock() == Behaviour::Blocks {
            thread::sleep(Duration::from_millis(1));
        }
        let taken = match &mut *self.behaviour.lock() {
            Behaviour::NotNow => return Err(io::ErrorKind::WouldBlock.into()),
            Behaviour::Full(0) => return Err(io::ErrorKind::StorageFull.into()),
            Behaviour::Full(room) => {
                let taken = bytes.len().min(*room);
                *room -= taken;
                taken
            }
            _ => bytes.len(),
        };
        self.written.lock().write(&bytes[..taken])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn start(behaviour: Behaviour) -> (Log, Arc<LogQueue>) {
    let log = Log { behaviour: Arc::new(behaviour.into()), written: Arc::default() };
    let notice = Box::new(|count, why: &str| format!("{count} lost: {why}\n"));
    (log.clone(), LogQueue::start(log, notice).expect("a thread"))
}

fn say(mut queue: &LogQueue, line: &str) {
    queue.write_all(line.as_bytes()).expect("it never fails");
}

#[test]
fn lines_arrive_in_their_order_and_a_flush_waits_for_them() {
    let (log, queue) = start(Behaviour::Takes);
    let lines: String = (0..1000).map(|n| format!("line {n}\n")).collect();
    lines.split_inclusive('\n').for_each(|line| say(&queue, line));
    queue.flush(PATIENCE);
    assert_eq!(log.text(), lines);
}

#[tokio::test]
async fn who_logs_never_waits_for_a_reader_and_what_is_lost_is_counted_in_its_place() {
    let (log, queue) = start(Behaviour::Blocks);
    let long = "x".repeat(1023);
    let all = 3 * WAITING_BYTES_MAX / (long.len() + 1);
    (0..all).for_each(|_| say(&queue, &format!("{long}\n")));
    queue.put_urgent(b"the last words\n".to_vec());
    let begun = Instant::now();
    queue.flush(Duration::from_millis(20));
    assert!(begun.elapsed() < PATIENCE, "a flush ends although nobody reads");
    log.set(Behaviour::Takes);
    log.until_it_ends_with("the last words\n").await;
    let text = log.text();
    let arrived = text.lines().filter(|line| *line == long).count();
    assert!(arrived * (long.len() + 1) <= WAITING_BYTES_MAX + long.len() + 1, "{arrived} waited");
    let notice = format!("{} lost: they were not read in time", all - arrived);
    assert_eq!(text.lines().nth(arrived), Some(&*notice), "after what came before them");
    // The queue works normally again.
    say(&queue, "and on\n");
    log.until_it_ends_with("the last words\nand on\n").await;
}

#[tokio::test]
async fn urgent_lines_are_bounded_too() {
    let (log, queue) = start(Behaviour::Blocks);
    let line = format!("{}\n", "x".repeat(1023));
    // Each request that ends in a panic adds one urgent line.
    for _ in 0..3 * WAITING_BYTES_MAX / line.len() {
        queue.put_urgent(line.clone().into_bytes());
    }
    let waiting = queue.state.lock().waiting_bytes;
    // A notice of lost lines may come on top.
    assert!(waiting <= 2 * WAITING_BYTES_MAX + line.len(), "{waiting} bytes wait");
    queue.flush(Duration::ZERO);
    log.set(Behaviour::Takes);
    log.until_it_ends_with(" lost: they were not read in time\n").await;
}

#[tokio::test]
async fn a_full_disk_fails_nobody_and_is_told_when_there_is_room_again() {
    let (log, queue) = start(Behaviour::Full(7));
    say(&queue, "one\n");
    say(&queue, "two is cut off\n");
    say(&queue, "three\n");
    queue.flush(PATIENCE);
    assert_eq!(log.text(), "one\ntwo");
    log.set(Behaviour::Takes);
    // The notice must come without a new log line, because the next line may be far off.
    let told = format!("one\ntwo\n2 lost: {}\n", io::Error::from(io::ErrorKind::StorageFull));
    until_true(&told, || log.text() == told).await;
    log.set(Behaviour::Full(0));
    say(&queue, "four\n");
    queue.flush(PATIENCE);
    log.set(Behaviour::Takes);
    say(&queue, "five\n");
    queue.flush(PATIENCE);
    assert!(log.text().ends_with("\nfive\n"), "{}", log.text());
}

#[test]
fn a_file_that_does_not_block_gets_its_lines_when_it_has_room() {
    let (log, queue) = start(Behaviour::NotNow);
    say(&queue, "one\n");
    queue.flush(Duration::from_millis(20));
    log.set(Behaviour::Takes);
    queue.flush(PATIENCE);
    assert_eq!(log.text(), "one\n");
}
