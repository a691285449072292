package meta

import (
	"slices"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A producer is stored and listed under a key. The first producer of a name has the name as its key. From LevelPolicies on, an account that
// may not use that producer gets its own, under the key "account/name". Keys never change, so an upgrade changes no producer's ID.
const (
	accountSeparator    = "/" // valid in no name
	maxProducerKeyBytes = 2*protocol.MaxNameBytes + len(accountSeparator)
)

// maxAdopters holds because an adoption drops the adopters that were deleted, and adds one.
const maxAdopters = access.MaxIdentities + MaxBrokers + 1

// checkProducerKey refuses what cannot be the key of a producer at a level.
func checkProducerKey(key string, level protocol.Level) *protocol.Error {
	account, name, qualified := strings.Cut(key, accountSeparator)
	if !qualified || level < LevelPolicies {
		return checkName("producer", key)
	}
	if err := checkName("identity", account); err != nil {
		return err
	}
	return checkName("producer", name)
}

// producerKey returns the key of the producer that an account means by a name. That producer may not exist yet.
//
// Anonymous gets no producer of its own: it is probably an instance of the owner's program that still lacks its token, and a second
// producer would publish that program's records again.
func (s *state) producerKey(name, account string) string {
	if s.image.Level < LevelPolicies || account == "" || account == protocol.Anonymous {
		return name
	}
	own := account + accountSeparator + name
	if first := s.producers[name]; s.producers[own] != nil || first != nil && !s.mayClaim(first, account) {
		return own
	}
	return name
}

// ownsProducer reports whether the producer that an account means by a name exists and is reserved to it.
func (s *state) ownsProducer(name, account string) bool {
	p := s.producers[s.producerKey(name, account)]
	return p != nil && slices.Contains(s.producerOwners(p), account)
}

// producerOwners returns the accounts to which a producer is reserved. Deleted identities do not count, and from LevelPolicies on neither
// does Anonymous, because their programs come back with another identity.
func (s *state) producerOwners(p *producer) []string {
	owners := []string{p.owner}
	if len(p.adopters) > 0 {
		owners = slices.Clone(p.adopters)
	}
	return slices.DeleteFunc(owners, func(account string) bool {
		_, exists := s.image.findIdentity(account)
		return !exists || account == protocol.Anonymous && s.image.Level >= LevelPolicies
	})
}

// mayClaim reports whether an account may open a producer.
//
// The metadata does not say whose program used a producer while it had no owner, and several may have. Each of them needs the ID to continue
// its sequences, so the first adopter does not exclude the others. Partitions track epochs and sequences separately, which keeps adopters
// independent if they publish to different topics.
func (s *state) mayClaim(p *producer, account string) bool {
	owners := s.producerOwners(p)
	if len(owners) == 0 || slices.Contains(owners, account) {
		return true
	}
	return len(p.adopters) > 0 && account != protocol.Anonymous &&
		!slices.ContainsFunc(owners, func(owner string) bool { return s.image.shareTopics(owner, account) })
}

// claimProducer records that an account opens a producer, and reports whether it may. The account "" may open any, and owns none.
func (s *state) claimProducer(p *producer, account string) bool {
	owners := s.producerOwners(p)
	switch {
	case account != "" && !s.mayClaim(p, account):
		return false
	case s.image.Level < LevelPolicies || account == "" || account == protocol.Anonymous:
		if len(owners) == 0 {
			s.setOwner(p, account, nil)
		}
	case account != p.owner && !slices.Contains(owners, account):
		owners = append(owners, account)
		s.setOwner(p, owners[0], owners)
	}
	return true
}

func (s *state) setOwner(p *producer, owner string, adopters []string) {
	s.countOwned(p.owner, -1)
	p.owner, p.adopters = owner, adopters
	s.countOwned(p.owner, 1)
}

func (s *state) countOwned(account string, by int) {
	s.ownedProducers[account] += by
	if s.ownedProducers[account] == 0 {
		delete(s.ownedProducers, account)
	}
}

// shareTopics reports whether the rules of two identities let both publish to some topic.
func (im *Image) shareTopics(a, b string) bool {
	others := im.publishPatterns(b)
	return slices.ContainsFunc(im.publishPatterns(a), func(x string) bool {
		return slices.ContainsFunc(others, func(y string) bool {
			return protocol.MatchesPattern(x, strings.TrimSuffix(y, "*")) || protocol.MatchesPattern(y, strings.TrimSuffix(x, "*"))
		})
	})
}

// publishPatterns returns the patterns of the topics to which an identity may publish.
func (im *Image) publishPatterns(identity string) (patterns []string) {
	var rules []wire.Rule
	if i, found := im.findIdentity(identity); found {
		rules = im.Access.Records[i].Rules
	}
	for _, rule := range rules {
		if rule.Role == protocol.RolePublish || rule.Role == protocol.RoleManage {
			patterns = append(patterns, rule.Topics)
		}
	}
	return patterns
}
