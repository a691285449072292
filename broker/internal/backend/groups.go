package backend

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
)

// The types of package kafkagroup, for listeners.
type (
	GroupJoin        = kafkagroup.JoinRequest
	GroupJoined      = kafkagroup.JoinResult
	GroupSync        = kafkagroup.SyncRequest
	GroupSynced      = kafkagroup.SyncResult
	GroupCommit      = kafkagroup.CommitRequest
	GroupOffset      = kafkagroup.Offset
	GroupIdentity    = kafkagroup.Identity
	GroupDescription = kafkagroup.Description
	GroupError       = kafkagroup.Error
	GroupTimeouts    = kafkagroup.Timeouts
	GroupMember      = grouprecord.Member
	GroupProtocol    = grouprecord.Protocol
)

// The constants of package kafkagroup, for listeners.
const (
	ConsumerProtocol = kafkagroup.ConsumerProtocol
	GroupStable      = grouprecord.Stable

	ErrGroupName            = kafkagroup.ErrInvalidName
	ErrGroupNotFound        = kafkagroup.ErrNotFound
	ErrGroupNotEmpty        = kafkagroup.ErrNotEmpty
	ErrUnknownMember        = kafkagroup.ErrUnknownMember
	ErrMemberIDRequired     = kafkagroup.ErrMemberIDRequired
	ErrFencedInstance       = kafkagroup.ErrFencedInstance
	ErrIllegalGeneration    = kafkagroup.ErrIllegalGeneration
	ErrRebalancing          = kafkagroup.ErrRebalancing
	ErrInconsistentProtocol = kafkagroup.ErrInconsistentProtocol
	ErrSessionTimeout       = kafkagroup.ErrSessionTimeout
	ErrGroupFull            = kafkagroup.ErrGroupFull
	ErrTooManyGroups        = kafkagroup.ErrTooManyGroups
	ErrTooManyOffsets       = kafkagroup.ErrTooManyOffsets
	ErrMetadataTooLarge     = kafkagroup.ErrMetadataTooLarge
	ErrSubscribed           = kafkagroup.ErrSubscribed
)

// groupUser returns the client as a caller of the coordinator, if one of its rules covers the group's name.
func (p *Principal) groupUser(name string) (kafkagroup.Caller, error) {
	return p.groupUserFor(kafkaaccess.Read, name)
}

// groupUserFor is groupUser for any of Kafka's operations. Only ACLs distinguish them.
func (p *Principal) groupUserFor(o kafkaaccess.Operation, name string) (kafkagroup.Caller, error) {
	if err := p.revokedErr(); err != nil {
		return kafkagroup.Caller{}, err
	}
	who := p.who.Load()
	by := p.b.groupCaller(who, o)
	if p.b.tables.Table().On { // otherwise the client's identity may change when access control is turned on
		by.Account = who.Account
	}
	switch table := p.b.tables.Table(); {
	case who.Rights.All(): // It may only be setting the offsets of an application that has no token yet.
		by.Replaces = func(owner string) bool { return owner != protocol.Anonymous && table.Vacant(owner) }
	case !who.Rights.HasACL(kafkaaccess.Read, kafkaaccess.Group, name):
		by.Replaces, by.CheckNew = table.Vacant, func() error { return p.b.checkNewGroup(who, name) }
	}
	if !p.MayOnGroup(o, name) {
		return by, protocol.Errorf(protocol.CodeForbidden, "%s has no rule to consume as group %.255q, and no ACL to %s it", who.Identity, name, o)
	}
	return by, nil
}

// groupReader is groupUser for a call that changes nothing, which an observer may make for any group.
func (p *Principal) groupReader(name string) (kafkagroup.Caller, error) {
	if who := p.who.Load(); who.Rights.Observes() {
		return kafkagroup.Caller{Tenancy: p.b.tenancy(who.Owner())}, p.revokedErr()
	}
	return p.groupUserFor(kafkaaccess.Describe, name)
}

func (b *Backend) groupCaller(who *access.Caller, o kafkaaccess.Operation) kafkagroup.Caller {
	by := kafkagroup.Caller{Authorize: b.groupRule(who, o), Tenancy: b.tenancy(who.Owner()), Consumes: who.Rights.MayConsumeAs}
	for _, m := range who.Members()[1:] {
		by.OtherAccounts = append(by.OtherAccounts, m.Account)
	}
	return by
}

