//! What the leader does with a change of access control: it checks what the table itself does not, and asks the members
//! before the rules are enforced.

use std::time::Duration;

use futures_util::future::join_all;
use signpost_api::{MemberProblem, Refusals};
use signpost_raft::machine::Term;
use signpost_remoting::signature::SHIPPED_SECRET;
use tokio::time::Instant;

use super::NameService;
use super::forwarding::answer_in;
use super::request::Request;
use crate::access::{AccessChange, AccessMode, AccessRole, BrokersKey, Caller, Proof, merge};
use crate::answers::{ModeChange, ReplicaAccess, Written};
use crate::errors::{ServiceError, Unavailable, require, require_text};
use crate::routes::command::RouteCommand;

/// How long a member has to say what it has refused.
const PATIENCE: Duration = Duration::from_secs(2);
/// The longest name of a credential, an AccessKey or a certificate, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// All secrets of a credential are in one row, and a row must fit into a record.
const SECRET_BYTES_MAX: usize = 1024;
const CREDENTIALS_MAX: usize = 10_000;
/// How many proofs, and how many patterns of broker names, a credential may have.
const PARTS_MAX: usize = 100;

impl NameService {
    /// Changes the access table as the leader.
    pub(super) async fn lead_access_change(
        &self,
        caller: &Caller,
        change: AccessChange,
        deadline: Instant,
    ) -> Result<Written, ServiceError> {
        let term = self.rounds.caught_up_term(deadline).await?;
        self.write_access_change(caller, change, term, deadline).await
    }

    /// Checks and writes a change. The tables must hold all writes of the terms before `term`.
    async fn write_access_change(
        &self,
        caller: &Caller,
        change: AccessChange,
        term: Term,
        deadline: Instant,
    ) -> Result<Written, ServiceError> {
        self.require_finished_upgrade()?;
        self.check_change(&change)?;
        // The debug form of a change shows no secret.
        let shown = format!("{change:?}");
        let command = RouteCommand::ChangeAccess(change);
        let written = self.proposals.write(caller, command, Some(term), deadline).await?;
        if written.changed > 0 {
            let (by, index) = (&caller.identity, written.index);
            tracing::info!(%by, index, change = shown, "access control was changed");
        }
        Ok(written)
    }

    /// Changes the mode as the leader. The rules are only enforced if no member has calls that would then be refused,
    /// unless the caller insists. This cannot lock the caller out, because the call needs an administrator in every mode.
    pub(super) async fn lead_mode_change(
        &self,
        caller: &Caller,
        ModeChange { mode, anonymous_reads, force }: ModeChange,
        deadline: Instant,
    ) -> Result<Written, ServiceError> {
        let term = self.rounds.caught_up_term(deadline).await?;
        self.require_finished_upgrade()?;
        let begins =
            mode == Some(AccessMode::Enforced) && self.access.mode() != AccessMode::Enforced;
        if begins && !force {
            let reasons = reasons_against(&self.ask_members(false, deadline).await);
            if !reasons.is_empty() {
                let why =
                    format!("not enforced: {}; --force enforces it anyway", reasons.join("; "));
                return Err(Unavailable::Refused(why).into());
            }
        }
        let is_enforced = mode.unwrap_or(self.access.mode()) == AccessMode::Enforced;
        let closes_reads = anonymous_reads == Some(false)
            && self.published.peek().tables.access().settings().anonymous_reads;
        if is_enforced && closes_reads && !force {
            let why = "not changed: reads without a credential were not observed, and clients may lose their routes. \
                       `signpost access mode observe --anonymous-reads off` lists them, but allows all calls until \
                       you enforce access control again. --force refuses such reads at once";
            return Err(Unavailable::Refused(why.into()).into());
        }
        let change = AccessChange::SetMode { mode, anonymous_reads };
        self.write_access_change(caller, change, term, deadline).await
    }

