package backend

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/share"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ShareGroup is a Kafka share group (KIP-932) as one client sees it during one request.
//
// A share group has no stored state of its own. It consists of the shared subscriptions that have its name, and each
// call covers those that the client has a right to. Every member is assigned all partitions of its topics, so members
// need not agree on anything, and the coordinator keeps them only in memory.
type ShareGroup struct {
	p    *Principal
	name string
}

// ShareGroup authorises the client for an operation on a share group. The group's methods check the rights to its
// topics.
func (p *Principal) ShareGroup(o kafkaaccess.Operation, name string) (_ ShareGroup, err error) {
	defer p.auditGroupRefusal("share_group", name, &err)
	_, err = p.groupUserFor(o, name)
	if (o == kafkaaccess.Describe || o == kafkaaccess.DescribeConfigs) && p.who.Load().Rights.Observes() {
		err = p.revokedErr()
	}
	if err == nil && !isShareGroup(name) {
		err = protocol.Errorf(protocol.CodeInvalidName, "%.64q cannot name a share group: use 1 to %d letters, digits, "+
			"'.', '_' and '-', and no name of the brokers' own queues", name, protocol.MaxNameBytes)
	}
	return ShareGroup{p, name}, err
}

func isShareGroup(name string) bool {
	return protocol.ValidName(name) && access.Ownable(name)
}

// CheckCoordinator returns an error unless this broker coordinates the group.
func (g ShareGroup) CheckCoordinator() error {
	t := g.p.b.cfg.groupsTopic()
	if t == nil {
		return routing.ErrNotLeading
	}
	_, err := g.p.b.leadership(t, grouprecord.PartitionOf(g.name))
	return err
}

func (g ShareGroup) key(member string) share.Key {
	return share.Key{Principal: g.p.Name(), Group: g.name, Member: member}
}

func (g ShareGroup) sees(topic string) bool {
	return g.p.who.Load().Rights.MayOnOffsets(kafkaaccess.Describe, topic, g.name)
}

func (g ShareGroup) deletes(topic string) bool {
	who := g.p.who.Load()
	return who.Rights.MayOnOffsets(kafkaaccess.Delete, topic, g.name) && g.standing(who, kafkaaccess.Delete, topic) >= access.Unclaimed
}

// standing is [Backend.standing] for the group's subscription of a topic.
func (g ShareGroup) standing(who *access.Caller, o kafkaaccess.Operation, topic string) access.Standing {
	if t := g.p.b.findTopic(TopicRef{Name: topic}); t != nil {
		return g.p.b.standing(who, o, t, g.name)
	}
	return access.Unclaimed
}

// topic returns a topic that the client may consume as the group.
func (g ShareGroup) topic(ref TopicRef) (*wire.TopicInfo, error) {
	return g.p.authorizeTopic(ref, protocol.RoleConsume.String(), func(t *wire.TopicInfo) error {
		err := g.p.checkTopic(protocol.RoleConsume, t.Name, g.name)
		if err != nil || g.standing(g.p.who.Load(), kafkaaccess.Read, t.Name) >= access.Unclaimed {
			return err
		}
		return g.p.checkOwner(kafkaaccess.Read, t, g.name, access.Unclaimed)
	})
}

// topics returns those topics with the group's subscription that pass a filter.
func (g ShareGroup) topics(filter func(topic string) bool) (all []ShareTopic) {
	for t := range g.p.b.cfg.Meta.Metadata().Topics() {
		if _, shared := g.p.b.registry.CachedPolicy(t.ID, g.name); shared && filter(t.Name) {
			all = append(all, ShareTopic{ID: t.ID, Name: t.Name, Partitions: len(t.Partitions)})
		}
	}
	return all
}

// Topics returns the topics that have the group's subscription.
func (g ShareGroup) Topics() []ShareTopic { return g.topics(g.sees) }

