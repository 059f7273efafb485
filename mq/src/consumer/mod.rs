//! Consumers: [`Consumer`] is a member of a group, [`PullConsumer`] reads the queues that it is given.
//!
//! | file | holds |
//! | --- | --- |
//! | `builder.rs`, `settings.rs` | [`ConsumerBuilder`] and the start; the settings, their defaults and their check |
//! | `group.rs`, `pull.rs` | the two consumers; the tasks that run a handler |
//! | `delivery.rs`, `received.rs` | a message that waits for its outcome, retries and dead letters; its content (pure) |
//! | `member.rs` | the task that sends heartbeats and takes and gives up queues; what brokers tell it |
//! | `allocation.rs` | which queues a member reads (pure) |
//! | `held.rs`, `reader.rs` | the state of one queue of this consumer; its task, which locks, pulls and stores progress |
//! | `window.rs` | which messages are open, what the progress is, and whether there is room for more (pure) |
//! | `marks.rs`, `mark_checks.rs` | how a consumer notices that other messages have taken a queue's offsets; when it checks that |
//! | `progress_file.rs` | the progress of a broadcasting consumer |
//!
//! Sources: RocketMQ `DefaultMQPushConsumerImpl`, `RebalanceImpl`, `RebalancePushImpl`, `ProcessQueue`,
//! `PullAPIWrapper`, `ConsumeMessageOrderlyService`.

mod allocation;
mod builder;
mod delivery;
mod group;
mod held;
mod mark_checks;
mod marks;
mod member;
mod progress_file;
mod pull;
mod reader;
mod received;
mod settings;
mod window;

pub use allocation::{Allocation, AllocationFn};
pub use builder::ConsumerBuilder;
pub use delivery::Delivery;
pub use group::Consumer;
pub use held::QueueStatus;
pub use pull::PullConsumer;
pub use received::Received;