    /// Checks what the table itself does not: names, secrets and limits.
    fn check_change(&self, change: &AccessChange) -> Result<(), ServiceError> {
        let view = self.published.load();
        let table = view.tables.access();
        let check_key = |credential: &str, access_key: &str, sealed| {
            require_text("accessKey", access_key, NAME_BYTES_MAX)?;
            let secret = self.access.secrets.decrypt_new(credential, access_key, sealed)?;
            let fits = (1..=SECRET_BYTES_MAX).contains(&secret.expose().len());
            require(fits, "secretKey", format_args!("1 to {SECRET_BYTES_MAX} bytes"))?;
            Ok::<_, ServiceError>(secret)
        };
        match change {
            AccessChange::PutCredential { name, role, brokers } => {
                require_text("name", name, NAME_BYTES_MAX)?;
                require(*role != AccessRole::Anonymous, "role", "reader, broker or admin")?;
                let expected = "patterns such as DefaultCluster/* for the role broker, and none for other roles";
                require(brokers.is_empty() != (*role == AccessRole::Broker), "brokers", expected)?;
                check_number("brokers", brokers.len(), PARTS_MAX)?;
                let others =
                    table.credentials().len() - usize::from(table.credential(name).is_some());
                check_number("credentials", others + 1, CREDENTIALS_MAX)
            }
            AccessChange::AddProof { credential, proof } => {
                let (label, known) = (proof.label(), table.credential(credential).into_iter());
                let others = known.flat_map(|of| of.proofs.keys()).filter(|has| ***has != *label);
                check_number("proofs", others.count() + 1, PARTS_MAX)?;
                match proof {
                    Proof::SigningKey { access_key, secret } => {
                        let secret = check_key(credential, access_key, secret)?;
                        let expected = "another one: RocketMQ is shipped with this, so that everybody knows it";
                        require(secret.expose() != SHIPPED_SECRET, "secretKey", expected)
                    }
                    Proof::Certificate { name } => {
                        require_text("certificate", name, NAME_BYTES_MAX)?;
                        let fits = |c: char| c.is_ascii_alphanumeric() || ".-_*".contains(c);
                        let expected = "a DNS name of the certificate, such as a.broker.signpost, without a final dot";
                        require(
                            name.chars().all(fits) && !name.ends_with('.'),
                            "certificate",
                            expected,
                        )
                    }
                    Proof::Token { .. } | Proof::Network { .. } => Ok(()),
                }
            }
            AccessChange::SetBrokersKey(Some(BrokersKey { access_key, secret })) => {
                // `SHIPPED_SECRET` is allowed here, because the brokers decide which keys they accept.
                check_key("", access_key, secret).map(drop)
            }
            AccessChange::RemoveCredential { .. }
            | AccessChange::RemoveProof { .. }
            | AccessChange::SetMode { .. }
            | AccessChange::SetBrokersKey(None) => Ok(()),
        }
    }

    /// Asks all members for the calls that they have refused.
    pub(super) async fn ask_members(&self, forget: bool, deadline: Instant) -> Refusals {
        let until = deadline.min(Instant::now() + PATIENCE);
        let asked = self.other_members().into_iter().map(|id| async move {
            let reply = self.send(id, Request::ReplicaAccess { forget }, until).await;
            (id, answer_in(reply))
        });
        let mut answers = join_all(asked).await;
        answers.push((self.config.node_id, Ok(self.access.report(forget))));
        let (mut all, mut calls) = (Refusals::default(), Vec::new());
        for (id, answer) in answers {
            let of_member = |problem| MemberProblem { id, problem };
            match answer {
                Ok(ReplicaAccess { refused, problems }) => {
                    calls.extend(refused);
                    all.misjudging_members.extend(problems.into_iter().map(of_member));
                }
                Err(why) => all.missing_members.push(of_member(why)),
            }
        }
        Refusals { refusals: merge(calls).into_iter().map(Into::into).collect(), ..all }
    }
}

/// Why the rules should not be enforced yet.
fn reasons_against(members: &Refusals) -> Vec<String> {
    let mut reasons = Vec::new();
    if !members.refusals.is_empty() {
        let why = "`signpost access refusals` lists calls of the last day that would be refused";
        reasons.push(why.to_owned());
    }
    for MemberProblem { id, problem } in &members.missing_members {
        reasons.push(format!("replica {id} does not say what it would refuse: {problem}"));
    }
    for MemberProblem { id, problem } in &members.misjudging_members {
        reasons.push(format!("replica {id}: {problem}"));
    }
    reasons
}

fn check_number(field: &str, number: usize, max: usize) -> Result<(), ServiceError> {
    require(number <= max, field, format_args!("at most {max}"))
}
