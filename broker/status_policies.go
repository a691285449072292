package broker

import (
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxAuthorless bounds the subscriptions that a status names for the lack of an author.
const maxAuthorless = 100

// fillAuthorless reports the policies whose dead letters strict mode cannot check.
func (b *Broker) fillAuthorless(s *wire.ClusterStatus) {
	all := b.meta.Image().AuthorlessPolicies()
	s.Authorless, s.AuthorlessTotal = all[:min(len(all), maxAuthorless)], uint32(len(all))
}
