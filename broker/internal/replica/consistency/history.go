package consistency

// Digest is a SHA-256 hash. The zero value means that it is not known.
type Digest = [32]byte

// Mark is the hash that a replica had after it applied the command at a Raft index.
type Mark struct {
	Index uint64
	Hash  Digest
}

// A busy replica passes its recent marks faster than a request travels. So it also keeps the last mark before each multiple of
// milestoneEvery, which is the same mark on all replicas.
const (
	milestoneEvery = 256
	milestonesKept = 16
)

// History holds some earlier marks of a replica. It allocates as commands are applied. It is not safe for concurrent use.
type History struct {
	recent     ring   // consecutive commands, without the newest one
	milestones ring   // see milestoneEvery
	newest     uint64 // index of the command that follows recent
}

// Advance records that the command at index is applied to the state at from. It keeps at most keep recent marks.
func (h *History) Advance(from Mark, index uint64, keep int) {
	if from.Index != h.newest { // a snapshot was installed, and the commands in between are not known
		h.recent = ring{}
	}
	h.newest = index
	if from.Index == 0 {
		return
	}
	h.recent.add(from, keep)
	if from.Index/milestoneEvery != index/milestoneEvery {
		h.milestones.add(from, milestonesKept)
	}
}

// Milestone returns the newest milestone, or the zero Mark.
func (h *History) Milestone() Mark {
	n := len(h.milestones.marks)
	if n == 0 {
		return Mark{}
	}
	return h.milestones.marks[(h.milestones.oldest+n-1)%n]
}

// At returns the hash at an index, given the replica's current mark. It returns the zero Digest and true if the replica is known
// to have had no command at that index.
func (h *History) At(now Mark, index uint64) (hash Digest, known bool) {
	if index == now.Index {
		return now.Hash, true
	}
	for _, r := range [...]*ring{&h.recent, &h.milestones} {
		for i := range r.marks {
			if r.marks[i].Index == index {
				return r.marks[i].Hash, true
			}
		}
	}
	return Digest{}, h.newest == now.Index && len(h.recent.marks) > 0 && h.recent.marks[h.recent.oldest].Index < index && index < now.Index
}

type ring struct {
	marks  []Mark
	oldest int
}

func (r *ring) add(m Mark, keep int) {
	if len(r.marks) < keep {
		r.marks = append(r.marks, m)
		return
	}
	r.marks[r.oldest] = m
	if r.oldest++; r.oldest == keep {
		r.oldest = 0
	}
}
