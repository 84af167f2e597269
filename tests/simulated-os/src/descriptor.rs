//! Descriptors of sockets, epoll instances and event counters, none of which the real system knows.

use std::{collections::BTreeMap, ffi::c_int, time::Duration};

use libc::{EBADF, EINVAL, ENOTSOCK, EPOLLERR, EPOLLHUP, EPOLLIN};

use crate::{
    Process,
    kernel::{Call, Kernel, Outcome},
    scheduler::Condition,
    socket::Socket,
};

/// Lowest simulated descriptor. The real ones stay below it.
pub(crate) const FIRST_DESCRIPTOR: c_int = 1 << 16;

/// Index of an object. Objects outlive their descriptors, as a closed socket still sends its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectId(pub usize);

pub(crate) enum Kind {
    Socket(Box<Socket>),
    /// Edge-triggered epoll(7) instance, with the descriptors that have changed since the last wait.
    Epoll(Vec<Watch>),
    /// eventfd(2), which mio writes to and never reads.
    Event {
        is_set: bool,
    },
}

/// Entry of an epoll instance's interest list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Watch {
    epoll: ObjectId,
    object: ObjectId,
    descriptor: c_int,
    events: c_int,
    data: u64,
}

struct Object {
    kind: Kind,
    descriptors: usize,
    watches: Vec<Watch>,
}

/// All objects, and the open descriptors with their owners.
#[derive(Default)]
pub(crate) struct Descriptors {
    objects: Vec<Object>,
    open: BTreeMap<c_int, (ObjectId, Process)>,
    opened: c_int,
}

impl Descriptors {
    pub fn add(&mut self, kind: Kind) -> ObjectId {
        self.objects.push(Object { kind, descriptors: 0, watches: Vec::new() });
        ObjectId(self.objects.len() - 1)
    }

    pub fn object(&self, descriptor: c_int) -> Outcome<ObjectId> {
        self.open.get(&descriptor).map(|(object, _)| *object).ok_or(EBADF)
    }

    pub fn kind(&mut self, object: ObjectId) -> &mut Kind {
        &mut self.objects[object.0].kind
    }

    pub fn sockets(&mut self) -> impl Iterator<Item = &mut Socket> {
        self.objects.iter_mut().filter_map(|object| match &mut object.kind {
            Kind::Socket(socket) => Some(&mut **socket),
            _ => None,
        })
    }

    /// Returns the epoll events that apply to an object now.
    pub fn readiness(&self, object: ObjectId) -> c_int {
        match &self.objects[object.0].kind {
            Kind::Socket(socket) => socket.readiness(),
            Kind::Event { is_set: true } => EPOLLIN,
            Kind::Event { is_set: false } | Kind::Epoll(_) => 0,
        }
    }

    fn mark_changed(&mut self, watch: Watch) {
        if let Kind::Epoll(changed) = self.kind(watch.epoll)
            && !changed.contains(&watch)
        {
            changed.push(watch);
        }
    }
}

impl Kernel {
    /// Gives the running process a new descriptor of `object`.
    pub(crate) fn open(&mut self, object: ObjectId) -> c_int {
        let (process, all) = (self.process(), &mut self.descriptors);
        all.opened += 1;
        all.objects[object.0].descriptors += 1;
        all.open.insert(FIRST_DESCRIPTOR + all.opened, (object, process));
        FIRST_DESCRIPTOR + all.opened
    }

    pub(crate) fn create(&mut self, kind: Kind) -> c_int {
        let object = self.descriptors.add(kind);
        self.open(object)
    }

    pub(crate) fn socket_of(&mut self, descriptor: c_int) -> Outcome<ObjectId> {
        let object = self.descriptors.object(descriptor)?;
        matches!(self.descriptors.kind(object), Kind::Socket(_)).then_some(object).ok_or(ENOTSOCK)
    }

    pub(crate) fn socket(&mut self, object: ObjectId) -> &mut Socket {
        match self.descriptors.kind(object) {
            Kind::Socket(socket) => socket,
            _ => unreachable!("the ID came from a socket"),
        }
    }

    pub(crate) fn close(&mut self, descriptor: c_int) -> Outcome<()> {
        let (id, _) = self.descriptors.open.remove(&descriptor).ok_or(EBADF)?;
        let object = &mut self.descriptors.objects[id.0];
        object.watches.retain(|watch| watch.descriptor != descriptor);
        object.descriptors -= 1;
        if object.descriptors == 0 && matches!(object.kind, Kind::Socket(_)) {
            self.close_socket(id);
        }
        Ok(())
    }

    pub(crate) fn close_descriptors_of(&mut self, process: Process) {
        let owned = self.descriptors.open.iter().filter(|(_, (_, owner))| *owner == process);
        for descriptor in Vec::from_iter(owned.map(|(descriptor, _)| *descriptor)) {
            self.close(descriptor).expect("the descriptor is open");
        }
    }

    /// Wakes those who wait for an object whose readiness may have changed.
    pub(crate) fn notify(&mut self, object: ObjectId) {
        self.scheduler.wake_all(Condition::Object(object));
        for index in 0..self.descriptors.objects[object.0].watches.len() {
            let watch = self.descriptors.objects[object.0].watches[index];
            self.descriptors.mark_changed(watch);
            self.scheduler.wake_all(Condition::Object(watch.epoll));
        }
    }

    /// Sets the events of `descriptor` that `epoll` reports, and their data; `None` ends that.
    pub(crate) fn watch(
        &mut self,
        epoll: c_int,
        descriptor: c_int,
        interest: Option<(c_int, u64)>,
    ) -> Outcome<()> {
        let (epoll, object) =
            (self.descriptors.object(epoll)?, self.descriptors.object(descriptor)?);
        let watches = &mut self.descriptors.objects[object.0].watches;
        watches.retain(|watch| (watch.epoll, watch.descriptor) != (epoll, descriptor));
        if let Some((events, data)) = interest {
            watches.push(Watch { epoll, object, descriptor, events, data });
            self.notify(object);
        }
        Ok(())
    }
}

impl Call {
    /// Returns up to `max` events with their data, or none at the deadline.
    pub(crate) fn wait_for_events(
        &mut self,
        epoll: c_int,
        max: usize,
        deadline: Option<Duration>,
    ) -> Outcome<Vec<(c_int, u64)>> {
        let epoll = self.descriptors.object(epoll)?;
        loop {
            let Kind::Epoll(changed) = self.descriptors.kind(epoll) else {
                return Err(EINVAL);
            };
            let changed = Vec::from_iter(changed.drain(..changed.len().min(max)));
            let all = &self.descriptors;
            let events = Vec::from_iter(changed.into_iter().filter_map(|watch| {
                let events = all.readiness(watch.object) & (watch.events | EPOLLERR | EPOLLHUP);
                let is_current = all.objects[watch.object.0].watches.contains(&watch);
                (is_current && events != 0).then_some((events, watch.data))
            }));
            if !events.is_empty() || !self.wait(&[Condition::Object(epoll)], deadline) {
                return Ok(events);
            }
        }
    }
}
