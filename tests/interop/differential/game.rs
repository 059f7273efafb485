//! The state of a run, and what brokers do in it: [`registrations`], [`lives`]. [`tools`] has what
//! operators and clients do.

mod lives;
mod registrations;
pub(crate) mod tools;

use signpost_chaos::random::Random;
use signpost_remoting::{Client, ExtFields, RemotingCommand, request, response};

use super::answer::Answer;
use super::brokers::{Group, groups};
use super::differences::Difference;
use super::sides::Sides;
use crate::support::calls::client;

/// How many brokers may be down at a time: too few to trigger the mass-expiry brake.
const DOWN_MAX: usize = 3;

pub(crate) struct Game {
    pub(crate) sides: Sides,
    pub(crate) random: Random,
    groups: Vec<Group>,
    /// Sends the requests of operators and clients.
    tool: Client,
}

impl Game {
    /// Starts and registers every member of every group.
    pub(crate) async fn begin(sides: Sides, mut random: Random) -> Self {
        let mut game = Self { sides, groups: groups(&mut random), random, tool: client() };
        for group in 0..game.groups.len() {
            for at in 0..game.groups[group].members.len() {
                game.start(group, at).await;
            }
        }
        game
    }

    /// Picks one of the members that `which` selects in any group. Returns the index of the group and of the member.
    fn some<I: IntoIterator<Item = usize>>(
        &mut self,
        which: fn(&Group) -> I,
    ) -> Option<(usize, usize)> {
        let groups = self.groups.iter().enumerate();
        let members =
            groups.flat_map(|(of, group)| which(group).into_iter().map(move |at| (of, at)));
        let all: Vec<(usize, usize)> = members.collect();
        (!all.is_empty()).then(|| *self.random.pick(&all))
    }

    /// Sends a request on a member's connection, and compares.
    async fn say(&mut self, group: usize, at: usize, request: RemotingCommand) -> Answer {
        let wire = self.groups[group].members[at].wire.as_ref().expect("it is up");
        self.sides.ask(wire, request).await
    }

    /// Sends a one-way request on a member's connection.
    async fn tell(&mut self, group: usize, at: usize, request: RemotingCommand) {
        let wire = self.groups[group].members[at].wire.as_ref().expect("it is up");
        self.sides.tell(wire, request).await;
    }

    /// Registers a member with all its topics, and expects success.
    async fn register(&mut self, group: usize, at: usize) {
        if self.groups[group].contributor() == Some(at)
            && self.groups[group].members[at].stored != self.groups[group].data_version
        {
            self.groups[group].change_touched();
        }
        let request = self.groups[group].registration(at);
        let answer = self.say(group, at, request).await;
        assert_eq!(answer.code, response::SUCCESS, "refused: {answer:?}");
        self.registered(group, at);
    }

    fn registered(&mut self, group: usize, at: usize) {
        self.groups[group].members[at].stored = self.groups[group].data_version;
    }

    /// The other members register what the contributor has changed. Then both name servers must show the same group.
    async fn sync(&mut self, group: usize, but: usize) {
        for at in self.groups[group].up().into_iter().filter(|at| *at != but) {
            self.register(group, at).await;
        }
        self.look(group).await;
    }

    /// Starts a member, and registers it on a new connection.
    async fn start(&mut self, group: usize, at: usize) {
        let alone = self.groups[group].up().is_empty();
        self.groups[group].members[at].listen();
        self.groups[group].members[at].wire = Some(client());
        if alone || self.groups[group].contributor() == Some(at) {
            // Both name servers apply every topic of this registration.
            self.groups[group].touched.clear();
        }
        self.registered(group, at);
        self.register(group, at).await;
        self.look(group).await;
    }

    /// Asserts that the two name servers return different routes for this topic, as intended.
    async fn differs_in_route(&mut self, difference: &Difference, topic: &str) {
        let request = self.tool_request(request::GET_ROUTEINFO_BY_TOPIC);
        let request = request.with_ext(ExtFields::new().with("topic", topic));
        self.sides.differ(&self.tool, request, difference).await;
    }
}
