package journal

import "errors"

// unconfirmedRound is a round that none behind it says is durable.
type unconfirmedRound struct {
	file      *file
	epoch     uint64
	seq       uint64
	off, size int64
}

// note takes note of what the round at f's end promises, and of the round itself.
func (r *recovery) note(f *foundFile, h *roundHeader) {
	r.w.durable = max(r.w.durable, h.durable)
	kept := 0
	for kept < len(r.unpromised) && r.unpromised[kept].seq <= r.w.durable {
		kept++
	}
	r.unpromised = append(r.unpromised[kept:], unconfirmedRound{f.file, h.epoch, h.seq, f.end, h.size()})
}

// rewriteUnconfirmed makes the unpromised rounds durable. They may be in the page cache only, where a sync that failed has left them as
// if they had been written: another sync would do nothing. So they are written again, each to its own place. Nothing
// that was promised is in the blocks of one.
func (r *recovery) rewriteUnconfirmed() error {
	for i := range r.unpromised {
		u := &r.unpromised[i]
		err := u.rewrite()
		if err == nil && (i == len(r.unpromised)-1 || r.unpromised[i+1].file != u.file) {
			err = u.file.f.Datasync()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rewrite writes the round's own bytes again, after it checked them: the page cache may have dropped what it had since they
// were read.
func (u *unconfirmedRound) rewrite() error {
	s, err := newScanner(u.file, make([]byte, 0, u.size)) // holds all of the round
	if err != nil {
		return err
	}
	_, _, ok, err := s.round(u.off, u.epoch)
	if err == nil && !ok {
		err = errors.New("the newest round is not what it was a moment ago")
	}
	if err != nil {
		return err
	}
	b, err := s.bytes(u.off, u.size)
	if err != nil {
		return err
	}
	_, err = u.file.f.WriteAt(b, u.off)
	return err
}
