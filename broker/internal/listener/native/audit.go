package native

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Event is something that a client changed in the cluster, or was refused.
type Event struct {
	Time       time.Time
	Identity   string // "": it is not known
	Credential string
	Client     string // name that the client gave itself
	Remote     string
	Action     string // kind of request or stream
	Target     string
	Result     string // "ok" or the name of the error's code
	Reason     string // of a refusal
}

// audit completes an event and passes it on. who is nil if that is not known.
func (s *Server) audit(e Event, who *access.Caller, err error) {
	e.Time, e.Result = s.cfg.Now(), "ok"
	if err != nil { // nothing has checked the target, which may be as long as a frame
		pe := wire.ErrorFrom(err)
		e.Target, e.Result, e.Reason = clip(e.Target, maxAckMessage), pe.Code.String(), clip(pe.Message, maxAckMessage)
	}
	if who != nil {
		e.Identity, e.Credential = who.Identity, who.Credential
	}
	s.cfg.Audit(&e)
}

// audit tells what the client did, or why it could not.
func (c *conn) audit(action, target string, err error) {
	c.srv.audit(Event{Client: c.client, Remote: c.tc.RemoteAddr().String(), Action: action, Target: target}, c.who.Load(), err)
}

// refusal reports whether an error is about who the client is, what it may do, or how many connections its quota allows.
func refusal(err error) bool {
	if err == nil {
		return false
	}
	code := wire.ErrorFrom(err).Code
	return code == protocol.CodeForbidden || code == protocol.CodeUnauthorized || code == protocol.CodeTooManyConns
}

// auditStream tells of a stream that was refused at its first frame.
func (c *conn) auditStream(kind protocol.Kind, body []byte, err error) {
	var topic protocol.TopicID
	var subscription string
	switch kind { // the frame was decoded before it was refused
	case protocol.KindProduceOpen:
		var m wire.ProduceOpen
		_ = m.Decode(body)
		topic = m.Topic
	case protocol.KindConsumeOpen:
		var m wire.ConsumeOpen
		_ = m.Decode(body)
		topic, subscription = m.Topic, m.Subscription
	case protocol.KindJoin:
		var m wire.Join
		_ = m.Decode(body)
		topic, subscription = m.Topic, m.Subscription
	case protocol.KindWorkOpen:
		var m wire.WorkOpen
		_ = m.Decode(body)
		topic, subscription = m.Topic, m.Subscription
	}
	role := protocol.RoleConsume
	if kind == protocol.KindProduceOpen {
		role = protocol.RolePublish
	}
	c.audit(role.String(), c.describeID(topic, subscription), err)
}

// failure returns why a request that was answered has not done all that it asked for, nil if it has.
func failure(resp *wire.Response) error {
	if resp.AlterSubscription == nil {
		return nil
	}
	var first *wire.AlteredCursor
	var failed []protocol.Partition
	for i, cur := range resp.AlterSubscription.Cursors {
		if cur.Code == 0 {
			continue
		}
		if failed = append(failed, cur.Partition); first == nil {
			first = &resp.AlterSubscription.Cursors[i]
		}
	}
	if first == nil {
		return nil
	}
	return protocol.Errorf(first.Code, "not on partitions %d: %s", failed, first.Message)
}

// target says in words what a request is about, and whether it changes that. It must be called first: a topic that is deleted has no name.
func (c *conn) target(req *wire.Request) (text string, changes bool) {
	switch {
	case req.CreateTopic != nil:
		r := req.CreateTopic
		return "topic " + r.Name + ":" + describeNumbers(*r) + describeNumbers(r.Config), true
	case req.DeleteTopic != nil && req.DeleteTopic.ID != 0:
		return c.describeID(req.DeleteTopic.ID, ""), true
	case req.DeleteTopic != nil:
		return describeTopic(req.DeleteTopic.Name, ""), true
	case req.AlterTopic != nil:
		return "topic " + req.AlterTopic.Name + ":" + describeNumbers(*req.AlterTopic), true
	case req.SetBrokerState != nil:
		return fmt.Sprintf("broker %d to %s", req.SetBrokerState.Broker, req.SetBrokerState.State), true
	case req.RaiseLevel != nil:
		return fmt.Sprintf("level %d", req.RaiseLevel.Level), true
	case req.DeleteProducer != nil:
		return "producer " + req.DeleteProducer.Name, true
	case req.AlterSubscription != nil:
		r := req.AlterSubscription
		return c.describeID(r.Topic, r.Subscription) + describeCursors(r.Cursors), !r.DryRun
	case req.SubscriptionPolicy != nil:
		r := req.SubscriptionPolicy
		return c.describeID(r.Topic, r.Subscription) + describePolicy(r.Set), r.Set != nil
	case req.WakeKeys != nil: // keys are data of records
		return fmt.Sprintf("%s, %d keys", c.describeID(req.WakeKeys.Topic, req.WakeKeys.Subscription), len(req.WakeKeys.Keys)), true
	case req.ChangeAccess != nil:
		return describeChange(req.ChangeAccess), !req.ChangeAccess.DryRun
	case req.VerifyReplicas != nil:
		return describeTopic(cmp.Or(req.VerifyReplicas.Topic, "*"), ""), true
	case req.KeepReplica != nil && req.KeepReplica.Topic == 0:
		return fmt.Sprintf("metadata: keep broker %d", req.KeepReplica.Broker), true
	case req.KeepReplica != nil:
		r := req.KeepReplica
		return fmt.Sprintf("%s, partition %d: keep broker %d", c.describeID(r.Topic, ""), r.Partition, r.Broker), true
	case req.InitProducer != nil:
		return "producer " + req.InitProducer.Name, false
	case req.ListParked != nil:
		return c.describeID(req.ListParked.Topic, req.ListParked.Subscription), false
	case req.ExplainAccess != nil:
		return "identity " + req.ExplainAccess.Identity, false
	}
	return "", false
}

