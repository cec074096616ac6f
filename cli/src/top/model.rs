//! What the screen shows, and how news and keys change it.

use std::collections::VecDeque;

use ratatui::crossterm::event::{Event as Input, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use swarmlet_core::model::{NodeState, ServiceId, TaskId, Timestamp};
use swarmlet_proto::v1;

use super::balancer::{EndpointLine, Samples};
use super::feed::{Lists, News};
use super::hosts::{self, HostColumn};
use super::log::LogView;
use super::services::{self, ServiceLine};

/// Number of events that are kept for tall terminals.
pub(crate) const EVENTS: usize = 100;

/// Number of lines by which page up and down scroll a log.
const PAGE: usize = 20;

/// How much attention something needs. The order is that of the lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Bad,
    /// It is about to change.
    Busy,
    Good,
}

/// What a user asks for that the model cannot do itself.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wish {
    Nothing,
    Quit,
    /// Read the log of a task; `None` if no log is shown any more.
    Log(Option<TaskId>),
}

/// Everything on the screen.
#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) now: Timestamp,
    /// The first line of the screen.
    pub(super) summary: String,
    /// What the lines of services do not show. The most important one is first.
    pub(super) problems: Vec<(String, Level)>,
    /// Whether the CPU and memory of the selected service fill the screen.
    pub(super) shows_usage: bool,
    pub(super) services: Vec<ServiceLine>,
    pub(super) hosts: Vec<HostColumn>,
    /// The number of hosts that are left of the screen.
    pub(super) first_host: usize,
    pub(super) endpoints: Vec<EndpointLine>,
    /// The host whose balancer is shown.
    pub(super) balancer_of: String,
    samples: Samples,
    /// Oldest first.
    pub(super) events: VecDeque<v1::Event>,
    /// Why the screen is out of date.
    pub(super) trouble: Option<String>,
    /// Why there are no new events.
    pub(super) no_events: Option<String>,
    selected: Option<ServiceId>,
    pub(super) log: Option<LogView>,
}

impl Model {
    /// Takes something new.
    pub(super) fn take(&mut self, news: News, now: Timestamp) -> Wish {
        self.now = now;
        match news {
            News::Input(Input::Key(key)) if key.kind == KeyEventKind::Press => {
                return self.key(key);
            }
            // The next drawing finds the new size.
            News::Input(_) => {}
            News::Closed => return Wish::Quit,
            News::Lists(lists) => self.update(*lists),
            News::Unreachable(reason) => self.trouble = Some(reason),
            News::Events(message) => {
                self.events.extend(message.events);
                let surplus = self.events.len().saturating_sub(EVENTS);
                self.events.drain(..surplus);
            }
            News::NoEvents(reason) => self.no_events = Some(reason),
            News::Log(task, lines) => {
                if let Some(log) = self.log_of(&task) {
                    log.add(lines);
                }
            }
            News::LogEnded(task, error) => {
                if let Some(log) = self.log_of(&task) {
                    log.end = Some(error.unwrap_or_else(|| "end of the log".to_owned()));
                }
            }
        }
        Wish::Nothing
    }

    /// Position of the selected service. The selection stays on a service when the order changes.
    pub(super) fn selected(&self) -> usize {
        let mut services = self.services.iter();
        let is_selected = |service: &ServiceLine| Some(&service.id) == self.selected.as_ref();
        services.position(is_selected).unwrap_or_default()
    }

