package meta

import (
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A default dead-letter topic that the brokers have created belongs to its source: it has the same readers, and is
// deleted with it. A topic that a user has created under that name is an ordinary one.

// deadLettersFields counts the fields of such a topic that follow its growth in a snapshot.
const deadLettersFields = 1

// DeadLetterSource returns the topic to which the one with a name belongs.
func (im *Image) DeadLetterSource(name string) (*Topic, bool) {
	if t, ok := im.TopicNamed(name); ok && t.DeadLettersOf != 0 {
		return im.Topic(t.DeadLettersOf)
	}
	return nil, false
}

// sourceOfManaged returns the topic to which a new managed topic belongs, or 0. Of the topics that the brokers create,
// only those for dead letters have queue retention.
func (im *Image) sourceOfManaged(r *wire.CreateTopic) (protocol.TopicID, *protocol.Error) {
	if im.Level < LevelRelease05 || !r.Config.QueueRetention {
		return 0, nil
	}
	var candidates []*Topic
	if len(r.Name) == protocol.MaxNameBytes { // A hash may have replaced the end of the source's name.
		candidates = slices.Collect(im.byID.Values())
	} else if t, ok := im.TopicNamed(strings.TrimSuffix(r.Name, protocol.DeadLetterSuffix)); ok {
		candidates = []*Topic{t}
	}
	i := slices.IndexFunc(candidates, func(t *Topic) bool { return protocol.DefaultDeadLetterTopic(t.Name) == r.Name })
	if i < 0 {
		return 0, protocol.Errorf(protocol.CodeTopicNotFound, "the topic whose dead letters %q was to keep is deleted", r.Name)
	}
	return candidates[i].ID, nil
}

// removeWithDeadLetters deletes a topic and those that belong to it. A later topic of the same name must not get the
// failed jobs of this one.
func (s *state) removeWithDeadLetters(t *Topic) {
	countLoad(s.loads, t.Partitions, -1)
	s.image = s.image.withoutTopic(t)
	s.image.markMQTTTopicDeleted(t.Name)
	if dead, ok := s.image.TopicNamed(protocol.DefaultDeadLetterTopic(t.Name)); ok && dead.DeadLettersOf == t.ID {
		s.removeWithDeadLetters(dead)
	}
}
