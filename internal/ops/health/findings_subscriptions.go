package health

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// maxSubscriptions bounds the subscriptions that get a finding, and so an alarm, of their own for each code. The others share one.
const maxSubscriptions = 20

// stalledSubscriptions finds subscriptions that make no progress or have another problem.
func (c *Snapshot) stalledSubscriptions() []Finding {
	unnamed := 0
	var exclusive, shared []client.StalledSubscription
	for _, b := range c.responding() {
		unnamed += b.HeldTotal - len(b.Held)
		for _, h := range b.Held {
			if h.Why == "" {
				exclusive = append(exclusive, h)
			} else {
				shared = append(shared, h)
			}
		}
	}
	found := slices.Concat(
		c.perSubscription(exclusive, clusterFinding(Warning, "subscriptions_held", "Subscriptions have consumers but are not acknowledging records: ",
			"The record at that offset was not acknowledged, so the subscription would restart from it. Check how the consumer handles that record. "+
				"To skip it, use the console or run `trunkline subscription seek TOPIC SUBSCRIPTION --partitions N --shift 1 --force`."),
			func(h client.StalledSubscription) string {
				return fmt.Sprintf("%s on %s at offset %d for %v, with %s waiting (%s)", h.Subscription, c.placeOf(h), h.Cursor,
					h.For.Round(time.Second), phrase.Plural(int(h.Records), "record"), consumerOf(h))
			}),
		c.perSubscription(shared, clusterFinding(Warning, "shared_subscriptions_held", "Shared subscriptions are making no progress: ",
			"`trunkline subscription describe TOPIC SUBSCRIPTION` shows what the messages are waiting for."),
			func(h client.StalledSubscription) string {
				return fmt.Sprintf("%s on %s for %v: %s", h.Subscription, c.placeOf(h), h.For.Round(time.Second), h.Why)
			}),
		c.problems())
	if unnamed > 0 {
		found = append(found, clusterFinding(Warning, "subscriptions_unlisted", fmt.Sprintf("Subscriptions are stuck in %s that the brokers "+
			"do not list.", phrase.Plural(unnamed, "more case")), "`trunkline subscription list` shows the lag of each subscription."))
	}
	return found
}

// perSubscription completes a copy of template for each subscription, so that a second one raises an alarm of its own. The oldest come first,
// which keeps their alarms stable at the bound.
func (c *Snapshot) perSubscription(all []client.StalledSubscription, template Finding, describe func(client.StalledSubscription) string) []Finding {
	slices.SortStableFunc(all, func(a, b client.StalledSubscription) int { return cmp.Compare(b.For, a.For) })
	topics := map[protocol.TopicID]string{}
	for _, t := range c.Topics {
		topics[t.ID] = t.Name
	}
	var order []string
	groups := map[string][]client.StalledSubscription{}
	for _, h := range all {
		resource := "subscription/" + cmp.Or(topics[h.Topic], fmt.Sprint(h.Topic)) + "/" + h.Subscription
		if concernsGroup(template.Code) {
			resource = "group/" + url.PathEscape(h.Subscription)
		} else if h.Subscription == "" {
			resource = "topic/" + cmp.Or(topics[h.Topic], fmt.Sprint(h.Topic))
		}
		if groups[resource] == nil && len(order) >= maxSubscriptions {
			resource = template.Resource
		}
		if groups[resource] == nil {
			order = append(order, resource)
		}
		groups[resource] = append(groups[resource], h)
	}
	var found []Finding
	for _, resource := range order {
		f := template
		f.Resource, f.Text = resource, f.Text+describeOldest(groups[resource], describe)
		found = append(found, f)
	}
	return found
}

// describeOldest says of the subscriptions that were held up for longest what of says, and how many others there are.
func describeOldest(all []client.StalledSubscription, of func(client.StalledSubscription) string) string {
	const most = 5
	words := xslices.Map(all[:min(len(all), most)], of)
	if left := len(all) - len(words); left > 0 {
		words = append(words, fmt.Sprintf("and %d more", left))
	}
	return strings.Join(words, "; ") + "."
}

func (c *Snapshot) placeOf(h client.StalledSubscription) string {
	return c.Names([]protocol.TopicPartition{{Topic: h.Topic, Partition: h.Partition}})
}

func consumerOf(h client.StalledSubscription) string {
	if h.Consumer == "" {
		return "its consumers keep reconnecting"
	}
	return "consumer " + h.Consumer
}
