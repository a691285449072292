package keyindex

// Pin keeps the state of a view readable while its store changes.
type Pin interface {
	// View calls read with that state. It fails if the store has been closed.
	View(read func(*View) error) error
	// Release must be called exactly once, and not during View.
	Release()
}

// Pinner is a Reader whose state can outlast a view.
type Pinner interface{ Pin() Pin }

// Pin keeps the view's state until the result is released. It returns nil if the view's Reader is not a [Pinner].
func (v *View) Pin() Pin {
	r := v.r
	o, overlaid := r.(*overlay)
	if overlaid {
		r = o.Reader
	}
	p, ok := r.(Pinner)
	switch {
	case !ok:
		return nil
	case overlaid:
		return committedPin{p.Pin()}
	}
	return p.Pin()
}

// committedPin pins the result of [View.Committed]. It builds the overlay again for each read, so that it holds no memory.
type committedPin struct{ Pin }

func (p committedPin) View(read func(*View) error) error {
	return p.Pin.View(func(v *View) error {
		committed, err := v.Committed()
		if err != nil {
			return err
		}
		return read(committed)
	})
}

// Pin implements Pinner.
func (m *Memory) Pin() Pin { return memoryPin{m.Clone()} }

type memoryPin struct{ rows *Memory }

func (memoryPin) Release() {}

func (p memoryPin) View(read func(*View) error) error {
	v, err := NewView(p.rows)
	if err != nil {
		return err
	}
	return read(v)
}