    fn update(&mut self, lists: Lists) {
        self.trouble = None;
        let problems = super::problems::all(&lists)
            .into_iter()
            .filter(|problem| problem.is_outage || problem.service.is_none());
        self.problems = problems
            .map(|problem| {
                let label = if problem.is_outage { "outage: " } else { "" };
                (format!("{label}{}", problem.text), problem.level)
            })
            .collect();
        self.services = services::lines(&lists, self.now);
        self.hosts = hosts::columns(&lists.nodes, &lists.tasks, self.now);
        self.first_host = self.first_host.min(self.hosts.len().saturating_sub(1));
        self.summary = summary(&lists);
        let own = lists.nodes.iter();
        let mut own = own.filter(|host| host.node.id.as_str() == lists.own);
        self.balancer_of = own
            .next()
            .map(|host| host.node.description.hostname.clone())
            .unwrap_or_default();
        if let Some(status) = lists.balancer {
            self.samples.add(self.now, status);
        }
        self.endpoints = self.samples.lines(&lists.tasks);
    }

    fn log_of(&mut self, task: &TaskId) -> Option<&mut LogView> {
        self.log.as_mut().filter(|log| log.task().id == *task)
    }

    fn key(&mut self, key: KeyEvent) -> Wish {
        let is_ctrl_c =
            key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
        if is_ctrl_c {
            return Wish::Quit;
        }
        match &mut self.log {
            Some(log) => match key.code {
                KeyCode::Esc | KeyCode::Char('q' | 'l') => {
                    self.log = None;
                    return Wish::Log(None);
                }
                KeyCode::Tab => return Wish::Log(Some(log.next())),
                KeyCode::Up | KeyCode::Char('k') => log.back(1),
                KeyCode::Down | KeyCode::Char('j') => log.forth(1),
                KeyCode::PageUp => log.back(PAGE),
                KeyCode::PageDown | KeyCode::Char(' ') => log.forth(PAGE),
                KeyCode::Home => log.back(usize::MAX),
                KeyCode::End => log.forth(usize::MAX),
                _ => {}
            },
            None => match key.code {
                KeyCode::Esc | KeyCode::Char('q' | 's') if self.shows_usage => {
                    self.shows_usage = false
                }
                KeyCode::Char('s') => self.shows_usage = true,
                KeyCode::Char('q') => return Wish::Quit,
                KeyCode::Char('l') | KeyCode::Enter => return self.open_log(),
                KeyCode::Up | KeyCode::Char('k') => self.select(self.selected().saturating_sub(1)),
                KeyCode::Down | KeyCode::Char('j') => self.select(self.selected() + 1),
                KeyCode::Left => self.first_host = self.first_host.saturating_sub(1),
                KeyCode::Right => {
                    let last = self.hosts.len().saturating_sub(1);
                    self.first_host = (self.first_host + 1).min(last);
                }
                _ => {}
            },
        }
        Wish::Nothing
    }

    fn select(&mut self, position: usize) {
        let last = self.services.len().saturating_sub(1);
        let service = self.services.get(position.min(last));
        self.selected = service.map(|service| service.id.clone());
    }

    fn open_log(&mut self) -> Wish {
        let Some(service) = self.services.get(self.selected()) else {
            return Wish::Nothing;
        };
        self.log = LogView::open(&service.name, service.logs.clone());
        match &self.log {
            Some(log) => Wish::Log(Some(log.task().id.clone())),
            None => Wish::Nothing,
        }
    }
}

pub(crate) fn summary(lists: &Lists) -> String {
    let ready = |state| {
        let nodes = lists.nodes.iter();
        nodes
            .filter(|host| (host.node.status.state == NodeState::Ready) == state)
            .count()
    };
    let mut nodes = counted(lists.nodes.len(), "node");
    if ready(false) > 0 {
        nodes += &format!(" ({} not ready)", ready(false));
    }
    let mut managers = lists.nodes.iter();
    let leader = managers.find(|host| host.manager_status == "leader");
    let leader = leader.map_or("no leader".to_owned(), |host| {
        format!("leader {}", host.node.description.hostname)
    });
    let tasks = lists.tasks.iter().filter(|task| task.is_live()).count();
    format!(
        "{nodes}, {leader}, {}, {}",
        counted(lists.services.len(), "service"),
        counted(tasks, "task")
    )
}

fn counted(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}
