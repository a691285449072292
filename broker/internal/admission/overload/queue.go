package overload

import "container/list"

// queueKey identifies a queue among its siblings.
type queueKey struct {
	account    string
	connection uint64
}

// queue holds the batches of a class, of an account in a class, or of a connection of that account. The gate's mutex
// guards it.
type queue struct {
	parent   *queue
	children map[queueKey]*queue

	inFlight   int // the cost that counts against the limit
	active     int // the tickets of a connection, or else the children that have any
	backlogged int // 1 for a connection that has waited lately, or else the children that have

	// waiting has the tickets of a connection, oldest first, or else the children that have any, in round-robin order.
	waiting list.List
	place   *list.Element // in the parent's waiting

	arrived int // the cost of a connection's batches in this period
}

func (q *queue) child(key queueKey) *queue {
	c := q.children[key]
	if c == nil {
		if q.children == nil {
			q.children = map[queueKey]*queue{}
		}
		c = &queue{parent: q}
		q.children[key] = c
	}
	return c
}

// enter counts a new ticket of a connection, and leave one that has ended.
func (q *queue) enter() {
	if q.active++; q.active == 1 && q.parent != nil {
		q.parent.enter()
	}
}

func (q *queue) leave() {
	if q.active--; q.active == 0 && q.parent != nil {
		q.parent.leave()
	}
}

// addBacklog counts the beginning (1) or end (-1) of a connection's backlog.
func (q *queue) addBacklog(n int) {
	if q.backlogged += n; q.backlogged == max(n, 0) && q.parent != nil {
		q.parent.addBacklog(n)
	}
}

// hasRoom reports whether a connection may take unused room of its class. Those with a backlog divide the room equally, or
// the one with most streams would take all that a commit frees.
func (q *queue) hasRoom(room int) bool {
	account, class := q.parent, q.parent.parent
	accounts := max(1, class.backlogged)
	return class.inFlight < room && account.inFlight*accounts < room && q.inFlight*accounts*account.backlogged < room
}

func (q *queue) addInFlight(cost int) {
	for ; q != nil; q = q.parent {
		q.inFlight += cost
	}
}

// withinShare reports whether a connection or its account can add a cost and stay within its share of the class's room.
func (q *queue) withinShare(cost, room int) bool {
	account := q.parent
	share := room / account.parent.active
	return account.inFlight+cost <= share || q.inFlight+cost <= share/account.active
}

// push adds a waiting ticket or child.
func (q *queue) push(waiter any) *list.Element {
	if q.waiting.Len() == 0 && q.parent != nil {
		q.place = q.parent.push(q)
	}
	return q.waiting.PushBack(waiter)
}

// remove undoes push, and moves the queue and its account behind their siblings.
func (q *queue) remove(e *list.Element) {
	if q.waiting.Remove(e); q.waiting.Len() == 0 && q.parent != nil {
		q.parent.remove(q.place)
		return
	}
	for ; q.parent != nil; q = q.parent {
		q.parent.waiting.MoveToBack(q.place)
	}
}

// front returns the next ticket of a list of tickets or queues, or nil.
func front(l *list.List) *Ticket {
	e := l.Front()
	if e == nil {
		return nil
	}
	if child, ok := e.Value.(*queue); ok {
		return front(&child.waiting)
	}
	return e.Value.(*Ticket)
}

// sweep ends a period. It calls visit with the cost that each connection has sent in it, and forgets the idle ones.
func (q *queue) sweep(visit func(arrived int)) {
	for key, c := range q.children {
		if c.sweep(visit); c.arrived > 0 {
			visit(c.arrived)
		} else if c.active+c.backlogged == 0 && len(c.children) == 0 {
			delete(q.children, key)
		}
		c.arrived = 0
	}
}