// groupRule returns the check of an existing group. The group must belong to the client's account, or pass
// mayUseOthersGroup. An ACL on the group is enough, as in Kafka, because only an administrator can grant one.
func (b *Backend) groupRule(who *access.Caller, o kafkaaccess.Operation) func(name, owner string, topics iter.Seq[string]) error {
	if who.Rights.All() {
		return nil
	}
	return func(name, owner string, topics iter.Seq[string]) error {
		if who.Rights.HasACL(o, kafkaaccess.Group, name) {
			return nil
		}
		owns := slices.ContainsFunc(who.Members(), func(m *access.Caller) bool { return m.Account == owner })
		allowed := owns || b.mayUseOthersGroup(who, o, name, owner, topics)
		if !allowed || !who.Rights.NamesGroup(name) {
			return protocol.Errorf(protocol.CodeForbidden, "group %.255q belongs or may belong to another account, so %[2]s needs an ACL on it, or "+
				"for each of its topics: `trunkline access grant %[2]s consume TOPIC --subscription %.255[1]s`", name, who.Identity)
		}
		return nil
	}
}

// mayUseOthersGroup decides by the topics of a group that is not the client's. The client must be allowed to consume
// each of them. That is enough to describe the group. To use it, the client also needs a rule that names it, or must
// take it over: the owner is vacant, and no other identity has a claim to the name.
//
// An administrator's group is never vacant, because nothing tells its own offsets from those that it has prepared.
func (b *Backend) mayUseOthersGroup(who *access.Caller, o kafkaaccess.Operation, name, owner string, topics iter.Seq[string]) bool {
	table, hasTopics := b.tables.Table(), false
	mayTakeOver := o == kafkaaccess.Read && table.Vacant(owner)
	for topic := range topics {
		hasTopics = true
		takesOver := mayTakeOver && !table.Reserved(topic, name) && !table.HasRival(who, topic, name)
		entitled := o == kafkaaccess.Describe || takesOver || who.Rights.NamesSubscription(o, topic, name)
		if !entitled || !who.Rights.MayConsumeAs(topic, name) {
			return false
		}
	}
	return hasTopics || owner == ""
}

// checkNewGroup refuses a name that a rule reserves for another identity, on a topic that the client could consume in
// the group.
func (b *Backend) checkNewGroup(who *access.Caller, name string) error {
	table := b.tables.Table()
	for t := range b.cfg.Meta.Metadata().Topics() {
		if who.Rights.MayConsumeAs(t.Name, name) && !who.Rights.NamesSubscription(kafkaaccess.Read, t.Name, name) && table.Reserved(t.Name, name) {
			return access.NotOwner(who.Identity, t.Name, name)
		}
	}
	return nil
}

func describeGroup(name string) string { return fmt.Sprintf("group %.255q", name) }

// auditGroupRefusal is deferred by the calls that are audited only if they are refused.
func (p *Principal) auditGroupRefusal(action, name string, err *error) {
	if isRefusal(*err) {
		p.audit(action, describeGroup(name), *err)
	}
}

// auditGroupChange audits a call that an operator would want to trace, whatever its result.
func (p *Principal) auditGroupChange(action, target string, err error) {
	if e, ok := err.(kafkagroup.Error); ok { //nolint:errorlint // the coordinator does not wrap these
		code := protocol.CodeInUse
		if e == kafkagroup.ErrNotFound || e == kafkagroup.ErrInvalidName || e == kafkagroup.ErrUnknownMember {
			code = protocol.CodeNotFound
		}
		err = protocol.Errorf(code, "%v", e)
	}
	p.audit(action, target, err)
}