// Heartbeat adds or keeps a member, and returns it with its assignment. Nil topics mean that they have not changed. A
// new coordinator accepts a member in any epoch if it names its topics, so that the member keeps its records.
func (g ShareGroup) Heartbeat(m ShareMember) (ShareMember, error) {
	b, key := g.p.b, g.key(m.ID)
	old := b.shares.Member(key)
	if m.Topics == nil {
		if old.Topics == nil {
			return m, ErrUnknownMember
		}
		m.Topics = old.Topics
	}
	for _, name := range m.Topics {
		t, err := g.topic(TopicRef{Name: name})
		if errors.Is(err, protocol.ErrTopicNotFound) {
			continue
		} else if err != nil {
			return m, err
		}
		if err := topicrules.CheckShared(t.Name, t.Config); err != nil {
			return m, protocol.Errorf(protocol.CodeInvalidRequest, "%s", AsError(err).Message)
		}
		m.Assignment = append(m.Assignment, ShareTopic{ID: t.ID, Name: t.Name, Partitions: len(t.Partitions)})
	}
	m.Rack, m.Epoch = cmp.Or(m.Rack, old.Rack), max(m.Epoch, old.Epoch)
	if old.Epoch == 0 || !slices.Equal(m.Assignment, old.Assignment) {
		m.Epoch = share.NextEpoch(m.Epoch)
	}
	g.p.noteGroupMember(g.name, GroupIdentity{MemberID: m.ID})
	return m, b.shares.Put(key, m, g.p.account)
}

// Leave removes a member, which the coordinator need not know.
func (g ShareGroup) Leave(member string) {
	g.p.groupMember.Store(nil)
	g.p.b.shares.Leave(g.key(member))
}

// shareMembers returns the members of one group, or of all if that is "", by group. Tenants may use the same name, so
// the client sees only its own members and those that have a topic in common with it.
func (p *Principal) shareMembers(group string) map[string][]ShareMember {
	all, principal := map[string][]ShareMember{}, p.Name()
	for key, m := range p.b.shares.Members(group) {
		g := ShareGroup{p, key.Group}
		m.Topics = slices.DeleteFunc(slices.Clone(m.Topics), func(name string) bool { return !g.sees(name) })
		m.Assignment = slices.DeleteFunc(slices.Clone(m.Assignment), func(t ShareTopic) bool { return !g.sees(t.Name) })
		if len(m.Topics) > 0 || key.Principal == principal {
			all[key.Group] = append(all[key.Group], m)
		}
	}
	return all
}

// Members returns the group's members, or ErrGroupNotFound if it has neither members nor subscriptions.
func (g ShareGroup) Members() ([]ShareMember, error) {
	all := g.p.shareMembers(g.name)[g.name]
	if len(all) == 0 && len(g.Topics()) == 0 {
		return nil, ErrGroupNotFound
	}
	slices.SortFunc(all, func(a, b ShareMember) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}

// ListShareGroups returns the number of members of each share group that this broker coordinates. Until there are
// coordinators, the leader of a topic's first partition lists its groups. Work queues that no share group has created
// or is using are included only with allQueues.
func (p *Principal) ListShareGroups(allQueues bool) (map[string]int, error) {
	all, coordinated := map[string]int{}, p.b.cfg.groupsTopic() != nil
	for t := range p.b.cfg.Meta.Metadata().Topics() {
		for name := range p.b.registry.Shared(t.ID) {
			wanted := allQueues || p.b.registry.CreatedByShareGroup(t.ID, name)
			if !wanted || !isShareGroup(name) || !(ShareGroup{p, name}).sees(t.Name) {
				continue
			}
			if _, err := p.b.leadership(t, 0); coordinated || err == nil {
				all[name] = 0
			}
		}
	}
	for name, members := range p.shareMembers("") {
		all[name] = len(members)
	}
	maps.DeleteFunc(all, func(name string, _ int) bool { return coordinated && ShareGroup{p, name}.CheckCoordinator() != nil })
	return all, p.revokedErr()
}