// describeID is describeTopic for a topic that the client named by its ID.
func (c *conn) describeID(id protocol.TopicID, subscription string) string {
	if t, known := c.srv.cfg.Meta.Topic(id); known {
		return describeTopic(t.Name, subscription)
	}
	return describeTopic(nameless(id), subscription)
}

func describeTopic(topic, subscription string) string {
	if subscription == "" {
		return "topic " + topic
	}
	return "subscription " + subscription + " of topic " + topic
}

// describeNumbers names the settings of a message that are given: a pointer that is not nil, or a number that is not 0.
func describeNumbers(message any) (text string) {
	for f, v := range reflect.ValueOf(message).Fields() {
		if n := reflect.Indirect(v); !v.IsZero() && n.CanUint() && f.Name != "RequestID" {
			text += fmt.Sprintf(" %s=%d", f.Name, n.Uint())
		}
	}
	return text
}

func describePolicy(p *wire.Policy) string {
	if p == nil {
		return ""
	}
	return fmt.Sprintf(":%s Ordered=%t DeadLetterTo=%s", describeNumbers(*p), p.Ordered, p.DeadLetterTo)
}

func describeCursors(all []wire.AlterCursor) string {
	var text strings.Builder
	for _, cur := range all {
		fmt.Fprintf(&text, ", partition %d ", cur.Partition)
		switch {
		case cur.Delete:
			text.WriteString("deleted")
		case cur.Exclusive:
			text.WriteString("made exclusive")
		case cur.To.Kind == wire.FromOffset:
			fmt.Fprintf(&text, "to offset %d", cur.To.Value)
		case cur.To.Kind == wire.FromTime:
			text.WriteString("to " + time.UnixMilli(int64(cur.To.Value)).UTC().Format(time.RFC3339Nano))
		case cur.To.Kind == wire.FromLatest:
			text.WriteString("to the end")
		default:
			text.WriteString("to the start")
		}
	}
	return text.String()
}

// describeChange says all that a change of access does, without secrets.
func describeChange(c *wire.ChangeAccess) string {
	if c.Identity == "" && c.Strict != nil {
		return fmt.Sprintf("strict mode on: %t", *c.Strict)
	}
	if c.Identity == "" && c.Switch != nil {
		return fmt.Sprintf("access control on: %t", *c.Switch)
	}
	parts := []string{"identity " + c.Identity}
	switch {
	case c.Delete:
		parts[0] += " deleted"
	case c.Create:
		parts[0] += " created"
	}
	if c.Suspend != nil {
		parts = append(parts, fmt.Sprintf("suspended: %t", *c.Suspend))
	}
	if c.Quota != nil {
		parts = append(parts, "quota"+describeNumbers(*c.Quota))
	}
	for _, cred := range c.Add {
		match := ""
		if cred.Proof != protocol.ProofToken {
			match = " (" + cred.Match + ")"
		}
		parts = append(parts, fmt.Sprintf("%s %s%s added", cred.Proof, cred.Name, match))
	}
	for _, name := range c.Drop {
		parts = append(parts, fmt.Sprintf("credential %s dropped", name))
	}
	for _, r := range c.Grant {
		parts = append(parts, strings.TrimSpace(fmt.Sprintf("granted %s %s %s", r.Role, r.Topics, r.Subscription)))
	}
	for _, r := range c.Revoke {
		parts = append(parts, strings.TrimSpace(fmt.Sprintf("revoked %s %s %s", r.Role, r.Topics, r.Subscription)))
	}
	return strings.Join(parts, ", ")
}
