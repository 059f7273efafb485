//! Brokers that stop, start again, move and take each other's place.

use signpost_remoting::request::{BROKER_HEARTBEAT, GET_BROKER_CLUSTER_INFO, UNREGISTER_BROKER};
use signpost_remoting::{Client, response};
use signpost_testkit::wait::until;

use super::super::answer::Answer;
use super::super::brokers::{Group, members_of, new_address, with};
use super::super::differences::{CUT_IS_NO_END, Difference, LATE_UNREGISTER, NEVER_HALF_VISIBLE};
use super::{DOWN_MAX, Game};
use crate::support::calls::client;

impl Game {
    /// A member unregisters, or is killed, or closes its connections after an error and then reconnects.
    pub(crate) async fn stop(&mut self) {
        if self.groups.iter().map(|group| group.down().len()).sum::<usize>() >= DOWN_MAX {
            return;
        }
        let Some((group, at)) = self.some(Group::up) else { return };
        match self.random.below(10) {
            0..5 => self.unregister(group, at).await,
            // Only the stock name server removes a member that is cut. Only a contributor can bring its topics back.
            9 if self.groups[group].contributor() == Some(at) => self.cut(group, at).await,
            _ => self.kill(group, at).await,
        }
        self.look(group).await;
    }

    /// A member that is down comes back, with its topics or with a few more.
    pub(crate) async fn restart(&mut self) {
        let Some((group, at)) = self.some(Group::down) else { return };
        if self.random.percent(30) {
            self.groups[group].members[at].address = new_address();
        }
        if self.groups[group].up().is_empty() && self.random.percent(50) {
            self.change_some(group, true);
            self.groups[group].bump();
        }
        if self.random.percent(40) {
            self.one_topic_first(group, at).await;
        } else {
            self.start(group, at).await;
        }
    }

    async fn unregister(&mut self, group: usize, at: usize) {
        let request = self.groups[group].request_of(at, UNREGISTER_BROKER);
        self.say(group, at, request.clone()).await;
        self.gone(group, at).await;
        // Sometimes unregister again, when there is nothing left to remove.
        if self.random.percent(30) {
            self.say(group, at, request).await;
            // The stock server unregisters after its answer, which could hit a new registration at the same address.
            self.groups[group].members[at].address = new_address();
        }
        self.left(group, at);
    }

    async fn kill(&mut self, group: usize, at: usize) {
        // Make the last answer a success: a connection that ends after an error does not count as closed by its broker.
        self.say(group, at, self.groups[group].request_of(at, BROKER_HEARTBEAT)).await;
        self.left(group, at);
        self.gone(group, at).await;
    }

    fn left(&mut self, group: usize, at: usize) {
        self.groups[group].members[at].port = None;
        self.groups[group].members[at].wire = None;
        if self.groups[group].up().is_empty() {
            // The rows that operators have changed disappear with the group's last member.
            self.groups[group].touched.clear();
        }
    }

    /// Waits until a member is gone from both name servers, which happens after the answer.
    async fn gone(&mut self, group: usize, at: usize) {
        let of = &self.groups[group];
        let request = members_of(of.cluster, of.name);
        let is_gone = |answer: &Answer| !answer.lists(&of.members[at].address);
        self.sides.until("a broker is gone", &self.tool, request, is_gone).await;
    }

    /// Waits until the stock name server removes a member. Ours must keep it.
    async fn leaves_stock_only(&mut self, group: usize, at: usize, difference: &Difference) {
        let of = &self.groups[group];
        let (who, address) = (members_of(of.cluster, of.name), of.members[at].address.clone());
        until("the stock name server takes it away", || async {
            let (ours, stock) = self.sides.peek(&self.tool, who.clone()).await;
            assert!(ours.lists(&address), "it was taken away");
            if stock.lists(&address) { Err(stock) } else { Ok(()) }
        })
        .await;
        self.sides.meet(difference);
    }

    /// A connection ends after an error, and another one begins.
    async fn cut(&mut self, group: usize, at: usize) {
        let bad = with(self.groups[group].registration(at), "bodyCrc32", Some("1"));
        self.say(group, at, bad).await;
        self.groups[group].members[at].wire = None;
        self.leaves_stock_only(group, at, &CUT_IS_NO_END).await;
        self.clear_operators_topics(group).await;
        // Both apply the whole registration: ours begins a new epoch, and to the stock server the broker is new.
        self.groups[group].bump();
        self.start(group, at).await;
    }

    /// A member opens a new connection before its former one ends, so it is not removed.
    pub(crate) async fn reconnect(&mut self) {
        let Some((group, at)) = self.some(Group::up) else { return };
        let former = self.groups[group].members[at].wire.replace(client());
        if self.groups[group].contributor() == Some(at) {
            self.groups[group].change_any(&mut self.random);
            self.groups[group].bump();
        }
        self.register(group, at).await;
        if self.groups[group].contributor() == Some(at) && self.random.percent(50) {
            self.late_unregistration(former.expect("it was up"), group, at).await;
        } else {
            drop(former);
        }
        self.sync(group, at).await;
    }

    /// The former process unregisters after the new one has registered.
    async fn late_unregistration(&mut self, former: Client, group: usize, at: usize) {
        self.sides.ask(&former, self.groups[group].request_of(at, UNREGISTER_BROKER)).await;
        drop(former);
        self.leaves_stock_only(group, at, &LATE_UNREGISTER).await;
        // Change every topic, because our name server has removed nothing and applies only changed topics.
        self.groups[group].touch_all();
        self.groups[group].bump();
        self.register(group, at).await;
        self.clear_operators_topics(group).await;
    }

    /// The same broker registers from another address, and takes over. Closing its former connection changes nothing.
    pub(crate) async fn take_over(&mut self) {
        let Some((group, at)) = self.some(Group::up) else { return };
        self.groups[group].members[at].address = new_address();
        let former = self.groups[group].members[at].wire.take();
        self.start(group, at).await;
        drop(former);
        self.look(group).await;
    }

    /// A slave comes back as master, at the same address, and the former master as slave.
    pub(crate) async fn promote(&mut self) {
        let without_master = |of: &Group| if of.master().is_none() { of.up() } else { Vec::new() };
        let Some((group, at)) = self.some(without_master) else { return };
        let of = &mut self.groups[group];
        let id = std::mem::take(&mut of.members[at].id);
        let master = (0..of.members.len()).find(|other| *other != at && of.members[*other].id == 0);
        of.members[master.expect("each group has one")].id = id;
        of.touched.clear();
        of.bump();
        of.touch_all();
        self.register(group, at).await;
        self.look(group).await;
    }

    /// An incremental registration that comes before the first whole one.
    async fn one_topic_first(&mut self, group: usize, at: usize) {
        let of = &mut self.groups[group];
        of.members[at].wire = Some(client());
        let one = of.topics.clone().into_iter().take(1).collect();
        let request = of.registration_of(at, one, of.data_version);
        let answer = self.say(group, at, request).await;
        assert_eq!(answer.code, response::SYSTEM_ERROR, "{answer:?}");
        let info = self.tool_request(GET_BROKER_CLUSTER_INFO);
        if self.groups[group].up().len() == 1 {
            self.sides.differ(&self.tool, info, &NEVER_HALF_VISIBLE).await;
        }
        self.start(group, at).await;
    }
}