// JoinGroup is [kafkagroup.Coordinator.Join]. It drops the member's topics that the client may not consume, or a client
// could make its group look like another tenant's.
func (p *Principal) JoinGroup(ctx context.Context, r GroupJoin) (_ GroupJoined, err error) {
	defer p.auditGroupRefusal("join_group", r.Group, &err)
	by, err := p.groupUser(r.Group)
	if err != nil {
		return GroupJoined{}, err
	}
	rights := p.who.Load().Rights
	r.Member.Topics = slices.DeleteFunc(r.Member.Topics, func(topic string) bool { return !rights.MayConsumeAs(topic, r.Group) })
	metadata := 0
	for _, offered := range r.Member.Protocols {
		metadata += len(offered.Metadata)
	}
	p.chargeGroupWrite(r.Group, 1, metadata)
	return p.b.groups.Join(ctx, by, r)
}

// SyncGroup is [kafkagroup.Coordinator.Sync].
func (p *Principal) SyncGroup(ctx context.Context, r GroupSync) (_ GroupSynced, err error) {
	defer p.auditGroupRefusal("sync_group", r.Group, &err)
	by, err := p.groupUser(r.Group)
	if err != nil {
		return GroupSynced{}, err
	}
	synced, err := p.b.groups.Sync(ctx, by, r)
	if err == nil {
		p.chargeGroupWrite(r.Group, 1, len(synced.Assignment))
		p.noteGroupMember(r.Group, r.Identity)
	}
	return synced, err
}

// GroupHeartbeat is [kafkagroup.Coordinator.Heartbeat].
func (p *Principal) GroupHeartbeat(ctx context.Context, name string, id GroupIdentity, generation int32) (err error) {
	defer p.auditGroupRefusal("heartbeat", name, &err)
	by, err := p.groupUser(name)
	if err != nil {
		return err
	}
	if err = p.b.groups.Heartbeat(ctx, by, name, id, generation); err == nil {
		p.noteGroupMember(name, id)
	}
	return err
}

// LeaveGroup is [kafkagroup.Coordinator.Leave].
func (p *Principal) LeaveGroup(ctx context.Context, name string, ids []GroupIdentity) (_ []error, err error) {
	defer p.auditGroupRefusal("leave_group", name, &err)
	by, err := p.groupUser(name)
	if err != nil {
		return nil, err
	}
	p.groupMember.Store(nil) // the next heartbeat restores a member that has only removed others
	return p.b.groups.Leave(ctx, by, name, ids)
}

// DescribeGroup is [kafkagroup.Coordinator.Describe]. It also reports whether the client may use the group, or only
// observes.
func (p *Principal) DescribeGroup(ctx context.Context, name string) (d GroupDescription, mayUse bool, err error) {
	defer p.auditGroupRefusal("describe_group", name, &err)
	by, err := p.groupUserFor(kafkaaccess.Describe, name)
	if err == nil {
		d, err = p.b.groups.Describe(ctx, by, name)
	}
	mayUse = !isRefusal(err)
	hidden := !mayUse || errors.Is(err, ErrGroupNotFound)
	if hidden && p.who.Load().Rights.Observes() {
		d, err = p.b.groups.Describe(ctx, kafkagroup.Caller{}, name)
		mayUse = mayUse && err != nil // otherwise the group is another tenant's
	}
	return d, mayUse, err
}

// ListGroups returns the groups that this broker coordinates and the client may describe, without their members.
func (p *Principal) ListGroups(ctx context.Context) ([]GroupDescription, error) {
	if err := p.revokedErr(); err != nil {
		return nil, err
	}
	var by kafkagroup.Caller
	if who := p.who.Load(); !who.Rights.Observes() {
		by = p.b.groupCaller(who, kafkaaccess.Describe)
	}
	return p.b.groups.List(ctx, by)
}

// DeleteGroup is [kafkagroup.Coordinator.Delete]. It refuses if a share group has the same name, because Kafka's
// request does not say which is meant, and its retry would delete the other.
func (p *Principal) DeleteGroup(ctx context.Context, name string) error {
	by, err := p.groupUserFor(kafkaaccess.Delete, name)
	if err == nil && len(ShareGroup{p, name}.deletable()) > 0 {
		if _, err = p.b.groups.Describe(ctx, by, name); err == nil {
			err = protocol.Errorf(protocol.CodeInvalidRequest, "%s is both a consumer group and a share group: delete the offsets of one instead", name)
		}
	}
	if err == nil {
		err = p.b.groups.Delete(ctx, by, name)
	}
	p.auditGroupChange("delete_group", describeGroup(name), err)
	return err
}
