//! Lists the machines that wait, and signs them into the census.

use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::joining::Machine;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::labels::LabelChanges;
use groundswell_release::problem::Problem;

use super::editor::{Applicant, Editor};
use super::environments::Survey;
use super::member_list::{self, Changes, NextList, describe_own_labels};
use super::namesakes::{self, Namesake};
use super::second_state;
use crate::context::Context;
use crate::members::find;
use crate::operation::{Operation, Plan};

pub struct Admit {
    pub choice: Choice,
    /// They take the place of the labels that the machines ask for.
    pub labels: Vec<LabelChanges>,
    pub no_elector: bool,
    pub device: bool,
    /// Whether a component with state on one machine may start on these too.
    pub separate_state: bool,
}

/// Which of the waiting machines are admitted.
pub enum Choice {
    /// They are only listed.
    None,
    /// All that have a valid token.
    All,
    /// By name or fingerprint.
    Named(Vec<String>),
    /// Those that a person has seen, unless they ask for something else by now.
    Seen(Vec<Machine>),
}

pub struct Facts {
    pub editor: Editor,
    waiting: Vec<Applicant>,
    namesakes: Vec<Namesake>,
    /// There is none if no machine could be admitted.
    survey: Option<Survey>,
}

pub struct Admission {
    /// The machines to admit, with the labels that they get.
    pub chosen: Vec<Applicant>,
    pub left: Vec<Applicant>,
    pub own_labels: Vec<String>,
    pub notes: Vec<String>,
    next: NextList,
    /// The record of machines, with the tokens that the chosen ones use.
    admitted: Admitted,
}

impl Plan for Admission {
    fn outline(&self) -> Outline {
        Outline { warnings: self.notes.clone(), ..self.next.outline() }
    }
}

impl Operation for Admit {
    type Facts = Facts;
    type Plan = Admission;
    type Outcome = ();

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let editor = Editor::connect(None, context)?;
        let _spinner = context.observer.spinner("looking for waiting machines");
        let waiting = editor.applicants()?;
        let (chosen, _) = self.choice.split(&waiting)?;
        let namesakes = namesakes::gather(
            &self.entries(&chosen),
            &editor.members(),
            &editor.admitted,
            Some(&editor.daemon),
        )?;
        let may_admit = waiting.iter().any(|applicant| applicant.problem.is_none());
        let survey = may_admit.then(|| Survey::read(&editor.daemon, context)).transpose()?;
        Ok(Facts { editor, waiting, namesakes, survey })
    }

    fn plan(&self, facts: &Facts) -> Result<Admission, Problem> {
        let (mut chosen, left) = self.choice.split(&facts.waiting)?;
        let mut admitted = facts.editor.admitted.clone();
        let mut coming = Vec::new();
        for applicant in &mut chosen {
            applicant.use_token(&mut admitted)?;
            coming.push(self.apply_to(&mut applicant.request.machine));
        }

        let mut notes = namesakes::check(&facts.namesakes)?;
        if let Some(survey) = &facts.survey {
            // Whoever only lists the machines learns what admitting them would mean.
            notes.extend(survey.describe_inheritance(&self.entries(if chosen.is_empty() {
                &left
            } else {
                &chosen
            })));
            if !self.separate_state {
                second_state::check(&coming, survey)?;
            }
        }
        let own_labels = describe_own_labels(&coming, &admitted);
        let next =
            member_list::plan(&facts.editor.bundle, &admitted, &Changes { coming, ..Changes::default() })?;
        Ok(Admission { chosen, left, own_labels, notes, next, admitted })
    }

    fn apply(&self, plan: &Admission, facts: &mut Facts, context: &Context) -> Result<(), Problem> {
        let editor = &mut facts.editor;
        if !plan.chosen.is_empty() {
            editor.admitted = plan.admitted.clone();
            return editor.apply(&plan.next, &context.keys(RoleName::Enrol)?);
        }
        if matches!(self.choice, Choice::All) && editor.is_agent_a_member() {
            // An earlier run may have been cut off after it had signed.
            editor.hand_over()?;
        }
        Ok(())
    }
}

