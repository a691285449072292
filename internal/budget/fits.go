package budget

// Fits reports whether h could acquire n units now. It is for a caller that learns the exact amount only later, and
// then uses [Pool.ForceAcquire].
func (p *Pool) Fits(h Holder, n int) bool {
	ok := p.TryAcquire(h, n)
	if ok {
		p.Release(h, n)
	}
	return ok
}
