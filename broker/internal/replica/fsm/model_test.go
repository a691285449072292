package fsm

import (
	"errors"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// idle is how long a named producer must not have been used before its place may go to another one.
const idle = int64(24 * time.Hour / time.Millisecond)

// model is a second, dumb state machine: it keeps every record for ever and derives the rest by looking through them.
type model struct {
	epoch         protocol.Epoch
	leader        protocol.BrokerID
	term, attempt uint64

	records    []modelRecord // records[i] has offset i
	start      protocol.Offset
	lastAppend int64

	producers    map[protocol.ProducerID]*modelProducer
	maxProducers int
	uses         int
	dated        bool  // producers are
	now          int64 // leader's time of the command

	cursors    map[string]state.Cursor
	maxCursors int
	retired    protocol.Activation
}

type modelRecord struct {
	producer      protocol.ProducerID
	producerEpoch protocol.ProducerEpoch
	sequence      protocol.Sequence
	base          protocol.Offset // of its batch
	epoch         protocol.Epoch
	appendTime    int64
}

type modelProducer struct {
	epoch   protocol.ProducerEpoch
	offsets []protocol.Offset // offsets[i] is where sequence i went
	used    int
	usedMs  int64
}

func newModel(maxProducers, maxCursors int) *model {
	return &model{
		producers: map[protocol.ProducerID]*modelProducer{}, maxProducers: maxProducers,
		cursors: map[string]state.Cursor{}, maxCursors: maxCursors,
	}
}

func (m *model) next() protocol.Offset { return protocol.Offset(len(m.records)) }

func (m *model) beginEpoch(term, attempt uint64, broker protocol.BrokerID) bool {
	if term < m.term || (term == m.term && attempt <= m.attempt) {
		return false
	}
	m.term, m.attempt, m.leader = term, attempt, broker
	m.epoch++
	return true
}

// use returns the producer, created if there is room, or nil.
func (m *model) use(id protocol.ProducerID, epoch protocol.ProducerEpoch) *modelProducer {
	p := m.producers[id]
	if p == nil {
		if !m.makeRoom(id.Named()) {
			return nil
		}
		p = &modelProducer{epoch: epoch}
		m.producers[id] = p
	}
	m.uses++
	p.used, p.usedMs = m.uses, m.now
	return p
}

// makeRoom forgets at most one producer for a new one.
func (m *model) makeRoom(named bool) bool {
	names, oldestName := m.oldest(true)
	others, oldestOther := m.oldest(false)
	switch {
	case named && names == m.maxProducers:
		p := m.producers[oldestName]
		if !m.dated {
			return false
		}
		if p.usedMs = min(p.usedMs, m.now); m.now-p.usedMs < idle {
			return false
		}
		delete(m.producers, oldestName)
	case names+others < m.maxProducers:
	case m.dated && names == m.maxProducers && others == 0: // one more than the limit
	case m.dated && named && others == 1: // the same
	case others == 0:
		return false
	default:
		delete(m.producers, oldestOther)
	}
	return true
}

// oldest returns how many named or anonymous producers there are, and the one that was least recently used.
func (m *model) oldest(named bool) (n int, oldest protocol.ProducerID) {
	for id, p := range m.producers {
		if id.Named() != named {
			continue
		}
		if n++; oldest == 0 || p.used < m.producers[oldest].used {
			oldest = id
		}
	}
	return n, oldest
}

// date is what the first command of versionDated does.
func (m *model) date() {
	if m.dated {
		return
	}
	m.dated = true
	names := make([]protocol.ProducerID, 0, len(m.producers))
	for id, p := range m.producers {
		p.usedMs = m.now
		if id.Named() {
			names = append(names, id)
		}
	}
	slices.Sort(names)
	for i, id := range names {
		m.producers[id].used = i - len(names) // before whatever is used from now on; anonymous ones are compared among themselves
	}
}

func (m *model) append(b []byte, timeMs int64) state.Result {
	h, err := batch.Check(b, protocol.MaxBatchBytesLimit)
	if err != nil {
		var perr *protocol.Error
		if !errors.As(err, &perr) {
			panic(err)
		}
		return state.Result{Code: perr.Code}
	}
	p := m.producers[h.Producer]
	switch {
	case p == nil && h.BaseSequence > 0:
		return state.Result{Code: protocol.CodeProducerUnknown}
	case p != nil && h.ProducerEpoch < p.epoch:
		return state.Result{Code: protocol.CodeProducerFenced, A: uint64(p.epoch)}
	}
	if p = m.use(h.Producer, h.ProducerEpoch); p == nil {
		return state.Result{Code: protocol.CodeLimitExceeded}
	}
	p.epoch = h.ProducerEpoch
	first, last := int(h.BaseSequence), int(h.BaseSequence)+int(h.Count)-1
	switch known := len(p.offsets); {
	case first < known && last < known:
		return p.duplicate(first, last)
	case first != known:
		return state.Result{Code: protocol.CodeOutOfSequence, A: uint64(known)}
	}
	m.lastAppend = max(m.lastAppend, timeMs)
	base := m.next()
	for i := range int(h.Count) {
		p.offsets = append(p.offsets, m.next())
		m.records = append(m.records, modelRecord{
			producer: h.Producer, producerEpoch: h.ProducerEpoch, sequence: h.BaseSequence + protocol.Sequence(i),
			base: base, epoch: m.epoch, appendTime: m.lastAppend,
		})
	}
	return state.Result{A: uint64(base)}
}

func (p *modelProducer) duplicate(first, last int) state.Result {
	remembered := first >= firstRemembered(p.offsets)
	for i := first + 1; i <= last; i++ {
		remembered = remembered && p.offsets[i] == p.offsets[i-1]+1
	}
	if !remembered {
		return state.Result{Code: protocol.CodeProducerUnknown}
	}
	return state.Result{A: uint64(p.offsets[first]), B: 1}
}

func (m *model) producerOpen(id protocol.ProducerID, epoch protocol.ProducerEpoch) state.Result {
	if p := m.producers[id]; p != nil && epoch < p.epoch {
		return state.Result{Code: protocol.CodeProducerFenced, A: uint64(p.epoch)}
	}
	p := m.use(id, epoch)
	if p == nil {
		return state.Result{Code: protocol.CodeLimitExceeded}
	}
	p.epoch = epoch
	return state.Result{A: uint64(len(p.offsets))}
}

func (m *model) cursorOpen(name string, ifNew protocol.Offset) state.Result {
	c, ok := m.cursors[name]
	if !ok {
		switch {
		case !protocol.ValidName(name):
			return state.Result{Code: protocol.CodeInvalidName}
		case len(m.cursors) == m.maxCursors:
			return state.Result{Code: protocol.CodeLimitExceeded}
		case ifNew < m.start:
			ifNew = m.start
		case ifNew > m.next():
			ifNew = m.next()
		}
		c = state.Cursor{Offset: ifNew, Activation: m.retired}
		m.cursors[name] = c
	}
	return state.Result{A: uint64(c.Offset), B: uint64(c.Activation)}
}

func (m *model) cursorActivate(name string) state.Result {
	c, ok := m.cursors[name]
	if !ok {
		return state.Result{Code: protocol.CodeNotFound}
	}
	c.Activation++
	m.cursors[name] = c
	return state.Result{A: uint64(c.Activation), B: uint64(c.Offset)}
}

func (m *model) cursorAck(name string, a protocol.Activation, o protocol.Offset) state.Result {
	c, ok := m.cursors[name]
	switch {
	case !ok:
		return state.Result{Code: protocol.CodeNotFound}
	case a != c.Activation:
		return state.Result{Code: protocol.CodeStaleActivation, A: uint64(c.Offset), B: uint64(c.Activation)}
	case o > m.next():
		return state.Result{Code: protocol.CodeOffsetOutOfRange, A: uint64(c.Offset), B: uint64(c.Activation)}
	}
	c.Offset = max(c.Offset, o)
	m.cursors[name] = c
	return state.Result{A: uint64(c.Offset), B: uint64(c.Activation)}
}

func (m *model) cursorDelete(name string) state.Result {
	c, ok := m.cursors[name]
	if !ok {
		return state.Result{}
	}
	m.retired = max(m.retired, c.Activation)
	delete(m.cursors, name)
	return state.Result{A: 1}
}

func (m *model) setStart(o protocol.Offset) state.Result {
	if o > m.next() {
		return state.Result{Code: protocol.CodeOffsetOutOfRange, A: uint64(m.start)}
	}
	m.start = max(m.start, o)
	return state.Result{A: uint64(m.start)}
}

// firstRemembered returns the first of the sequences that are in the newest protocol.MaxInFlightBatches runs.
func firstRemembered(offsets []protocol.Offset) int {
	runs := 1
	for i := len(offsets) - 1; i > 0; i-- {
		if offsets[i] == offsets[i-1]+1 {
			continue
		}
		if runs++; runs > protocol.MaxInFlightBatches {
			return i
		}
	}
	return 0
}