impl Admit {
    /// Returns the entries that those with a valid token would get.
    fn entries(&self, applicants: &[Applicant]) -> Vec<Enrolment> {
        let admissible = applicants.iter().filter(|applicant| applicant.problem.is_none());
        admissible.map(|applicant| self.apply_to(&mut applicant.request.machine.clone())).collect()
    }

    /// Changes what a machine has asked for as the request says, and returns its entry for the census.
    fn apply_to(&self, machine: &mut Machine) -> Enrolment {
        for changes in &self.labels {
            changes.apply(&mut machine.labels);
        }
        if self.no_elector || self.device {
            machine.elector = false;
        }
        if self.device {
            machine.device = true;
        }

        // Only the entry has a place for own labels.
        let mut enrolment = machine.enrolment();
        for changes in &self.labels {
            changes.apply_to_member(&mut enrolment);
        }
        enrolment
    }
}

impl Choice {
    /// Returns the machines to admit, and the others.
    fn split(&self, waiting: &[Applicant]) -> Result<(Vec<Applicant>, Vec<Applicant>), Problem> {
        let mut named = Vec::new();
        if let Self::Named(texts) = self {
            for text in texts {
                named.push(find(text, waiting.iter().map(Applicant::named), "waiting machine")?);
            }
        }
        let is_chosen = |applicant: &Applicant| match self {
            Self::None => false,
            Self::All => applicant.problem.is_none(),
            Self::Named(_) => named.contains(&applicant.named()),
            Self::Seen(machines) => {
                applicant.problem.is_none() && machines.contains(&applicant.request.machine)
            }
        };
        Ok(waiting.iter().cloned().partition(is_chosen))
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::KeyPair;
    use groundswell_protocol::trust::census::Labels;
    use groundswell_release::joining::{BadToken, Invitation, Request, Token};
    use groundswell_release::testing::small_fleet;
    use proptest::prelude::*;

    use super::*;

    /// All have the same token, which is good for `uses` machines. It counts as expired for those that are not `valid`.
    fn waiting(valid: &[bool], uses: u32) -> Vec<Applicant> {
        let (keys, bundle) = small_fleet();
        let secret = KeyPair::from_seed(&[9; 32]);
        let invitation = Invitation {
            fleet: bundle.fleet(),
            key: secret.public(),
            expires: 100,
            machines: uses,
            guest: false,
            device: false,
            peers: Vec::new(),
            recovery_key: None,
        };
        let token = Token::new(&invitation, secret, &[&keys.enrol]).unwrap();

        let mut applicants = Vec::new();
        for (number, is_valid) in (50..).zip(valid) {
            let identity = KeyPair::from_seed(&[number; 32]);
            let node = identity.public();
            let machine = Machine {
                node,
                name: format!("m{number}"),
                labels: Labels::default(),
                elector: true,
                device: false,
                components: Vec::new(),
            };
            let request = Request::open(&token.request(machine, &identity, node)).unwrap();
            applicants.push(Applicant {
                request,
                from: None,
                problem: (!is_valid).then_some(BadToken::Expired),
            });
        }
        applicants
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(32))]

            #[test]
            fn nobody_is_admitted_with_a_bad_token_or_beyond_its_uses(
                valid in prop::collection::vec(any::<bool>(), 1..4),
                uses in 1..4_u32,
                are_named: bool,
            ) {
                let waiting = waiting(&valid, uses);
                let names = waiting.iter().map(|applicant| applicant.request.machine.name.clone()).collect();
                let choice = if are_named { Choice::Named(names) } else { Choice::All };
                let (chosen, left) = choice.split(&waiting).unwrap();
                let mut admitted = Admitted::default();
                let counted = chosen.iter().try_for_each(|applicant| applicant.use_token(&mut admitted));

                let good = valid.iter().filter(|is_valid| **is_valid).count();
                let names_a_bad_one = are_named && good < valid.len();
                prop_assert_eq!(counted.is_ok(), !names_a_bad_one && good <= uses as usize);
                prop_assert!(left.iter().all(|applicant| applicant.problem.is_some()));
            }
    }
}
