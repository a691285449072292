package backend

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/subscriptions"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Kafka's clients configure a group before it has topics. Such settings wait in a template, which is encoded like a
// URL's query. Once a subscription exists, only its policy counts.

const (
	// authorField names the principal whose template it is. That of the administrators has none.
	authorField = "author"
	// maxAuthorBytes keeps an encoded template within the size of a record in the metadata.
	maxAuthorBytes = 1 << 10
)

func parseTemplate(text string) url.Values {
	values, _ := url.ParseQuery(text) // Configure has encoded it
	return values
}

// ownTemplate names the client's template. All administrators share one. The identities of a tenant do not, because
// their rights differ.
func (g ShareGroup) ownTemplate() subscriptions.TemplateKey {
	if who := g.p.who.Load(); !who.Rights.All() {
		return subscriptions.TemplateKey{Name: g.name, Author: who.Principal(), Account: who.Account}
	}
	return subscriptions.TemplateKey{Name: g.name}
}

func (g ShareGroup) configurableBy(who *access.Caller, topic string, need access.Standing) bool {
	return who.Rights.MayConsumeAs(topic, g.name) && who.Rights.MayChangeSubscription(kafkaaccess.AlterConfigs, topic, g.name) &&
		g.standing(who, kafkaaccess.AlterConfigs, topic) >= need
}

func (g ShareGroup) configures(topic string) bool {
	return g.configurableBy(g.p.who.Load(), topic, access.Unclaimed)
}

// template merges the templates whose authors may set the policy of the group's subscription on a topic. Without a
// topic, it merges those of the administrators and the client.
func (g ShareGroup) template(topic string) map[string]string {
	b, merged := g.p.b, map[string]string{}
	texts := slices.DeleteFunc(b.registry.Templates(g.name), func(text string) bool {
		author := parseTemplate(text).Get(authorField)
		if author == "" || topic == "" {
			return true
		}
		who, err := b.gate.Admit(access.Relayed(author))
		return err != nil || !g.configurableBy(who, topic, access.Adopted)
	})
	texts = append(texts, b.registry.Template(subscriptions.TemplateKey{Name: g.name}))
	if topic == "" || g.configures(topic) {
		texts = append(texts, b.registry.Template(g.ownTemplate()))
	}
	for _, text := range texts {
		for key, values := range parseTemplate(text) {
			merged[key] = values[0]
		}
	}
	delete(merged, authorField)
	return merged
}

// initial returns where the group begins on a partition without a cursor, and the policy of its subscription unless
// that exists. Kafka's defaults must not make an existing queue drop messages.
func (g ShareGroup) initial(t *wire.TopicInfo) (from wire.From, policy *wire.Policy) {
	settings := maps.Clone(kafkasettings.ShareDefaults)
	maps.Copy(settings, g.template(t.Name))
	from, _ = kafkasettings.ShareStart(settings[kafkasettings.ShareOffsetReset], g.p.b.cfg.Now())
	if _, shared := g.p.b.registry.CachedPolicy(t.ID, g.name); shared {
		return from, nil
	}
	policy = new(wire.Policy)
	for key, value := range settings {
		kafkasettings.ApplyShare(policy, key, value)
	}
	return from, policy
}

// Settings returns the keys that are set. The policy of the group's first subscription overrides the template.
func (g ShareGroup) Settings() map[string]string {
	topics := g.Topics()
	if len(topics) == 0 {
		return g.template("")
	}
	set := g.template(topics[0].Name)
	policy, _ := g.p.b.registry.CachedPolicy(topics[0].ID, g.name)
	for key, value := range kafkasettings.OfPolicy(policy) {
		if _, explicit := set[key]; explicit || value != kafkasettings.ShareDefaults[key] {
			set[key] = value
		}
	}
	return set
}

// Configure changes keys in the client's template, and in the policies of the subscriptions that the client may
// configure. A nil value resets a key.
func (g ShareGroup) Configure(ctx context.Context, edits map[string]*string, validateOnly bool) (err error) {
	if err := g.p.confirmRights(ctx); err != nil {
		return err
	}
	defer func() {
		if !validateOnly || isRefusal(err) {
			g.p.audit("configure_share_group", describeGroup(g.name), err)
		}
	}()
	// Settings apply only to what their author may consume, so they would have no effect without the right to read.
	for _, o := range []kafkaaccess.Operation{kafkaaccess.AlterConfigs, kafkaaccess.Read} {
		if _, err := g.p.groupUserFor(o, g.name); err != nil {
			return err
		}
	}
	own := g.ownTemplate()
	if len(own.Author) > maxAuthorBytes {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the names of the client's identities exceed %d bytes", maxAuthorBytes)
	}
	changes, err := g.policyChanges(edits)
	if err != nil || validateOnly {
		return err
	}
	err = g.p.b.registry.ChangeTemplate(ctx, own, func(text string) string {
		values := parseTemplate(text)
		values.Del(authorField)
		for key, value := range edits {
			values.Del(key)
			if value != nil {
				values.Set(key, *value)
			}
		}
		if len(values) > 0 && own.Author != "" {
			values.Set(authorField, own.Author)
		}
		return values.Encode()
	})
	if err != nil {
		return err
	}
	var calls errgroup.Group
	calls.SetLimit(alterParallel)
	for i := range changes {
		calls.Go(func() error {
			_, err := g.p.Do(ctx, &wire.Request{SubscriptionPolicy: &changes[i]})
			return err
		})
	}
	return calls.Wait()
}

// policyChanges checks edits, and returns the requests that apply them to the existing subscriptions.
func (g ShareGroup) policyChanges(edits map[string]*string) (changes []wire.SubscriptionPolicy, _ error) {
	values := map[string]string{}
	for key, value := range edits {
		values[key] = *cmp.Or(value, new(kafkasettings.ShareDefaults[key]))
		if err := kafkasettings.CheckShare(key, values[key]); err != nil {
			return nil, err
		}
	}
	if to := values[kafkasettings.ShareDeadLetters]; protocol.NamesDeadLetterTopic(to) {
		if err := cmp.Or(g.p.checkTopic(protocol.RolePublish, to, ""), g.p.b.cfg.CheckDestination(to)); err != nil {
			return nil, err
		}
		if g.p.b.findTopic(TopicRef{Name: to}) == nil {
			return nil, protocol.Errorf(protocol.CodeInvalidConfig, "create the dead-letter topic %s first", to)
		}
	}
	topics := g.topics(g.configures)
	for _, t := range topics {
		old, _ := g.p.b.registry.CachedPolicy(t.ID, g.name)
		policy := old
		for key, value := range values {
			kafkasettings.ApplyShare(&policy, key, value)
		}
		if policy == old {
			continue
		}
		if policy.DeadLetterTo != old.DeadLetterTo {
			policy.Author = "" // the previous author may have no right to the new topic
		}
		if err := g.checkPolicy(t.ID, &policy); err != nil {
			return nil, err
		}
		changes = append(changes, wire.SubscriptionPolicy{Topic: t.ID, Subscription: g.name, Set: &policy})
	}
	if len(changes) == 0 {
		return nil, nil
	}
	return changes, g.checkOneTenant(topics, "use `trunkline subscription policy` for each topic instead")
}

func (g ShareGroup) checkPolicy(topic protocol.TopicID, policy *wire.Policy) error {
	return cmp.Or(g.p.checkSubscription(topic, g.name), g.p.checkDeadLetterTopic(policy),
		g.p.b.checkShared(topic, g.name, policy), g.p.b.queues.CheckPolicy(topic, g.name, policy))
}
